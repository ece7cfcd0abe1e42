"""The exceptions that the client raises, and those that a handler raises."""

import json
import logging
import traceback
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
}


def from_native(number: int, kind: str, message: str, retryable: bool) -> ZmsError:
    error = _CLASSES.get(number, ZmsError)(message)
    error.kind, error.retryable = kind, retryable
    return error


def decode_json(value: bytes) -> Any:
    try:
        return json.loads(value)
    except (ValueError, RecursionError) as error:
        raise PermanentError(f"the value is not JSON: {error}") from error


def reason_of(error: BaseException) -> str:
    # `traceback` copes with an exception whose `__str__` fails.
    text = "".join(traceback.format_exception_only(error)).strip()
    return text.encode(errors="backslashreplace").decode()


def ending_of(error: BaseException) -> str:
    """Returns what a handler asks for with this exception."""
    if isinstance(error, PermanentError):
        return "permanent"
    return "dead_letter" if isinstance(error, DeadLetter) else "retry"


def to_native(error: BaseException, work: Any) -> tuple[str, str, float]:
    """Returns the kind, reason and delay of a failed attempt at `work`, which is a delivery or a batch."""
    reason = reason_of(error)
    if isinstance(error, RetryAfter):
        return "retry_after", reason, error.seconds
    if (ending := ending_of(error)) != "retry":
        return ending, reason, 0.0
    first = work[0] if isinstance(work, list) else work
    names = "group", "cluster", "topic", "partition", "offset", "attempt"
    extra = {"zms": {name: str(getattr(first, name)) for name in names}}
    logger.warning(
        "group %s: attempt %d at %r has failed",
        first.group,
        first.attempt,
        first,
        exc_info=error,
        extra=extra,
    )
    return "retry", reason, 0.0
