"""The client for services with asyncio."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping
from functools import partial
from typing import Any, Self, Unpack

from zms import _native, _process, _tracing
from zms._callbacks import Callbacks
from zms._errors import SendError, ShutdownError, logger
from zms._exit import prepare_process
from zms._functions import checked_callback
from zms._handlers import Handler, combined
from zms._loop import LoopEvents, resolve
from zms._options import (
    SHUTDOWN_TIMEOUT,
    Callback,
    ConnectOptions,
    Position,
    SubscribeOptions,
    checked_batch,
    checked_partitions,
    position,
    start_connecting,
    subscription_settings,
)
from zms._records import Delivery, Headers, Key, Receipt, Value
from zms._signals import on_stop_signal
from zms._tasks import Callers, Tasks

Admission = _native.Pending[None] | None

# The seconds between two warnings of cancelled sends. In an outage, a caller's timeout cancels every send.
_WARNING_INTERVAL = 10.0


def connect_async(zookeeper: str | None = None, **options: Unpack[ConnectOptions]) -> AsyncClient:
    """Like `connect`. Use the result in `async with`, or await it."""
    return AsyncClient(zookeeper, None, options)


class AsyncClient:
    """Sends to any topic and subscribes with any group. It belongs to the event loop that connects it."""

    def __init__(
        self, zookeeper: str | None, sandbox: _native.Sandbox | None, options: ConnectOptions
    ) -> None:
        self._arguments = zookeeper, sandbox, options
        self._connected: _native.Client | None = None
        # For each topic with a send that waits for memory, the future that the next send must wait for.
        self._last_waiting: dict[str, asyncio.Future[None]] = {}
        # The tasks of the subscriptions, each with its group.
        self._callers: Callers = {}
        self._next_warning = 0.0

    def __await__(self) -> Generator[object, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        if self._connected is None:
            prepare_process()
            self._events = LoopEvents.of_running_loop()
            self._connected = await self._events.wait(start_connecting(self._events.native, *self._arguments))
            _process.open_clients[self._connected] = {}
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.close()

    async def send(self, topic: str, value: Value, *, key: Key = None, headers: Headers = None) -> Receipt:
        """Sends a message and waits for its receipt. A cancelled send may still be stored."""
        result: asyncio.Future[Receipt] = asyncio.get_running_loop().create_future()
        if waiting := self._start(topic, value, key, headers, partial(resolve, result)):
            await waiting
        return await result

    async def send_with(
        self, topic: str, value: Value, callback: Callback, *, key: Key = None, headers: Headers = None
    ) -> None:
        """Starts a send, and waits only while the send buffer is full.

        The event loop calls `callback(receipt, error)` once, with one of them None.
        """
        if waiting := self._start(topic, value, key, headers, checked_callback(callback)):
            await waiting

    def _start(
        self, topic: str, value: Value, key: Key, headers: Headers, callback: Callback
    ) -> Awaitable[None] | None:
        """Starts a send. If it must wait, returns that wait, which the caller awaits at once.

        Each function call here costs about a twentieth of the highest send rate.
        """
        native = self._connected
        if native is None or asyncio.get_running_loop() is not self._events.loop:
            native = self._handle()  # This raises the error.
        if _tracing.is_enabled():
            value, callback = _tracing.start_send(topic, value, key, headers, callback)
            key = headers = None
        if topic in self._last_waiting:
            return self._take_turn(topic, partial(native.send, topic, value, key, headers, callback), None)
        admission = native.send(topic, value, key, headers, callback)
        return None if admission is None else self._take_turn(topic, None, admission)

    async def _take_turn(
        self, topic: str, send: Callable[[], Admission] | None, admission: Admission
    ) -> None:
        """Waits for the topic's earlier sends, calls `send` unless that is done, and waits for memory."""
        previous = self._last_waiting.get(topic)
        turn = self._last_waiting[topic] = self._events.loop.create_future()
        try:
            if previous is not None:
                await asyncio.shield(previous)
            if send is not None:
                admission = send()
            if admission is not None:
                await self._events.wait(admission)
        except asyncio.CancelledError:
            # `asyncio.run` cancels the tasks that nothing has awaited, and tells nobody.
            self._warn_of_cancellation(topic)
            raise
        finally:
            # The successor of a cancelled send must not pass its predecessor.
            if previous is None or previous.done():
                self._end_turn(topic, turn)
            else:
                previous.add_done_callback(lambda _: self._end_turn(topic, turn))

    async def send_batch(self, topic: str, messages: Iterable[Value]) -> list[Receipt | SendError]:
        """Sends messages in order, and returns the receipt or the error of each."""
        checked = checked_batch(messages)
        results: list[asyncio.Future[Receipt | SendError]] = [asyncio.Future() for _ in checked]
        for message, result in zip(checked, results, strict=True):
            if waiting := self._start(topic, message, None, None, partial(_resolve_with_either, result)):
                await waiting
        return [await result for result in results]

    async def flush(self) -> None:
        """Waits until every send has its result and its callback has returned."""
        native = self._handle()
        for waiting in list(self._last_waiting.values()):
            await asyncio.shield(waiting)
        await self._events.wait(native.flush())

    async def subscribe(
        self,
        group: str,
        handler: Callable[[Delivery], Awaitable[object]]
        | Mapping[str, Callable[[Delivery], Awaitable[object]]],
        **options: Unpack[SubscribeOptions],
    ) -> AsyncSubscription:
        """Joins a group, and awaits `handler` in worker tasks. An exception is a failed attempt.

        A dict has the handler of each topic, and the subscription then reads only those.
        """
        return await self._subscribe(group, handler, None, options)

    async def subscribe_batches(
        self,
        group: str,
        limit: int,
        handler: Callable[[list[Delivery]], Awaitable[object]],
        **options: Unpack[SubscribeOptions],
    ) -> AsyncSubscription:
        """Like `subscribe`, for 1 to `limit` messages of one partition. An exception fails them all."""
        return await self._subscribe(group, handler, limit, options)

    def health(self) -> dict[str, Any]:
        """Returns the client's state. The keys "ready" and "alive" are for probes."""
        if self._connected is None:
            return {"ready": False, "alive": True}
        report: dict[str, Any] = json.loads(self._connected.health())
        return report

    async def close(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Stops the subscriptions and flushes. Raises `ShutdownError` if that leaves work unfinished.

        A call from one of the client's handlers only starts that.
        """
        native = self._handle()
        # Sends that wait for their turn have not reached the SDK yet.
        deadline = self._events.loop.time() + timeout
        if self._last_waiting:
            await asyncio.wait(self._last_waiting.values(), timeout=timeout / 2)
        unsent = len(self._last_waiting)
        closing = native.close(deadline - self._events.loop.time())
        if asyncio.current_task() in self._callers:
            return
        try:
            await self._events.wait(closing)
        finally:
            # After a cancellation, the exit hook waits for the rest.
            if closing.done():
                _process.open_clients.pop(native, None)
                for task in self._callers:
                    task.cancel()
        if unsent:
            topics = "1 topic" if unsent == 1 else f"{unsent} topics"
            raise ShutdownError(f"sends to {topics} were still waiting for the send buffer")

    def _handle(self) -> _native.Client:
        if self._connected is None:
            raise RuntimeError("the client is not connected; await it, or use it in `async with`")
        self._events.check_loop()
        return self._connected

    def _warn_of_cancellation(self, topic: str) -> None:
        now = self._events.loop.time()
        if now >= self._next_warning:
            self._next_warning = now + _WARNING_INTERVAL
            logger.warning("a send to %r was cancelled before it had entered the send buffer", topic)

    def _end_turn(self, topic: str, turn: asyncio.Future[None]) -> None:
        turn.set_result(None)
        if self._last_waiting.get(topic) is turn:
            del self._last_waiting[topic]

    async def _subscribe(
        self,
        group: str,
        handlers: Handler | Mapping[str, Handler],
        batch: int | None,
        options: SubscribeOptions,
    ) -> AsyncSubscription:
        handler, topics = combined(handlers, is_batch=batch is not None, may_be_async=True)
        client = self._handle()
        tasks = Tasks(group, self._callers, self._events)
        start_call = partial(tasks.start_call, Callbacks(options, may_be_async=True))
        start_worker = partial(tasks.start_worker, handler)
        settings = subscription_settings(options, batch) + topics
        native = await self._events.wait(client.subscribe(group, settings, start_worker, start_call))
        _process.keep(client, group, native)
        return AsyncSubscription(native, self._events, partial(self._is_in_handler, group))

    def _is_in_handler(self, group: str) -> bool:
        task = asyncio.current_task()
        return task is not None and self._callers.get(task) == group


class AsyncSubscription:
    """A member of a group. It runs until it is shut down or its client is closed."""

    def __init__(
        self, native: _native.Subscription, events: LoopEvents, is_in_handler: Callable[[], bool]
    ) -> None:
        self._native = native
        self._events = events
        self._is_in_handler = is_in_handler

    async def ready(self) -> None:
        """Waits until the member has joined its group."""
        await self._events.wait(self._native.ready())

    async def caught_up(self) -> None:
        """Waits until the member has handled what its partitions have now, also on former clusters."""
        await self._events.wait(self._native.caught_up())

    async def wait(self) -> None:
        """Waits until the subscription ends, and leaves signals alone. Raises its failure, if any."""
        await self._events.wait(self._native.ended())

    async def run(self, shutdown_timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Like `wait`, but on the main thread, Ctrl-C and SIGTERM shut the subscription down."""
        with on_stop_signal(lambda: self._native.shutdown(shutdown_timeout)):
            await self.wait()
        await self.shutdown(shutdown_timeout)

    def pause(self, partitions: Iterable[int] | None = None) -> None:
        """Begins no further call or retry for these partitions, or for all. Running calls finish."""
        self._native.set_paused(checked_partitions(partitions), True)

    def resume(self, partitions: Iterable[int] | None = None) -> None:
        """Undoes a `pause` with the same argument."""
        self._native.set_paused(checked_partitions(partitions), False)

    async def seek(self, partition: int, to: Position, *, topic: str | None = None) -> int:
        """Moves one of the member's partitions to an offset, a time, "earliest" or "latest".

        Commits the new offset, and returns it. Only a group with several topics needs `topic`.
        """
        return await self._events.wait(self._native.seek(topic, partition, position(to)))

    async def shutdown(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Waits for the running handlers, commits and leaves the group. A handler only starts that."""
        stopping = self._native.shutdown(timeout)
        if not self._is_in_handler():
            await self._events.wait(stopping)


def _resolve_with_either(future: asyncio.Future[Any], value: object, error: BaseException | None) -> None:
    resolve(future, error or value, None)
