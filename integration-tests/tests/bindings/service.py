"""A producer or a member that writes the harness's journal, until its standard input closes.

Usage: service.py produce|consume|consume-async TOPIC|GROUP NAME JOURNAL
"""

import asyncio
import functools
import itertools
import os
import select
import sys
import time

import zms

KEYS = 64
OPTIONS = {"ordering": "key", "properties": {"session.timeout.ms": 10000}}

role, target, name, path = sys.argv[1:]
journal = os.open(path, os.O_APPEND | os.O_WRONLY)
clusters = set()


def note(event, began, *fields):
    os.write(journal, (" ".join(map(str, [event, began, time.monotonic_ns(), *fields])) + "\n").encode())


def note_result(began, number, key, at, error):
    if error is None:
        offset = -1 if at.offset is None else at.offset
        note("acknowledged", began, at.cluster, at.partition, offset, number, name, key)
    else:
        outcome = "not-sent" if isinstance(error, zms.NotSentError) else "unknown"
        note("failed", began, outcome, number, name, key, error)


def note_call(began, it):
    _, number, producer = it.value.decode().split()
    clusters.add(it.cluster)
    note("handled", began, it.cluster, it.partition, it.offset, number, producer, it.key.decode())


def produce():
    # A busy broker must not count as dead.
    with zms.connect(instance=name, settings={"producer.switch_stall": "30s"}) as client:
        print("ready")
        for index in itertools.count():
            if select.select([sys.stdin], [], [], 0.01)[0]:
                break
            number, key = index // KEYS, f"key-{index % KEYS}"
            callback = functools.partial(note_result, time.monotonic_ns(), number, key)
            client.send_with(target, f"zms {number} {name}", callback, key=key)
        client.flush()


def consume():
    def handle(delivery):
        began = time.monotonic_ns()
        time.sleep(0.001)
        note_call(began, delivery)

    with zms.connect(instance=name) as client:
        client.subscribe(target, handle, **OPTIONS).ready()
        print("ready")
        sys.stdin.read()


async def consume_async():
    async def handle(delivery):
        began = time.monotonic_ns()
        await asyncio.sleep(0.001)
        note_call(began, delivery)

    async with zms.connect_async(instance=name) as client:
        await (await client.subscribe(target, handle, **OPTIONS)).ready()
        print("ready")
        await asyncio.to_thread(sys.stdin.read)


{"produce": produce, "consume": consume, "consume-async": lambda: asyncio.run(consume_async())}[role]()
assert role == "produce" or clusters >= {"a", "b"}, clusters
