"""Gives each topic its handler, and each handler its decoded message."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from zms._errors import ConfigError, PermanentError, decode_json
from zms._functions import check_handler
from zms._records import Delivery

Handler = Callable[[Any], object]


def typed[R](
    handler: Callable[[Any, Delivery], R], decode: Callable[[bytes], object] = decode_json
) -> Callable[[Delivery], R]:
    """Returns a handler that calls `handler(message, delivery)` with the decoded value, by default as JSON.

    An exception of `decode` is permanent. The message of a tombstone is None.
    """
    if not callable(decode):
        raise TypeError("decode must be a function")
    return _Typed(handler, decode)


@dataclass(frozen=True, slots=True)
class _Typed[R]:
    handler: Callable[[Any, Delivery], R]
    decode: Callable[[bytes], object]

    def __call__(self, delivery: Delivery) -> R:
        value = delivery.value
        try:
            message = None if value is None else self.decode(value)
        except PermanentError:
            raise
        except Exception as error:
            # The text of a decoder's exception often quotes the value, which must not reach a log.
            raise PermanentError(f"cannot decode the value: {type(error).__name__}") from None
        return self.handler(message, delivery)


def combined(
    handlers: Handler | Mapping[str, Handler], is_batch: bool, may_be_async: bool
) -> tuple[Handler, list[tuple[str, str]]]:
    """Checks the handlers. Returns one for all messages, and the settings that name its topics."""
    if not isinstance(handlers, Mapping):
        _check(handlers, is_batch, may_be_async)
        return handlers, []
    if is_batch:
        raise TypeError("the handler of batches must be one function for all topics")
    by_topic = dict(handlers)
    if not by_topic:
        raise ConfigError("the subscription has no handler")
    for handler in by_topic.values():
        _check(handler, is_batch, may_be_async)

    def dispatch(delivery: Delivery) -> object:
        if (handler := by_topic.get(delivery.topic)) is None:
            # Another program has written to the group's retry topic.
            raise PermanentError(f"topic {delivery.topic} has no handler")
        return handler(delivery)

    return dispatch, [("handler", topic) for topic in by_topic]


def _check(handler: Handler, is_batch: bool, may_be_async: bool) -> None:
    if not isinstance(handler, _Typed):
        check_handler(handler, "the handler", may_be_async)
    elif is_batch:
        raise TypeError("a typed handler takes one message, and not a batch")
    else:
        check_handler(handler.handler, "the handler", may_be_async, arguments=2)
