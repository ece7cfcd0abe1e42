"""OpenTelemetry spans, with the names, attributes and headers of the Rust and Go clients."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from opentelemetry import context, trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from zms import _native
from zms._errors import OutcomeUnknownError, SendError, ending_of, reason_of
from zms._options import Callback
from zms._records import Delivery, Message, Receipt

_W3C = TraceContextTextMapPropagator()
_tracer = trace.get_tracer("zms-sdk")


def has_provider() -> bool:
    return not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider | trace.NoOpTracerProvider)


def start_send(topic: str, message: Message) -> Callback:
    """Continues the trace in the message's headers, or else continues the caller's and adds the headers.

    Returns the function that ends the span.
    """
    carrier = _carrier(message.headers)
    parent = _W3C.extract(carrier, context.get_current())
    span = _tracer.start_span(f"send {topic}", parent, trace.SpanKind.PRODUCER, _operation("send", topic))
    if "traceparent" not in carrier:
        added: dict[str, str] = {}
        _W3C.inject(added, trace.set_span_in_context(span))
        message.headers += [(name, value.encode()) for name, value in added.items()]
    return partial(_end_send, span)


def continue_trace(message: Message) -> None:
    """Replaces the message's trace headers by those of the current span, if there is one."""
    added: dict[str, str] = {}
    _W3C.inject(added)
    if added:
        others = [it for it in message.headers if it[0] not in _W3C.fields]
        message.headers = others + [(name, value.encode()) for name, value in added.items()]


def _end_send(span: trace.Span, receipt: Receipt | None, error: SendError | None) -> None:
    if receipt is not None:
        span.set_attributes(_place(receipt))
    elif error is not None:
        _fail(span, "outcome_unknown" if isinstance(error, OutcomeUnknownError) else "not_sent", error)
    span.end()


@contextmanager
def processing(work: Delivery | list[Delivery]) -> Iterator[None]:
    """Continues the trace of a single message. A batch starts a new trace, with a link to each message's."""
    deliveries = work if isinstance(work, list) else [work]
    first = deliveries[0]
    attributes = _operation("process", first.topic) | _place(first)
    attributes["messaging.consumer.group.name"] = first.group
    senders = [_W3C.extract(_carrier(it.headers), context.Context()) for it in deliveries]
    parent, links = senders[0], []
    if len(deliveries) > 1:
        attributes["messaging.batch.message_count"] = len(deliveries)
        parent = context.Context()
        spans = [trace.get_current_span(it).get_span_context() for it in senders]
        links = [trace.Link(it) for it in spans if it.is_valid]
    span = _tracer.start_span(f"process {first.topic}", parent, trace.SpanKind.CONSUMER, attributes, links)
    with trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False):
        try:
            yield
        except BaseException as error:
            _fail(span, ending_of(error), error)
            raise


def _carrier(headers: list[tuple[str, bytes | None]]) -> dict[str, str]:
    return {name: (value or b"").decode(errors="replace") for name, value in headers if name in _W3C.fields}


def _operation(name: str, topic: str) -> dict[str, str | int]:
    return {
        "messaging.operation.name": name,
        "messaging.operation.type": name,
        "messaging.destination.name": topic,
    }


def _place(at: Receipt | Delivery) -> dict[str, str | int]:
    place: dict[str, str | int] = {"zms.cluster": at.cluster}
    place["messaging.destination.partition.id"] = str(at.partition)
    if system := _native.messaging_system(at.cluster):
        place["messaging.system"] = system
    if at.offset is not None:
        # The conventions have an offset only for Kafka.
        place["messaging.kafka.offset" if system == "kafka" else "zms.offset"] = at.offset
    return place


def _fail(span: trace.Span, error_type: str, error: BaseException) -> None:
    span.set_attribute("error.type", error_type)
    span.set_status(trace.StatusCode.ERROR, reason_of(error))
