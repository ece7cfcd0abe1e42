"""Runs one measurement of the python-* and asyncio-* benchmarks. The job and the sample are JSON."""

import asyncio
import json
import os
import resource
import sys
import threading
import time
from typing import Any

import sides

KEYS = 10_000
RATE = 1_000
WARM_UP = 100
VALUE = bytes(100)

job = json.loads(sys.argv[1])
messages: int = job["messages"]


class Stopwatch:
    def __init__(self) -> None:
        self.wall, self.cpu = time.monotonic_ns(), time.process_time_ns()

    def report(self, latencies: list[int] | None = None) -> None:
        """Prints the sample and ends the process."""
        sample = {
            "messages": messages,
            "wall_ns": time.monotonic_ns() - self.wall,
            "cpu_ns": time.process_time_ns() - self.cpu,
            "peak_bytes": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss << 10,
        }
        if latencies:
            latencies.sort()
            sample.update(p50_ns=latencies[messages // 2], p99_ns=latencies[messages * 99 // 100])
        print(json.dumps(sample), flush=True)
        os._exit(0)


class Counter:
    """Measures from the first message to the last, so that joining the group does not count."""

    def __init__(self) -> None:
        self.count = 0

    def handle(self, _value: bytes) -> None:
        self.count += 1
        if self.count == 1:
            self.watch = Stopwatch()
        elif self.count == messages:
            self.watch.report()


class Service:
    """Decodes orders, and measures once those of the warm-up have arrived."""

    def __init__(self) -> None:
        self.latencies: list[int] = []
        self.is_warm = threading.Event()

    def handle(self, value: bytes) -> None:
        self.latencies.append(-json.loads(value)["sent"] + time.monotonic_ns())
        if len(self.latencies) == WARM_UP + messages:
            self.watch.report(self.latencies[WARM_UP:])
        elif len(self.latencies) == WARM_UP:
            self.watch = Stopwatch()
            self.is_warm.set()


def order(number: int) -> tuple[bytes, bytes, sides.Headers]:
    customer = f"customer-{number % KEYS}"
    lines = [{"article": f"article-{number + it:08}", "quantity": 2, "cents": 1999} for it in range(9)]
    value = json.dumps({"id": number, "customer": customer, "sent": time.monotonic_ns(), "lines": lines})
    return customer.encode(), value.encode(), [("type", b"order"), ("request-id", b"%d" % number)]


def blocking(work: str, side: Any) -> None:
    if work == "consume":
        side.consume(Counter().handle)
    elif work == "produce":
        keys = [b"%d" % key for key in range(KEYS)]
        for count in messages // 20, messages:
            watch = Stopwatch()
            for number in range(count):
                side.start(keys[number % KEYS], VALUE, None)
            side.flush()
        watch.report()
    service = Service()
    threading.Thread(target=side.consume, args=[service.handle]).start()
    for count in WARM_UP, messages:
        began = time.monotonic()
        for number in range(count):
            time.sleep(max(0.0, began + number / RATE - time.monotonic()))
            side.start(*order(number))
        side.flush()
        service.is_warm.wait()


async def in_loop(work: str, side: Any) -> None:
    await side.open(is_producer=work != "consume")
    if work == "consume":
        await side.consume(Counter().handle)
    elif work == "callers-1":
        for count in WARM_UP, messages:
            watch = Stopwatch()
            for number in range(count):
                await side.send(*order(number))
        watch.report()
    elif work == "produce":
        keys = [b"%d" % key for key in range(KEYS)]
        for count in messages // 20, messages:
            watch = Stopwatch()
            for number in range(count):
                await side.start(keys[number % KEYS], VALUE)
            await side.flush()
        watch.report()
    service = Service()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(side.consume(service.handle))
        for count in WARM_UP, messages:
            began = time.monotonic()
            for number in range(count):
                await asyncio.sleep(max(0.0, began + number / RATE - time.monotonic()))
                tasks.create_task(side.send(*order(number)))
            await asyncio.to_thread(service.is_warm.wait)


style, work = job["work"].split("-", 1)
if style == "python":
    blocking(work, (sides.Ours if job["side"] == "ours" else sides.Confluent)(job))
else:
    asyncio.run(in_loop(work, (sides.OursAsync if job["side"] == "ours" else sides.Aiokafka)(job)))
