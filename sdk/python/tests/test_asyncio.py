import asyncio
import concurrent.futures

import pytest
from support import SOON, assert_once_and_by_key, eventually_async, in_loop, numbered, numbers

import zms


@in_loop
async def test_a_migration_keeps_the_order(sandbox):
    seen = []

    async def handle(delivery):
        await asyncio.sleep(0)
        seen.append(delivery)

    async with sandbox.connect_async() as client:
        subscription = await client.subscribe("billing", handle, ordering="key", workers=4)
        await subscription.ready()
        migration = asyncio.create_task(asyncio.to_thread(sandbox.migrate, "orders", "b"))
        sent = 0
        while not migration.done():
            await client.send("orders", *numbered([sent]))
            sent += 1
        await migration
        assert (await client.send("orders", *numbered([sent]))).cluster == "b"
        await eventually_async(lambda: len(seen) > sent)
    assert_once_and_by_key(seen, sent + 1)


@in_loop
async def test_concurrent_sends_keep_their_order_through_a_full_buffer(sandbox):
    async with sandbox.connect_async(settings={"producer.buffer": "2MiB"}) as client:
        sizes = [100_000 if number % 2 else 1 for number in range(60)]
        sends = [asyncio.create_task(client.send("orders", bytes(size))) for size in sizes]
        await asyncio.sleep(0)
        sends.pop(40).cancel()
        assert [receipt.offset for receipt in await asyncio.gather(*sends)] == list(range(59))


def test_the_end_of_the_loop_logs_the_sends_that_it_cancels(sandbox, caplog):
    async def forget_sends():
        client = await sandbox.connect_async(settings={"producer.buffer": "2MiB"})
        return [asyncio.create_task(client.send("orders", bytes(500_000))) for _ in range(60)]

    assert asyncio.run(forget_sends())[-1].cancelled()
    assert caplog.text.count("a send to 'orders' was cancelled") == 1


@in_loop
async def test_callbacks_and_batches_report_each_result(sandbox):
    client = await sandbox.connect_async()
    results = []
    await client.send_with("orders", b"", lambda *result: results.append(result))
    await client.flush()
    assert [(receipt.offset, error) for receipt, error in results] == [(0, None)]
    large, small = await client.send_batch("orders", [bytes(2 << 20), b""])
    assert isinstance(large, zms.NotSentError) and small.offset == 1
    await client.close()
    with pytest.raises(zms.ClosedError):
        await client.send("orders", b"")


@in_loop
async def test_close_delivers_the_sends_that_still_wait(sandbox):
    async with sandbox.connect_async() as client:
        sends = [asyncio.create_task(client.send("orders", b"")) for _ in range(10)]
        await asyncio.sleep(0)
    assert [receipt.offset for receipt in await asyncio.gather(*sends)] == list(range(10))


@in_loop
async def test_an_exception_or_a_cancelled_await_is_a_failed_attempt(sandbox):
    seen = []

    async def handle(batch):
        seen.extend(batch)
        if batch[0].attempt == 1:
            raise ValueError("it is bad")
        if batch[0].attempt == 2:
            cancelled = asyncio.Future()
            cancelled.cancel()
            await cancelled

    async with sandbox.connect_async() as client:
        await client.send_batch("orders", numbered(range(2)))
        await client.subscribe_batches("billing", 1, handle, **SOON)
        await eventually_async(lambda: len(seen) == 6)
    assert numbers(seen) == [0, 0, 0, 1, 1, 1]


@in_loop
async def test_a_retry_topic_shares_the_workers(sandbox):
    sandbox.add_topic("retry.billing", 18, "a")
    sandbox.add_group("retry.billing", "retry.billing")
    running, done = [], []

    async def handle(delivery):
        running.append(delivery)
        await asyncio.sleep(0.001)
        overlap = len(running)
        running.remove(delivery)
        if delivery.attempt == 1:
            raise zms.RetryAfter(0)
        done.append(overlap)

    async with sandbox.connect_async() as client:
        await client.send_batch("orders", numbered(range(200)))
        await client.subscribe(
            "billing", handle, workers=2, ordering="key", retry_topic=True, exhausted="skip"
        )
        await eventually_async(lambda: len(done) == 200)
    assert max(done) == 2


@in_loop
async def test_close_cancels_a_handler_that_outlasts_it(sandbox):
    running, cancelled = asyncio.Event(), asyncio.Event()

    async def handle(_):
        running.set()
        try:
            await asyncio.Future()
        finally:
            cancelled.set()

    client = await sandbox.connect_async()
    await client.send("orders", b"")
    await client.subscribe("billing", handle)
    await running.wait()
    with pytest.raises(zms.ShutdownError):
        await client.close(1)
    await cancelled.wait()


@in_loop
async def test_a_cancelled_worker_ends_its_subscription(sandbox):
    async def handle(_):
        asyncio.current_task().cancel()
        await asyncio.Future()

    async with sandbox.connect_async() as client:
        await client.send("orders", b"")
        subscription = await client.subscribe("billing", handle)
        with pytest.raises(zms.SubscriptionError, match="cancelled"):
            await subscription.run()


def test_a_client_refuses_another_loop(sandbox):
    async def connect():
        return await sandbox.connect_async()

    client = asyncio.run(connect())
    with pytest.raises(RuntimeError, match="another event loop"):
        asyncio.run(client.send("orders", b""))


@pytest.mark.parametrize("wrap", [lambda it: it, lambda it: [it], asyncio.gather, asyncio.create_task])
@in_loop
async def test_a_send_that_is_returned_without_await_decides_the_outcome(sandbox, wrap):
    seen = []
    async with sandbox.connect_async() as client:

        async def forward(delivery):
            seen.append(delivery.offset)
            return wrap(client.send("not a name", delivery))

        await client.send_batch("orders", numbered(range(2)))
        await client.subscribe("billing", forward, attempts=2, exhausted="skip", **SOON)
        await eventually_async(lambda: 1 in seen)
    assert seen[:3] == [0, 0, 1]


@in_loop
async def test_the_returned_future_of_a_thread_decides_the_outcome(sandbox):
    seen = []

    def bill(delivery):
        seen.append(delivery.offset)
        if delivery.offset == 0:
            raise ConnectionError

    with concurrent.futures.ThreadPoolExecutor(1) as pool:

        async def submit(delivery):
            return pool.submit(bill, delivery)

        async with sandbox.connect_async() as client:
            await client.send_batch("orders", numbered(range(2)))
            await client.subscribe("billing", submit, attempts=2, exhausted="skip", **SOON)
            await eventually_async(lambda: 1 in seen)
    assert seen == [0, 0, 1]
