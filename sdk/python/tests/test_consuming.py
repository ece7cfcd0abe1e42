import concurrent.futures
import sys
import threading

import pytest
from support import PATIENCE, SOON, assert_once_and_by_key, eventually, numbered, numbers

import zms


def test_a_migration_keeps_the_order(sandbox, client):
    seen = []
    subscription = client.subscribe("billing", seen.append, ordering="key", workers=4)
    subscription.ready(PATIENCE)
    sent = 0
    with concurrent.futures.ThreadPoolExecutor() as threads:
        migration = threads.submit(sandbox.migrate, "orders", "b")
        while not (migration.done() and seen and seen[-1].cluster == "b"):
            assert all(isinstance(it, zms.Receipt) for it in client.send_batch("orders", numbered([sent])))
            sent += 1
            assert not migration.done() or migration.result() is None
    eventually(lambda: len(seen) >= sent)
    subscription.shutdown()
    assert_once_and_by_key(seen, sent)


@pytest.mark.parametrize("ordering", ["partition", "key", "unordered"])
def test_batches_work_with_each_ordering(client, ordering):
    client.send_batch("orders", numbered(range(200)))
    batches = []

    def handle(batch):
        if batch[0].attempt == 1 and 50 in numbers(batch):
            raise ValueError("it is bad")
        batches.append(batch)

    client.subscribe_batches("billing", 10, handle, ordering=ordering, **SOON)
    eventually(lambda: sum(map(len, batches)) >= 200)
    assert max(map(len, batches)) == 10
    seen = [delivery for batch in batches for delivery in batch]
    assert_once_and_by_key(sorted(seen, key=lambda it: it.offset) if ordering == "unordered" else seen, 200)


def test_each_kind_of_failure_ends_as_a_dead_letter(sandbox, client, caplog):
    sandbox.add_topic("dlq.billing", 1, "a")
    sandbox.add_group("letters", "dlq.billing")
    client.send_batch("orders", numbered(range(6)))
    failures = [
        ValueError("\udc80"),
        SystemExit(3),
        zms.RetryAfter(0.001),
        zms.PermanentError(),
        zms.DeadLetter(),
    ]
    seen, letters = [], []

    def handle(delivery):
        seen.append(delivery)
        if delivery.offset < len(failures):
            raise failures[delivery.offset]

    client.subscribe("billing", handle, attempts=2, exhausted="dead-letter", **SOON)
    client.subscribe("letters", letters.append)
    eventually(lambda: len(letters) == 5 and len(seen) == 9)
    assert numbers(seen) == [0, 0, 1, 1, 2, 2, 3, 4, 5]
    assert letters[1].header("__zms.dlq.error") == b"SystemExit: 3"
    eventually(lambda: "handler failed; retrying group=billing cluster=a topic=orders" in caplog.text)


def test_an_outage_gives_one_traceback_and_one_short_line(client, caplog):
    client.send_batch("orders", numbered(range(7)))
    calls = []

    def handle(delivery):
        calls.append(delivery)
        raise ConnectionError("down\x1b\r\n" + "x" * 200_000)

    client.subscribe("billing", handle, ordering="key", attempts=10**9, **SOON)
    eventually(lambda: len(calls) > 100 and "handler failed" in caplog.text)
    [line] = [it.message for it in caplog.records if "ConnectionError: down" in it.message]
    assert line.isprintable() and len(line) < 2000
    assert sum("in handle" in it.message for it in caplog.records) == 1


def test_an_error_is_permanent_by_its_causes_and_not_by_its_context(client):
    client.send_batch("orders", numbered(range(4)))
    seen = []

    def handle(delivery):
        seen.append(delivery.offset)
        try:
            raise zms.PermanentError
        except zms.PermanentError as error:
            if delivery.offset == 0:
                raise ValueError from error
            if delivery.offset == 1:
                raise ExceptionGroup("tasks", [OSError(), error]) from None
            if delivery.offset == 2:
                raise OSError  # noqa: B904

    client.subscribe("billing", handle, attempts=2, exhausted="skip", **SOON)
    eventually(lambda: 3 in seen)
    assert seen == [0, 1, 2, 2, 3]


@pytest.mark.parametrize("returns", ["send", "sends", "batch", "nested"])
def test_a_returned_send_decides_the_outcome(sandbox, client, returns):
    sandbox.add_topic("invoices", 1, "b")
    client.send_batch("orders", numbered(range(4)))
    sends = [("invoices", bytes(2 << 20)), ("not a name", b""), ("invoices", b""), ("invoices", b"")]
    seen = []

    def forward(delivery):
        seen.append(delivery.offset)
        topic, value = sends[delivery.offset]
        if returns == "batch":
            return client.send_batch(topic, [value])
        if returns == "nested":
            return {topic: [client.send_batch(topic, [value])]}
        return client.send(topic, value) if returns == "send" else [client.send(topic, value)]

    client.subscribe("billing", forward, attempts=2, exhausted="skip", **SOON)
    eventually(lambda: 3 in seen)
    assert seen == [0, 1, 1, 2, 3]


