"""How the client calls an application's functions."""

import asyncio
import contextlib
import contextvars
import functools
import threading

import pytest
from support import PATIENCE, SOON, eventually, eventually_async, in_loop, numbered, numbers

import zms

tenant = contextvars.ContextVar("tenant", default="none")


def generator(*_):
    yield


async def async_generator(*_):
    yield


async def coroutine(*_):
    pass


@pytest.mark.parametrize("is_caught", [False, True])
@in_loop
async def test_a_failed_task_group_is_at_most_a_failed_attempt(sandbox, is_caught):
    seen = []

    async def fail():
        await asyncio.sleep(0)
        raise ConnectionError

    async def handle(delivery):
        seen.append(delivery)
        if len(seen) == 1:
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(fail())
            except ExceptionGroup:
                if not is_caught:
                    raise
        elif len(seen) == 2:
            raise asyncio.CancelledError

    async with sandbox.connect_async() as client:
        await client.send_batch("orders", numbered(range(2)))
        await client.subscribe("billing", handle, **SOON)
        expected = [0, 1, 1] if is_caught else [0, 0, 0, 1]
        await eventually_async(lambda: numbers(seen) == expected)
        assert client.health()["alive"]


@in_loop
async def test_a_lost_worker_is_logged_and_is_not_alive(sandbox, caplog):
    async def handle(_):
        asyncio.current_task().cancel()
        await asyncio.Future()

    async with sandbox.connect_async() as client:
        await client.send("orders", b"")
        await client.subscribe("billing", handle)
        await eventually_async(lambda: not client.health()["alive"] and "a worker was lost" in caplog.text)
    assert [it.zms["group"] for it in caplog.records if "the subscription ends" in it.message] == ["billing"]


def test_a_loop_ends_although_a_handler_swallows_its_cancellation(sandbox):
    async def main():
        running = asyncio.Event()

        async def handle(_):
            running.set()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Future()

        client = await sandbox.connect_async()
        await client.send("orders", b"")
        await client.subscribe("billing", handle)
        await running.wait()
        return client

    client = asyncio.run(main())
    eventually(lambda: not client.health()["alive"])


@pytest.mark.parametrize("function", [generator, async_generator, functools.partial(generator), coroutine])
def test_a_function_that_would_not_run_is_refused(client, function):
    for use in [
        lambda: client.subscribe("billing", function),
        lambda: client.subscribe("billing", print, on_assignment=function),
        lambda: client.send_with("orders", b"", function),
    ]:
        with pytest.raises(TypeError, match=r"generator|plain function"):
            use()


@pytest.mark.parametrize("function", [generator, coroutine])
def test_a_handler_that_returns_its_work_ends_the_subscription_and_commits_nothing(client, function):
    client.send("orders", b"").result()
    subscription = client.subscribe("billing", lambda it: function(it), attempts=1, exhausted="skip")
    with pytest.raises(zms.SubscriptionError, match="has returned"):
        subscription.wait()
    seen = []
    client.subscribe("billing", seen.append)
    eventually(lambda: seen)


@in_loop
async def test_a_coroutine_that_a_handler_returns_is_awaited(sandbox):
    handled = asyncio.Event()

    async def inner():
        handled.set()

    async def handle(_):
        return inner()

    async with sandbox.connect_async() as client:
        await client.send("orders", b"")
        await client.subscribe("billing", handle)
        await handled.wait()


def test_callbacks_of_a_caller_without_context_variables_share_none(client):
    seen = []

    def note(*_):
        seen.append(tenant.get())
        tenant.set("leaked")

    for _ in range(2):
        contextvars.Context().run(client.send_with, "orders", b"", note)
    client.flush()
    assert seen == ["none"] * 2


def test_each_blocking_call_starts_from_the_callers_context(client):
    seen = []

    def note(*_):
        seen.append(tenant.get())
        tenant.set("leaked")

    def start():
        tenant.set("caller")
        client.send_with("orders", b"", note)
        client.send_with("orders", b"", note)
        client.subscribe("billing", note)

    contextvars.copy_context().run(start)
    eventually(lambda: len(seen) == 4)
    assert seen == ["caller"] * 4


@in_loop
async def test_each_async_call_starts_from_the_callers_context(sandbox):
    seen = []

    async def handle(_):
        before = tenant.get()
        tenant.set("leaked")
        await asyncio.sleep(0)
        seen.append((before, tenant.get()))

    tenant.set("connect")
    async with sandbox.connect_async() as client:
        tenant.set("caller")
        await client.send_with("orders", b"", lambda *_: seen.append(tenant.get()))
        await client.send("orders", b"")
        await client.subscribe("billing", handle)
        await eventually_async(lambda: len(seen) == 3)
    assert seen == ["caller", ("caller", "leaked"), ("caller", "leaked")]


@in_loop
async def test_a_timeout_cancels_an_async_handler_and_fails_the_attempt(sandbox):
    sandbox.add_topic("dlq.billing", 1, "a")
    sandbox.add_group("letters", "dlq.billing")
    letters = asyncio.Queue()
    async with sandbox.connect_async() as client:
        await client.send_batch("orders", numbered(range(2)))
        await client.subscribe(
            "billing", lambda _: asyncio.Future(), timeout=0.02, attempts=2, exhausted="dead-letter", **SOON
        )
        await client.subscribe("letters", letters.put)
        for _ in range(2):
            assert b"timed out after 20ms" in (await letters.get()).header("__zms.dlq.error")


def test_a_blocking_handler_that_exceeds_its_timeout_is_reported(client, caplog):
    client.send("orders", b"").result()
    client.subscribe("billing", lambda _: threading.Event().wait(0.05), timeout=0.01)
    eventually(lambda: "exceeded its timeout" in caplog.text)


def test_a_handler_can_stop_its_own_subscription(client):
    returned = threading.Event()
    subscription = client.subscribe("billing", lambda _: subscription.shutdown(PATIENCE) or returned.set())
    client.send("orders", b"")
    subscription.run()
    assert returned.is_set()


@in_loop
async def test_an_async_handler_can_stop_its_own_subscription(sandbox):
    async with sandbox.connect_async() as client:
        subscription = await client.subscribe("billing", lambda _: subscription.shutdown(PATIENCE))
        await client.send("orders", b"")
        await subscription.run()
        assert client.health()["subscriptions"] == []
