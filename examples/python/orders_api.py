"""A FastAPI service that takes orders over HTTP, and forwards each order that it consumes as an invoice.

uvicorn orders_api:app --workers 2
gunicorn orders_api:app --workers 2 --worker-class uvicorn_worker.UvicornWorker
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider

import zms

# A real service adds an exporter. The client traces as soon as the process has a provider.
trace.set_tracer_provider(TracerProvider())
tracer = trace.get_tracer("orders-api")


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # This runs in each worker process. The server handles the signals, so nothing calls `run`. At the end of
    # the block, the client lets the running handlers finish, commits and flushes.
    async with zms.connect_async(instance="orders-api") as client:

        async def bill(order: zms.Delivery) -> None:
            await client.send("invoices", order.value, key=order.key, headers={"billed-by": "fastapi"})

        await client.subscribe("billing", bill, ordering="key")
        app.state.zms = client
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{customer}")
async def place_order(customer: str, request: Request) -> dict[str, str]:
    client: zms.AsyncClient = request.app.state.zms
    with tracer.start_as_current_span("place order") as span:
        try:
            await client.send("orders", await request.body(), key=customer)
        except zms.SendError as error:
            raise HTTPException(503 if error.retryable else 500, error.kind) from error
        return {"trace": trace.format_trace_id(span.get_span_context().trace_id)}


@app.get("/alive")
async def alive(request: Request) -> JSONResponse:
    """Fails once an error has ended the subscription, so that a liveness probe restarts the service."""
    health = request.app.state.zms.health()
    return JSONResponse(health, 200 if health["alive"] else 503)


@app.get("/ready")
async def ready(request: Request) -> JSONResponse:
    """Also fails while the subscription starts, or waits for something like a missing ACL."""
    health = request.app.state.zms.health()
    return JSONResponse(health, 200 if health["ready"] else 503)
