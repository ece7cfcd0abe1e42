"""The client for services without asyncio."""

import json
import threading
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Self, Unpack

from zms import _native, _process, _tracing
from zms._callbacks import Callbacks
from zms._errors import SendError, ShutdownError
from zms._exit import prepare_process
from zms._functions import checked_callback
from zms._handlers import Handler, combined
from zms._native import Pending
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
from zms._threads import Callers, Threads


def connect(zookeeper: str | None = None, **options: Unpack[ConnectOptions]) -> Client:
    """Connects to the registry at an address such as "zk1:2181,zk2:2181/prod". The default is ZMS_ZK."""
    return Client(zookeeper, None, options)


class Client:
    """Sends to any topic and subscribes with any group. Threads can share it."""

    def __init__(
        self, zookeeper: str | None, sandbox: _native.Sandbox | None, options: ConnectOptions
    ) -> None:
        prepare_process()
        self._callbacks = _process.dispatchers["callbacks"]
        self._native = wait(start_connecting(self._callbacks.events, zookeeper, sandbox, options))
        _process.open_clients[self._native] = {}
        # The threads that call the application, each with its group.
        self._callers = Callers()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        # An exception leaves results unread, and an error about those must not replace it.
        is_success = error is None or (isinstance(error, SystemExit) and not error.code)
        if is_success:
            self.close()
        else:
            self._close(SHUTDOWN_TIMEOUT)

    def send(self, topic: str, value: Value, *, key: Key = None, headers: Headers = None) -> Pending[Receipt]:
        """Starts a send, and waits only while the send buffer is full. Call `result()` for the receipt."""
        sending: Pending[Receipt] = _native.Pending()
        if _tracing.is_enabled():
            value, end_span = _tracing.start_send(topic, value, key, headers, None)
            key = headers = None
            sending._observe(self._callbacks.events, end_span)
        admission = self._native.send(topic, value, key, headers, sending)
        if admission is not None:
            try:
                admission.result()
            except BaseException:
                # The caller gets this exception in place of the send's result.
                sending._cancel()
                admission._cancel()
                raise
        if _process.has_closed_at_exit:
            # Nothing else would report the failure.
            sending.result()
        return sending

    def send_with(
        self, topic: str, value: Value, callback: Callback, *, key: Key = None, headers: Headers = None
    ) -> None:
        """Like `send`, but calls `callback(receipt, error)` once, with one of them None.

        The callbacks of a process run on one thread, so they should not block.
        """
        callback = checked_callback(callback)
        if _tracing.is_enabled():
            value, callback = _tracing.start_send(topic, value, key, headers, callback)
            key = headers = None
        admission = self._native.send(topic, value, key, headers, callback)
        if admission is not None:
            wait(admission)

    def send_batch(self, topic: str, messages: Iterable[Value]) -> list[Receipt | SendError]:
        """Sends messages in order, and returns the receipt or the error of each."""
        checked = checked_batch(messages)
        sends: list[Pending[Receipt]] = []
        try:
            sends.extend(self.send(topic, message) for message in checked)
            return [_outcome(sending) for sending in sends]
        except BaseException:
            for sending in sends:
                sending._cancel()
            raise

    def flush(self) -> None:
        """Waits until every send has its result and its callback has returned."""
        self._callbacks.refuse_callback()
        wait(self._native.flush())
        self._callbacks.catch_up(None)

    def subscribe(
        self,
        group: str,
        handler: Callable[[Delivery], object] | Mapping[str, Callable[[Delivery], object]],
        **options: Unpack[SubscribeOptions],
    ) -> Subscription:
        """Joins a group, and calls `handler` on worker threads. An exception is a failed attempt.

        A dict has the handler of each topic, and the subscription then reads only those.
        """
        return self._subscribe(group, handler, None, options)

    def subscribe_batches(
        self,
        group: str,
        limit: int,
        handler: Callable[[list[Delivery]], object],
        **options: Unpack[SubscribeOptions],
    ) -> Subscription:
        """Like `subscribe`, for 1 to `limit` messages of one partition. An exception fails them all."""
        return self._subscribe(group, handler, limit, options)

    def health(self) -> dict[str, Any]:
        """Returns the client's state. The keys "ready" and "alive" are for probes."""
        report: dict[str, Any] = json.loads(self._native.health())
        return report

    def close(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Stops the subscriptions and flushes. Raises `ShutdownError` if that leaves work unfinished.

        It also raises that error if a `send` has failed and nothing has called its `result`. A call from one
        of the client's handlers only starts the shutdown.
        """
        self._close(timeout)
        if threading.current_thread() not in self._callers and (count := self._native.unread_failures()):
            sends = "1 send has" if count == 1 else f"{count} sends have"
            raise ShutdownError(f"{sends} failed, and nothing has called `result`; the log has the cause")

    def _close(self, timeout: float) -> None:
        self._callbacks.refuse_callback()
        closing = self._native.close(timeout)
        if threading.current_thread() in self._callers:
            return
        try:
            closing.result()
        finally:
            # After an interrupt, the exit hook waits for the rest.
            if closing.done():
                _process.open_clients.pop(self._native, None)
        if not self._callbacks.catch_up(max(timeout, 1.0)):
            raise ShutdownError("a callback has not returned")

    def _subscribe(
        self,
        group: str,
        handlers: Handler | Mapping[str, Handler],
        batch: int | None,
        options: SubscribeOptions,
    ) -> Subscription:
        handler, topics = combined(handlers, is_batch=batch is not None, may_be_async=False)
        _process.check_threads()
        threads = Threads(group, self._callers)
        start_call = partial(threads.start_call, Callbacks(options, may_be_async=False))
        start_worker = partial(threads.start_worker, handler)
        settings = subscription_settings(options, batch) + topics
        native = wait(self._native.subscribe(group, settings, start_worker, start_call))
        _process.keep(self._native, group, native)
        return Subscription(native, lambda: self._callers.get(threading.current_thread()) == group)


class Subscription:
    """A member of a group. It runs until it is shut down or its client is closed."""

    def __init__(self, native: _native.Subscription, is_in_handler: Callable[[], bool]) -> None:
        self._native = native
        self._is_in_handler = is_in_handler

    def ready(self, timeout: float | None = None) -> None:
        """Waits until the member has joined its group. Raises `TimeoutError` after `timeout` seconds."""
        wait(self._native.ready(), timeout)

    def caught_up(self, timeout: float | None = None) -> None:
        """Waits until the member has handled what its partitions have now, also on former clusters.

        Raises `TimeoutError` after `timeout` seconds.
        """
        wait(self._native.caught_up(), timeout)

    def wait(self) -> None:
        """Waits until the subscription ends, and leaves signals alone. Raises its failure, if any."""
        wait(self._native.ended())

    def run(self, shutdown_timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Like `wait`, but on the main thread, Ctrl-C and SIGTERM shut the subscription down."""
        with on_stop_signal(lambda: self._native.shutdown(shutdown_timeout)):
            self.wait()
        self.shutdown(shutdown_timeout)

    def pause(self, partitions: Iterable[int] | None = None) -> None:
        """Begins no further call or retry for these partitions, or for all. Running calls finish."""
        self._native.set_paused(checked_partitions(partitions), True)

    def resume(self, partitions: Iterable[int] | None = None) -> None:
        """Undoes a `pause` with the same argument."""
        self._native.set_paused(checked_partitions(partitions), False)

    def seek(self, partition: int, to: Position, *, topic: str | None = None) -> int:
        """Moves one of the member's partitions to an offset, a time, "earliest" or "latest".

        Commits the new offset, and returns it. Only a group with several topics needs `topic`.
        """
        return wait(self._native.seek(topic, partition, position(to)))

    def shutdown(self, timeout: float = SHUTDOWN_TIMEOUT) -> None:
        """Waits for the running handlers, commits and leaves the group. A handler only starts that."""
        stopping = self._native.shutdown(timeout)
        if not self._is_in_handler():
            stopping.result()


def wait[T](pending: Pending[T], timeout: float | None = None) -> T:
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
