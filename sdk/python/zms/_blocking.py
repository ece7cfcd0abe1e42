"""The client for services without asyncio."""

import inspect
import json
import threading
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Self, TypeVar, Unpack

from zms import _native, _process
from zms._errors import SendError, ShutdownError, to_native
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


def connect(zookeeper: str | None = None, **options: Unpack[ConnectOptions]) -> "Client":
    """Connects to the registry at an address such as "zk1:2181,zk2:2181/prod". The default is ZMS_ZK."""
    return Client(zookeeper, None, options)


class Client:
    """Sends to any topic and subscribes with any group. Threads can share it."""

    def __init__(
        self, zookeeper: str | None, sandbox: _native.Sandbox | None, options: ConnectOptions
    ) -> None:
        self._callbacks = _process.prepare()
        self._native = wait(start_connecting(self._callbacks.events, zookeeper, sandbox, options))
        _process.open_clients[self._native] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def send(self, topic: str, value: Value, *, key: Key = None, headers: Headers = None) -> Pending[Receipt]:
        """Starts a send, and waits only while the send buffer is full. Call `result()` for the receipt."""
        sending: Pending[Receipt] = Pending()
        admission = self._native.send(topic, value, key, headers, sending)
        if admission is not None:
            wait(admission)
        return sending

    def send_with(
        self, topic: str, value: Value, callback: Callback, *, key: Key = None, headers: Headers = None
    ) -> None:
        """Like `send`, but calls `callback(receipt, error)` once, with one of them None.

        The callbacks of a process run on one thread, so they should not block.
        """
        admission = self._native.send(topic, value, key, headers, callback)
        if admission is not None:
            wait(admission)

    def send_batch(self, topic: str, messages: Iterable[Value]) -> list[Receipt | SendError]:
        """Sends messages in order, and returns the receipt or the error of each."""
        checked = checked_batch(messages)
        return [_outcome(sending) for sending in [self.send(topic, message) for message in checked]]

    def flush(self) -> None:
        """Waits until every send has its result and its callback has returned."""
        self._callbacks.refuse_callback()
        wait(self._native.flush())
        self._callbacks.catch_up(None)

    def subscribe(
        self, group: str, handler: Callable[[Delivery], object], **options: Unpack[SubscribeOptions]
    ) -> "Subscription":
        """Joins a group, and calls `handler` on worker threads. An exception is a failed attempt."""
        return self._subscribe(group, handler, None, options)

    def subscribe_batches(
        self,
        group: str,
        limit: int,
        handler: Callable[[list[Delivery]], object],
        **options: Unpack[SubscribeOptions],
    ) -> "Subscription":
        """Like `subscribe`, for 1 to `limit` messages of one partition. An exception fails them all."""
        return self._subscribe(group, handler, limit, options)

    def health(self) -> dict[str, Any]:
        """Returns the client's state. The keys "ready" and "alive" are for probes."""
        report: dict[str, Any] = json.loads(self._native.health())
        return report

    def close(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Stops the subscriptions and flushes. Raises `ShutdownError` if that leaves work unfinished."""
        self._callbacks.refuse_callback()
        closing = self._native.close(timeout)
        try:
            closing.result()
        finally:
            # After an interrupt, the exit hook waits for the rest.
            if closing.done():
                _process.open_clients.pop(self._native, None)
        if not self._callbacks.catch_up(max(timeout, 1.0)):
            raise ShutdownError("a callback has not returned")

    def _subscribe(
        self, group: str, handler: Callable[[Any], object], batch: int | None, options: SubscribeOptions
    ) -> "Subscription":
        check_handler(handler)
        if inspect.iscoroutinefunction(handler):
            raise TypeError("the handler must be a plain function; use zms.connect_async for an async one")
        start = partial(_start_worker, group, handler)
        native = wait(self._native.subscribe(group, subscription_settings(options, batch), start))
        _process.keep(self._native, group, native)
        return Subscription(native)


class Subscription:
    """A member of a group. It runs until it is shut down or its client is closed."""

    def __init__(self, native: _native.Subscription) -> None:
        self._native = native

    def ready(self, timeout: float | None = None) -> None:
        """Waits until the member has partitions. Raises `TimeoutError` after `timeout` seconds."""
        wait(self._native.ready(), timeout)

    def run(self, shutdown_timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Waits until the subscription ends. On the main thread, Ctrl-C and SIGTERM shut it down."""
        with _process.on_stop_signal(lambda: self._native.shutdown(shutdown_timeout)):
            wait(self._native.ended())
        self.shutdown(shutdown_timeout)

    def shutdown(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Waits for the running handlers, commits, and leaves the group."""
        self._native.shutdown(timeout).result()


def wait(pending: Pending[T], timeout: float | None = None) -> T:
    """Waits for an operation, and cancels it at a timeout or an interrupt."""
    try:
        return pending.result(timeout)
    finally:
        pending._cancel()


def _outcome(sending: Pending[Receipt]) -> Receipt | SendError:
    try:
        return sending.result()
    except SendError as error:
        return error


def _start_worker(group: str, handler: Callable[[Any], object], worker: _native.Worker, _error: None) -> None:
    threading.Thread(target=_work, args=(worker, handler), name=f"zms-{group}", daemon=True).start()


def _work(worker: _native.Worker, handler: Callable[[Any], object]) -> None:
    failure = None
    while (work := worker.next(failure)) is not None:
        failure = None
        try:
            if (result := handler(work)) is not None and inspect.isawaitable(result):
                raise TypeError("the handler has returned an awaitable; use zms.connect_async")
        except BaseException as error:
            failure = to_native(error, work)
        # A delivery keeps its neighbours in memory while the worker waits.
        del work
