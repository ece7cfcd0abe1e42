import asyncio
import functools
import time

import zms

PATIENCE = 60
SOON = {"backoff": 0.001, "max_backoff": 0.001}


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.005)


async def eventually_async(condition):
    await asyncio.to_thread(eventually, condition)


def in_loop(test):
    return functools.wraps(test)(
        lambda **fixtures: asyncio.run(asyncio.wait_for(test(**fixtures), 2 * PATIENCE))
    )


def numbered(numbers):
    return [zms.Message(str(number), key=str(number % 7)) for number in numbers]


def numbers(deliveries):
    return [int(delivery.value) for delivery in deliveries]


def assert_once_and_by_key(deliveries, count):
    for key in range(7):
        assert [it for it in numbers(deliveries) if it % 7 == key] == list(range(key, count, 7))