def test_returned_futures_decide_the_outcome(client):
    client.send_batch("orders", numbered(range(3)))
    seen = []

    def bill(delivery):
        seen.append(delivery.offset)
        if delivery.offset == 0:
            raise ConnectionError
        return client.send("not a name", b"") if delivery.offset == 1 else None

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        subscription = client.subscribe(
            "billing", lambda it: pool.submit(bill, it), attempts=2, exhausted="skip", **SOON
        )
        eventually(lambda: 2 in seen)
        subscription.shutdown()
    assert seen == [0, 0, 1, 1, 2]


def test_every_send_of_a_returned_list_counts_as_read(sandbox):
    seen = []
    with sandbox.connect() as client:

        def forward(delivery):
            seen.append(delivery.offset)
            return [client.send("not a name", b"") for _ in range(2)] if delivery.offset == 0 else None

        client.send_batch("orders", numbered(range(2)))
        client.subscribe("billing", forward, attempts=2, exhausted="skip", **SOON)
        eventually(lambda: 1 in seen)
    assert seen == [0, 0, 1]


def test_invalid_json_is_not_retried(client, caplog):
    client.send_batch("orders", [b"{", b"1"])
    seen = []
    client.subscribe("billing", lambda it: seen.append(it.offset) or it.json(), exhausted="skip")
    eventually(lambda: 1 in seen and "message skipped" in caplog.text)
    assert seen == [0, 1]
    assert [it.name for it in caplog.records if "is not JSON" in it.message] == ["zms"]


def test_a_worker_keeps_its_thread_local_state(client):
    client.send_batch("orders", numbered(range(50)))
    local, counts = threading.local(), []

    def handle(_):
        local.count = getattr(local, "count", 0) + 1
        counts.append(local.count)

    client.subscribe("billing", handle)
    eventually(lambda: len(counts) == 50)
    assert counts[-1] == 50


def test_a_handler_that_has_seen_the_cancellation_commits_nothing(client):
    client.send_batch("orders", numbered(range(2)))
    running = threading.Event()
    first = client.subscribe("billing", lambda it: running.set() or eventually(it.is_cancelled))
    assert running.wait(PATIENCE)
    first.shutdown()
    seen = []
    client.subscribe("billing", seen.append)
    eventually(lambda: seen)
    assert seen[0].offset == 0


def test_a_handler_that_outlasts_the_shutdown_is_reported(client):
    client.send("orders", b"").result()
    running, release = threading.Event(), threading.Event()
    subscription = client.subscribe("billing", lambda _: running.set() or release.wait())
    assert running.wait(PATIENCE)
    with pytest.raises(zms.ShutdownError, match="still running"):
        subscription.shutdown(1)
    release.set()


def test_each_broadcast_member_gets_the_messages_with_its_tags(sandbox, client):
    client.send_batch("orders", [zms.Message(b"", tag=tag) for tag in ["paid", "other", "sent"]])
    seen = []
    with sandbox.connect() as other:
        for member in client, other:
            member.subscribe(
                "billing", seen.append, broadcast=True, tags=["paid", "sent"], consume_from="earliest"
            )
        eventually(lambda: len(seen) == 4)
    assert sorted(delivery.offset for delivery in seen) == [0, 0, 2, 2]


def test_health_and_metrics(sandbox, client):
    sandbox.add_group("watched", "orders")
    client.subscribe("watched", print).ready(PATIENCE)
    eventually(lambda: client.health()["ready"] and '="watched"' in zms.metrics())
    assert client.health()["alive"]
    assert client.health()["subscriptions"][0]["group"] == "watched"


def test_invalid_subscriptions_are_refused(client):
    async def handle(_):
        sys.exit()

    with pytest.raises(TypeError, match="connect_async"):
        client.subscribe("billing", handle)
    for wrong in [lambda: None, lambda delivery, context: None]:
        with pytest.raises(TypeError, match="must take one argument"):
            client.subscribe("billing", wrong)
    for options, text in [
        ({"wokers": 1}, "did you mean workers"),
        ({"ordering": "random"}, "partition, key or unordered"),
        ({"tags": []}, "tags is empty"),
        ({"batch_wait": 1}, "needs a batch handler"),
        ({"backoff": 60, "max_backoff": "1s"}, "exceeds"),
    ]:
        with pytest.raises(zms.ConfigError, match=text):
            client.subscribe("billing", print, **options)


def test_a_handlers_annotation_may_name_a_type_that_only_a_type_checker_imports(client):
    seen = []

    def handle(delivery: NotImported):  # noqa: F821
        seen.append(delivery)

    client.send_batch("orders", numbered(range(1)))
    client.subscribe("billing", handle)
    eventually(lambda: numbers(seen) == [0])
