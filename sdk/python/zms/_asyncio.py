"""The client for services with asyncio."""

import asyncio
import inspect
import json
import math
from collections.abc import Awaitable, Callable, Generator, Iterable
from functools import partial
from types import CoroutineType
from typing import Any, Self, TypeVar, Unpack

from zms import _native, _process
from zms._dispatch import dispatch
from zms._errors import SendError, ShutdownError, SubscriptionError, to_native
from zms._native import Pending
from zms._options import (
    SHUTDOWN_TIMEOUT,
    Callback,
    ConnectOptions,
    SubscribeOptions,
    check_handler,
    checked_batch,
    start_connecting,
    subscription_settings,
)
from zms._records import Delivery, Headers, Key, Receipt, Value

T = TypeVar("T")
Handler = Callable[[Any], Awaitable[object]]

# A worker lets other tasks run after this many calls, in case its handler never waits.
_CALLS_PER_TURN = 64


def connect_async(zookeeper: str | None = None, **options: Unpack[ConnectOptions]) -> "AsyncClient":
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
        self._workers: set[asyncio.Task[None]] = set()

    def __await__(self) -> Generator[object, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        if self._connected is None:
            _process.prepare()
            self._events = _LoopEvents.of_running_loop()
            self._connected = await self._events.wait(start_connecting(self._events.native, *self._arguments))
            _process.open_clients[self._connected] = {}
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.close()

    async def send(self, topic: str, value: Value, *, key: Key = None, headers: Headers = None) -> Receipt:
        """Sends a message and waits for its receipt. A cancelled send may still be stored."""
        result: asyncio.Future[Receipt] = asyncio.get_running_loop().create_future()
        await self.send_with(topic, value, partial(_resolve, result), key=key, headers=headers)
        return await result

    async def send_with(
        self, topic: str, value: Value, callback: Callback, *, key: Key = None, headers: Headers = None
    ) -> None:
        """Starts a send, and waits only while the send buffer is full.

        The event loop calls `callback(receipt, error)` once, with one of them None.
        """
        native = self._handle()
        previous = self._last_waiting.get(topic)
        admission = None
        if previous is None and (admission := native.send(topic, value, key, headers, callback)) is None:
            return
        turn = self._last_waiting[topic] = self._events.loop.create_future()
        try:
            if previous is not None:
                await asyncio.shield(previous)
                admission = native.send(topic, value, key, headers, callback)
            if admission is not None:
                await self._events.wait(admission)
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
            await self.send_with(topic, message, partial(_resolve_with_either, result))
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
        handler: Callable[[Delivery], Awaitable[object]],
        **options: Unpack[SubscribeOptions],
    ) -> "AsyncSubscription":
        """Joins a group, and awaits `handler` in worker tasks. An exception is a failed attempt."""
        return await self._subscribe(group, handler, None, options)

    async def subscribe_batches(
        self,
        group: str,
        limit: int,
        handler: Callable[[list[Delivery]], Awaitable[object]],
        **options: Unpack[SubscribeOptions],
    ) -> "AsyncSubscription":
        """Like `subscribe`, for 1 to `limit` messages of one partition. An exception fails them all."""
        return await self._subscribe(group, handler, limit, options)

    def health(self) -> dict[str, Any]:
        """Returns the client's state. The keys "ready" and "alive" are for probes."""
        if self._connected is None:
            return {"ready": False, "alive": True}
        report: dict[str, Any] = json.loads(self._connected.health())
        return report

    async def close(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Stops the subscriptions and flushes. Raises `ShutdownError` if that leaves work unfinished."""
        native = self._handle()
        # Sends that wait for their turn have not reached the SDK yet.
        deadline = self._events.loop.time() + timeout
        if self._last_waiting:
            await asyncio.wait(self._last_waiting.values(), timeout=timeout / 2)
        unsent = len(self._last_waiting)
        closing = native.close(deadline - self._events.loop.time())
        try:
            await self._events.wait(closing)
        finally:
            # After a cancellation, the exit hook waits for the rest.
            if closing.done():
                _process.open_clients.pop(native, None)
                for worker in self._workers - {asyncio.current_task()}:
                    worker.cancel()
        if unsent:
            raise ShutdownError(f"sends to {unsent} topics were still waiting for the send buffer")

    def _handle(self) -> _native.Client:
        if self._connected is None:
            raise RuntimeError("the client is not connected; await it, or use it in `async with`")
        self._events.check_loop()
        return self._connected

    def _end_turn(self, topic: str, turn: asyncio.Future[None]) -> None:
        turn.set_result(None)
        if self._last_waiting.get(topic) is turn:
            del self._last_waiting[topic]

    async def _subscribe(
        self, group: str, handler: Handler, batch: int | None, options: SubscribeOptions
    ) -> "AsyncSubscription":
        check_handler(handler)
        native = self._handle()
        subscription = AsyncSubscription(self._events)
        start = partial(self._start_worker, subscription, handler)
        subscription._native = await self._events.wait(
            native.subscribe(group, subscription_settings(options, batch), start)
        )
        _process.keep(native, group, subscription._native)
        return subscription

    def _start_worker(
        self, subscription: "AsyncSubscription", handler: Handler, worker: _native.Worker, _error: None
    ) -> None:
        def clean_up(task: asyncio.Task[None]) -> None:
            self._workers.discard(task)
            worker.close()
            if task.cancelled() or task.exception() is not None:
                subscription._lose_worker()

        task = self._events.loop.create_task(_work(worker, handler, self._events))
        self._workers.add(task)
        task.add_done_callback(clean_up)


class AsyncSubscription:
    """A member of a group. It runs until it is shut down or its client is closed."""

    _native: _native.Subscription

    def __init__(self, events: "_LoopEvents") -> None:
        self._events = events
        self._has_lost_worker = False

    async def ready(self) -> None:
        """Waits until the member has partitions."""
        await self._events.wait(self._native.ready())

    async def run(self, shutdown_timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Waits until the subscription ends. On the main thread, Ctrl-C and SIGTERM shut it down."""
        with _process.on_stop_signal(lambda: self._native.shutdown(shutdown_timeout)):
            await self._events.wait(self._native.ended())
        await self.shutdown(shutdown_timeout)
        if self._has_lost_worker:
            raise SubscriptionError("the subscription has ended because one of its tasks was cancelled")

    async def shutdown(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Waits for the running handlers, commits, and leaves the group."""
        await self._events.wait(self._native.shutdown(timeout))

    def _lose_worker(self) -> None:
        """Leaves the group, because the worker's partitions would make no progress."""
        self._has_lost_worker = True
        if hasattr(self, "_native"):
            self._native.shutdown(SHUTDOWN_TIMEOUT)


class _LoopEvents:
    """The queue that one event loop dispatches for all of its clients."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.native = _native.Events()
        loop.add_reader(self.native.fileno(), dispatch, self.native)

    @classmethod
    def of_running_loop(cls) -> "_LoopEvents":
        loop = asyncio.get_running_loop()
        for closed in [known for known in list(_by_loop) if known.is_closed()]:
            _by_loop.pop(closed, None)
        return _by_loop.get(loop) or _by_loop.setdefault(loop, cls(loop))

    def check_loop(self) -> None:
        if asyncio.get_running_loop() is not self.loop:
            _native.check_process()
            raise RuntimeError("the client belongs to another event loop")

    async def wait(self, pending: Pending[T]) -> T:
        """Waits for an operation and for the calls queued before its end. A cancellation cancels it too."""
        try:
            self.check_loop()
            done = self.loop.create_future()
            pending._notify(self.native, partial(_resolve, done))
            await done
            return pending.result()
        finally:
            pending._cancel()


_by_loop: dict[asyncio.AbstractEventLoop, _LoopEvents] = {}


def _resolve(future: asyncio.Future[Any], value: object, error: BaseException | None) -> None:
    if future.done():
        return
    if error is None:
        future.set_result(value)
    else:
        future.set_exception(error)


def _resolve_with_either(future: asyncio.Future[Any], value: object, error: BaseException | None) -> None:
    _resolve(future, error or value, None)


async def _work(worker: _native.Worker, handler: Handler, events: _LoopEvents) -> None:
    woken = asyncio.Event()
    worker.wake_through(events.native, lambda *_: woken.set())
    failure = None
    calls = 0
    while (work := worker.next(failure)) is not None:
        failure = None
        if isinstance(work, float):
            timer = None if work == math.inf else events.loop.call_later(work, woken.set)
            await woken.wait()
            woken.clear()
            if timer is not None:
                timer.cancel()
            continue
        try:
            # The first test is much cheaper, and nearly always true.
            if type(result := handler(work)) is CoroutineType or inspect.isawaitable(result):
                await result
        except (KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:
            task = asyncio.current_task(events.loop)
            if task is None or task.cancelling():
                raise
            failure = to_native(error, work)
        calls += 1
        if calls % _CALLS_PER_TURN == 0:
            await asyncio.sleep(0)
