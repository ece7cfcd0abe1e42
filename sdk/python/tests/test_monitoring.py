"""Traces, and the collector for Prometheus."""

import prometheus_client
import pytest
from programs import run
from support import eventually

import zms.prometheus

# A process can set its tracer provider only once.
TRACING = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider, export
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

exporter, provider = InMemorySpanExporter(), TracerProvider()
provider.add_span_processor(export.SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
request = provider.get_tracer("test").start_as_current_span("request")

def print_parents():
    spans = {it.context.span_id: it for it in exporter.get_finished_spans()}
    for it in sorted(spans.values(), key=lambda it: it.start_time):
        parent = it.parent and spans[it.parent.span_id].name
        print(f"{parent}>{it.name}:{it.attributes.get('error.type', '')}".replace(" ", "-"))
"""
BLOCKING = """
    def handle(_):
        client.send_batch("orders", [bytes(2 << 20)])
        handled.set()
        raise zms.PermanentError

    handled = threading.Event()
    with deploy().connect() as client:
        with request:
            client.send("orders", b"")
        client.subscribe("billing", handle, exhausted="skip")
        handled.wait()
    print_parents()
"""
ASYNC = """
    async def main():
        async def handle(_):
            await client.send_batch("orders", [bytes(2 << 20)])
            handled.set()
            raise zms.PermanentError

        handled = asyncio.Event()
        async with deploy().connect_async() as client:
            with request:
                await client.send("orders", b"")
            await client.subscribe("billing", handle, exhausted="skip")
            await handled.wait()

    asyncio.run(main())
    print_parents()
"""


@pytest.mark.parametrize("script", [BLOCKING, ASYNC], ids=["blocking", "async"])
def test_a_trace_continues_from_the_sender_through_the_handler(script):
    assert run(script, before=TRACING) == (
        0,
        [
            "None>request:",
            "request>send-orders:",
            "send-orders>process-orders:permanent",
            "process-orders>send-orders:not_sent",
        ],
    )


def test_a_registry_gets_the_metrics(client):
    registry = prometheus_client.CollectorRegistry()
    registry.register(zms.prometheus.Collector())
    client.send("orders", b"").result()
    eventually(lambda: {"counter", "gauge", "histogram"} <= {it.type for it in registry.collect()})
    eventually(lambda: b'messaging_destination_name="orders"' in prometheus_client.generate_latest(registry))
