"""The exceptions that the client raises, and those that a handler raises."""

import json
import logging
import traceback
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

logger = logging.getLogger("zms")


class ZmsError(Exception):
    """The base class of the client's errors."""

    kind: str = "other"
    """The cause, such as "too_large" or "unregistered". The manual lists the kinds."""
    retryable: bool = False
    """Whether the same call may succeed later, without duplicating a message."""


class ConfigError(ZmsError, ValueError):
    """A setting or an option is invalid."""

    kind = "config"


class RegistryError(ZmsError):
    """ZooKeeper is unreachable, or lacks the group."""


class SendError(ZmsError):
    """A send has failed. It is a `NotSentError` or an `OutcomeUnknownError`."""


class NotSentError(SendError):
    """The message was certainly not stored, so it is safe to send again."""


class BufferFullError(NotSentError):
    """The send buffer has stayed full."""


class ClosedError(NotSentError):
    """The client is closed."""


class OutcomeUnknownError(SendError):
    """The message may have been stored, so sending it again may duplicate it."""


class SubscriptionError(ZmsError):
    """A subscription cannot start, or has failed."""

    kind = "subscription"


class ShutdownError(ZmsError):
    """A shutdown has left messages or handlers unfinished."""

    kind = "shutdown"


class ForkError(ZmsError):
    """This process is a fork of one that had an open client, or has inherited this object."""


class PermanentError(Exception):
    """Raise it in a handler if no retry can help. The retry policy's last step then applies at once."""


class UnsendableError(NotSentError, PermanentError):
    """The message was not stored, and would fail again."""


class DeadLetter(Exception):
    """Raise it in a handler to send the message to the group's dead-letter topic at once."""


class RetryAfter(Exception):
    """Raise it in a handler to fail the attempt with this delay instead of the backoff."""

    def __init__(self, delay: float | timedelta) -> None:
        super().__init__(delay)
        self.seconds = delay.total_seconds() if isinstance(delay, timedelta) else float(delay)


# The keys are the numbers of `FailureKind` in sdk/bindings.
_CLASSES: dict[int, type[ZmsError]] = {
    2: ConfigError,
    3: RegistryError,
    4: NotSentError,
    5: BufferFullError,
    6: ClosedError,
    7: OutcomeUnknownError,
    8: SubscriptionError,
    9: ShutdownError,
    10: ForkError,
    11: UnsendableError,
}


def from_native(number: int, kind: str, message: str, retryable: bool) -> ZmsError:
    error = _CLASSES.get(number, ZmsError)(message)
    error.kind, error.retryable = kind, retryable
    return error


def decode_json(value: bytes) -> Any:
    try:
        return json.loads(value)
    # These exceptions hold the whole value, so they must not become the cause.
    except UnicodeDecodeError as error:
        raise PermanentError(f"the value is not JSON: byte {error.start} is not valid text") from None
    except (ValueError, RecursionError) as error:
        raise PermanentError(f"the value is not JSON: {error}") from None


def reason_of(error: BaseException) -> str:
    """Returns the text of an exception and its causes."""
    # `traceback` copes with an exception whose `__str__` fails.
    texts = ["".join(traceback.format_exception_only(it)).strip() for it in _chain(error)]
    # Many errors already quote their cause.
    causes = [text for text in texts[1:] if text.split(": ", 1)[-1] not in texts[0]]
    return ": ".join([texts[0], *causes]).encode(errors="backslashreplace").decode()


def _chain(error: BaseException) -> Iterator[BaseException]:
    """Yields an exception, its causes and the members of its groups, from the outside in.

    `__context__` is no cause: an outage while a handler deals with a bad message deserves a retry.
    """
    waiting, seen = [error], set()
    while waiting:
        if id(current := waiting.pop()) in seen:
            continue
        seen.add(id(current))
        yield current
        if current.__cause__ is not None:
            waiting.append(current.__cause__)
        if isinstance(current, BaseExceptionGroup):
            waiting += reversed(current.exceptions)


def _verdict(error: BaseException) -> BaseException | None:
    """Returns the outermost exception in the chain that replaces the usual retry."""
    verdicts = (it for it in _chain(error) if isinstance(it, PermanentError | DeadLetter | RetryAfter))
    return next(verdicts, None)


def ending_of(error: BaseException) -> str:
    """Returns what a handler asks for with this exception."""
    verdict = _verdict(error)
    if isinstance(verdict, PermanentError):
        return "permanent"
    return "dead_letter" if isinstance(verdict, DeadLetter) else "retry"


def to_native(error: BaseException) -> tuple[str, str, float]:
    """Returns the kind, reason and delay of a failed attempt, which the SDK then logs."""
    verdict = _verdict(error)
    if isinstance(verdict, RetryAfter):
        return "retry_after", reason_of(error), verdict.seconds
    if verdict is None:
        log_new_traceback(error, "a handler")
    return ending_of(error), reason_of(error), 0.0


# The bound is for generated code, which can have any number of lines.
_MAX_PLACES = 1000
_logged_places: set[tuple[type, str, int]] = set()


def log_new_traceback(error: BaseException, caller: str) -> None:
    """Logs a traceback once for each type and line, without the text, which may quote a message."""
    frames = list(traceback.walk_tb(error.__traceback__))
    if not frames or len(_logged_places) >= _MAX_PLACES:
        return
    frame, line = frames[-1]
    if (place := (type(error), frame.f_code.co_filename, line)) not in _logged_places:
        _logged_places.add(place)
        stack = "".join(traceback.format_tb(error.__traceback__)).rstrip()
        logger.warning("%s has raised %s here for the first time:\n%s", caller, type(error).__name__, stack)
