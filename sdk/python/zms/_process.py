"""The state that all clients of a process share: its threads, signal handlers and exit hook."""

import atexit
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from zms import _native
from zms._dispatch import Dispatcher
from zms._errors import ZmsError, logger
from zms._options import SHUTDOWN_TIMEOUT

open_clients: dict[_native.Client, dict[str, _native.Subscription]] = {}
"""The clients to close at exit, each with its subscriptions by group."""

_lock = threading.Lock()
_dispatchers: dict[str, Dispatcher] = {}
_stop_actions: list[Callable[[], object]] = []
_previous: dict[int, Callable[[int, FrameType | None], object] | int | None] = {}


def prepare() -> Dispatcher:
    """Starts the process's threads unless they run, and returns the one for callbacks."""
    _native.check_process()
    _native.set_log_level(logger.getEffectiveLevel())
    with _lock:
        if not _dispatchers:
            _dispatchers.update(logs=Dispatcher("zms-logs"), callbacks=Dispatcher("zms-callbacks"))
            _dispatchers["logs"].events.forward_logs(_log)
            atexit.register(_close_clients, os.getpid())
    if _is_main_thread() and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _exit)
    return _dispatchers["callbacks"]


def keep(client: _native.Client, group: str, subscription: _native.Subscription) -> None:
    """Keeps a subscription running when the application has no reference to it."""
    open_clients.get(client, {})[group] = subscription


@contextmanager
def on_stop_signal(action: Callable[[], object]) -> Iterator[None]:
    """Calls `action` at the first Ctrl-C or SIGTERM, if this is the main thread."""
    if not _is_main_thread():
        yield
        return
    if not _stop_actions:
        _previous.update({number: signal.signal(number, _stop) for number in (signal.SIGINT, signal.SIGTERM)})
    _stop_actions.append(action)
    try:
        yield
    finally:
        if action in _stop_actions:
            _stop_actions.remove(action)
        if not _stop_actions:
            _restore_handlers()


def _stop(_number: int, _frame: FrameType | None) -> None:
    _restore_handlers()
    while _stop_actions:
        _stop_actions.pop()()


def _restore_handlers() -> None:
    while _previous:
        number, handler = _previous.popitem()
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _exit(number: int, _frame: FrameType | None) -> None:
    """Replaces the default action of SIGTERM, which would skip `with` blocks and the exit hook."""
    raise SystemExit(128 + number)


def _reset_signals_in_child() -> None:
    _stop_actions.clear()
    _restore_handlers()
    if signal.getsignal(signal.SIGTERM) is _exit:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


def _log(record: tuple[int, str, list[tuple[str, str]]], _error: None) -> None:
    level, message, fields = record
    logger.log(
        level,
        "%s",
        " ".join([message, *(f"{name}={value}" for name, value in fields)]),
        extra={"zms": dict(fields)},
    )


def _close_clients(process_id: int) -> None:
    if process_id != os.getpid():
        return
    for closing in [client.close(SHUTDOWN_TIMEOUT) for client in list(open_clients)]:
        try:
            closing.result()
        except ZmsError as error:
            logger.error("a client was not closed cleanly at exit: %s", error)
    if not _dispatchers["callbacks"].catch_up(SHUTDOWN_TIMEOUT):
        logger.error("a callback has not returned at exit")
    _dispatchers["logs"].catch_up(1.0)


os.register_at_fork(after_in_child=_reset_signals_in_child)
