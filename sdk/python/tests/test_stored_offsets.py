"""Offsets that a service stores with its effects."""

import sqlite3
import threading

import pytest
from support import eventually, eventually_async, in_loop, numbered, numbers

import zms


def test_each_message_is_booked_once_through_a_migration_and_back(sandbox, client):
    lock, database = threading.Lock(), sqlite3.connect(":memory:", check_same_thread=False)
    database.executescript("CREATE TABLE booked (number); CREATE TABLE offsets (log PRIMARY KEY, next)")

    def query(statement, *values):
        with lock, database:
            return database.execute(statement, values).fetchall()

    def load(logs):
        if not query("SELECT * FROM offsets"):
            # An earlier process has booked two messages, and died before its commit.
            query("INSERT INTO offsets VALUES (?, 2)", logs.log_ids[0])
        return dict(query("SELECT * FROM offsets"))

    def book(delivery):
        with lock, database:
            database.execute("INSERT INTO booked VALUES (?)", numbers([delivery]))
            database.execute("REPLACE INTO offsets VALUES (?, ?)", (delivery.log_id, delivery.offset + 1))

    client.send_batch("orders", numbered(range(4)))
    client.subscribe("billing", book, start_offsets=load)
    for first, cluster in (4, "b"), (6, "a"):
        sandbox.migrate("orders", cluster)
        client.send_batch("orders", numbered([first, first + 1]))
    eventually(lambda: (7,) in query("SELECT * FROM booked"))
    assert query("SELECT * FROM booked") == [(number,) for number in range(2, 8)]
    assert sorted(query("SELECT next FROM offsets")) == [(2,), (6,)]


@in_loop
async def test_partitions_wait_until_the_callback_returns_offsets(sandbox):
    results, seen = [None, {"log": "1"}, {"log": 2**70}], []

    async def load(logs):
        return results.pop() if results else {logs.log_ids[0]: 1}

    async with sandbox.connect_async() as client:
        await client.send_batch("orders", numbered(range(2)))
        await client.subscribe("billing", seen.append, start_offsets=load)
        await eventually_async(lambda: seen)
    assert (results, numbers(seen)) == ([], [1])


def test_key_order_is_refused(client):
    with pytest.raises(zms.ConfigError, match="partition order"):
        client.subscribe("billing", print, ordering="key", start_offsets=lambda _: {})


def test_a_callback_that_has_outlived_its_cluster_cannot_seek(sandbox, client):
    migrated, results, seen = threading.Event(), [], []

    def seek_late(change):
        if (change.kind, change.cluster) == ("assigned", "a"):
            migrated.wait()
            try:
                results.append(subscription.seek(0, 0))
            except zms.SubscriptionError as error:
                results.append(str(error))

    subscription = client.subscribe("billing", seen.append, on_assignment=seek_late)
    subscription.ready()
    sandbox.migrate("orders", "b")
    client.send("orders", b"")
    eventually(lambda: seen)
    migrated.set()
    eventually(lambda: results)
    assert "ambiguous" in str(results[0])
