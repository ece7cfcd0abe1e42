"""Pauses, seeks and assignment callbacks."""

import asyncio
import datetime

import pytest
from support import eventually, eventually_async, in_loop, numbered, numbers

import zms


def test_a_paused_partition_waits_for_its_resumption(sandbox, client):
    sandbox.add_topic("wide", 2, "a")
    sandbox.add_group("readers", "wide")
    client.send_batch("wide", [zms.Message(b"", partition=it) for it in [0, 1]])
    seen = []
    subscription = client.subscribe("readers", seen.append, on_assignment=lambda _: subscription.pause([0]))
    eventually(lambda: seen)
    client.send("wide", zms.Message(b"", partition=1))
    eventually(lambda: len(seen) == 2)
    subscription.resume([0])
    eventually(lambda: len(seen) == 3)
    assert [it.partition for it in seen] == [1, 1, 0]
    with pytest.raises(zms.ConfigError, match="negative"):
        subscription.pause([-1])


@pytest.mark.parametrize("timeout", [-1, float("nan"), float("inf")])
def test_an_impossible_timeout_is_refused(client, timeout):
    with pytest.raises(zms.ConfigError, match="timeout"):
        client.subscribe("billing", print, timeout=timeout)


def test_a_seek_repeats_messages(client):
    client.send_batch("orders", numbered(range(3)))
    seen = []
    subscription = client.subscribe("billing", seen.append, consume_from="earliest")
    eventually(lambda: len(seen) == 3)
    assert subscription.seek(0, 1) == 1
    eventually(lambda: numbers(seen) == [0, 1, 2, 1, 2])
    assert subscription.seek(0, "latest", topic="orders") == 3
    with pytest.raises(zms.SubscriptionError) as raised:
        subscription.seek(7, datetime.datetime.now())
    assert raised.value.kind == "not_assigned"
    with pytest.raises(zms.ConfigError, match="a seek needs"):
        subscription.seek(0, -1)


@in_loop
async def test_a_failed_assignment_callback_is_repeated_before_any_handler(sandbox):
    events = []

    async def note(change):
        await asyncio.sleep(0)
        events.append(change)
        if len(events) == 1:
            raise ConnectionError

    async with sandbox.connect_async() as client:
        await client.send("orders", b"")
        await client.subscribe("billing", lambda _: note("handled"), on_assignment=note)
        await eventually_async(lambda: "handled" in events)
    assigned, revoked = (zms.AssignmentChange(kind, "a", "orders", [0]) for kind in ["assigned", "revoked"])
    assert events == [assigned, assigned, "handled", revoked]


@in_loop
async def test_a_timeout_and_a_seek_work_beside_a_retry_topic(sandbox):
    sandbox.add_topic("retry.billing", 18, "a")
    sandbox.add_group("retry.billing", "retry.billing")
    calls = []

    async def handle(delivery):
        calls.append(delivery.attempt)
        # The first attempt and its retry time out.
        if len(calls) < 3:
            await asyncio.Event().wait()

    async with sandbox.connect_async() as client:
        await client.send("orders", b"")
        subscription = await client.subscribe(
            "billing", handle, timeout=0.05, backoff=0.01, attempts=5, retry_topic=True, exhausted="skip"
        )
        await eventually_async(lambda: len(calls) == 3)
        assert await subscription.seek(0, 0) == 0
        await eventually_async(lambda: len(calls) == 4)
    assert calls == [1, 2, 3, 1]


@in_loop
async def test_a_call_is_cancelled_before_its_partition_is_released(sandbox):
    events = []

    async def handle(_):
        events.append("began")
        try:
            if len(events) == 1:
                await asyncio.Event().wait()
        finally:
            events.append("ended")

    options = {"drain_limit": 0.05, "properties": {"partition.assignment.strategy": "range"}}
    async with sandbox.connect_async() as first, sandbox.connect_async() as second:
        await first.send("orders", b"")
        await first.subscribe("billing", handle, **options)
        await eventually_async(lambda: events)
        await second.subscribe("billing", handle, **options)
        await eventually_async(lambda: len(events) == 4)
    assert events == ["began", "ended", "began", "ended"]
