"""The clients that are compared. Each sends with idempotence and without compression."""

import asyncio
import functools
import os
import sys
import threading
from collections.abc import Callable
from typing import Any

import aiokafka
import confluent_kafka

import zms

Headers = list[tuple[str, bytes]] | None
Handler = Callable[[bytes], None]
Job = dict[str, Any]


def fail(error: object) -> None:
    print(f"a send has failed: {error}", file=sys.stderr, flush=True)
    os._exit(1)


def check_ours(_receipt: object, error: object) -> None:
    if error is not None:
        fail(error)


def check_confluent(error: object, _message: object) -> None:
    if error is not None:
        fail(error)


def check_future(future: asyncio.Future[object]) -> None:
    if future.exception() is not None:
        fail(future.exception())


class Ours:
    def __init__(self, job: Job) -> None:
        self.topic, self.group = job["topic"], job["group"]
        self.client = zms.connect(job["registry"])

    def start(self, key: bytes, value: bytes, headers: Headers) -> None:
        self.client.send_with(self.topic, value, check_ours, key=key, headers=headers)

    def flush(self) -> None:
        self.client.flush()

    def consume(self, handle: Handler) -> None:
        self.client.subscribe(self.group, lambda delivery: handle(delivery.value))
        threading.Event().wait()


class Confluent:
    def __init__(self, job: Job) -> None:
        self.topic, self.group = job["topic"], job["group"]
        self.servers = {"bootstrap.servers": job["bootstrap"]}

    @functools.cached_property
    def producer(self) -> confluent_kafka.Producer:
        return confluent_kafka.Producer(
            self.servers | {"enable.idempotence": True, "partitioner": "murmur2_random"}
        )

    def start(self, key: bytes, value: bytes, headers: Headers) -> None:
        while True:
            try:
                self.producer.produce(self.topic, value, key, on_delivery=check_confluent, headers=headers)
                break
            except BufferError:
                self.producer.poll(0.01)
        self.producer.poll(0)

    def flush(self) -> None:
        self.producer.flush()

    def consume(self, handle: Handler) -> None:
        settings = {
            "group.id": self.group,
            "auto.offset.reset": "earliest",
            "partition.assignment.strategy": "cooperative-sticky",
            "fetch.queue.backoff.ms": 10,
            "check.crcs": True,
        }
        consumer = confluent_kafka.Consumer(self.servers | settings)
        consumer.subscribe([self.topic])
        while True:
            if (message := consumer.poll(1)) is not None and message.error() is None:
                handle(message.value())


class OursAsync:
    def __init__(self, job: Job) -> None:
        self.topic, self.group = job["topic"], job["group"]
        self.client = zms.connect_async(job["registry"])

    async def open(self, is_producer: bool) -> None:
        await self.client

    async def send(self, key: bytes, value: bytes, headers: Headers) -> None:
        await self.client.send(self.topic, value, key=key, headers=headers)

    async def start(self, key: bytes, value: bytes) -> None:
        await self.client.send_with(self.topic, value, check_ours, key=key)

    async def flush(self) -> None:
        await self.client.flush()

    async def consume(self, handle: Handler) -> None:
        async def call(delivery: zms.Delivery) -> None:
            handle(delivery.value)

        await (await self.client.subscribe(self.group, call)).run()


class Aiokafka:
    def __init__(self, job: Job) -> None:
        self.topic, self.group, self.servers = job["topic"], job["group"], job["bootstrap"]
        # A caller that waits for each send has nothing to batch.
        self.linger_ms = 0 if job["work"] == "asyncio-callers-1" else 5

    async def open(self, is_producer: bool) -> None:
        if is_producer:
            self.producer = aiokafka.AIOKafkaProducer(
                bootstrap_servers=self.servers,
                enable_idempotence=True,
                linger_ms=self.linger_ms,
                max_batch_size=1_000_000,
            )
            await self.producer.start()

    async def send(self, key: bytes, value: bytes, headers: Headers) -> None:
        await self.producer.send_and_wait(self.topic, value, key, headers=headers)

    async def start(self, key: bytes, value: bytes) -> None:
        (await self.producer.send(self.topic, value, key)).add_done_callback(check_future)

    async def flush(self) -> None:
        await self.producer.flush()

    async def consume(self, handle: Handler) -> None:
        consumer = aiokafka.AIOKafkaConsumer(
            self.topic, bootstrap_servers=self.servers, group_id=self.group, auto_offset_reset="earliest"
        )
        await consumer.start()
        while True:
            for records in (await consumer.getmany(timeout_ms=1000)).values():
                for record in records:
                    handle(record.value)
