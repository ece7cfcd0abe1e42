"""Traces sends and handler calls once the application has set OpenTelemetry's tracer provider."""

import sys
from collections.abc import Callable
from typing import Any

from zms._errors import SendError
from zms._functions import call, call_async
from zms._options import Callback
from zms._records import Headers, Key, Message, Receipt, Value, to_message

_is_enabled = False


def is_enabled() -> bool:
    global _is_enabled
    if not _is_enabled and "opentelemetry.trace" in sys.modules:
        from zms import _spans

        # OpenTelemetry lets a process set its provider only once.
        _is_enabled = _spans.has_provider()
    return _is_enabled


def start_send(
    topic: str, value: Value, key: Key, headers: Headers, callback: Callback | None
) -> tuple[Message, Callback]:
    """Returns the message with its trace headers, and a callback that ends the span first."""
    from zms import _spans

    message = to_message(value, key, headers)
    end = _spans.start_send(topic, message)

    def end_and_call(receipt: Receipt | None, error: SendError | None) -> object:
        end(receipt, error)
        return None if callback is None else callback(receipt, error)

    return message, end_and_call


def traced_output(value: Value, key: Key, headers: Headers) -> Message | None:
    """Returns a handler's output as a child of the current span, or None while tracing is off."""
    if not is_enabled():
        return None
    from zms import _spans

    message = Message(value, key=key, headers=headers)
    _spans.continue_trace(message)
    return message


def call_traced(handler: Callable[[Any], object], work: Any) -> None:
    from zms import _spans

    with _spans.processing(work):
        call(handler, work)


async def call_traced_async(handler: Callable[[Any], object], work: Any) -> None:
    from zms import _spans

    with _spans.processing(work):
        await call_async(handler, work)
