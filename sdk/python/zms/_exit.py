"""Closes the remaining clients when the process ends."""

import _thread
import asyncio
import atexit
import os
import signal
import sys
import threading
import time
from contextlib import suppress
from types import FrameType
from typing import NoReturn

from zms import _native, _process
from zms._errors import ConfigError, ZmsError, logger
from zms._native import Pending
from zms._options import SHUTDOWN_TIMEOUT

# The time for the main thread's `finally` blocks after SIGTERM. It is Kubernetes' default grace period.
_UNWIND_TIMEOUT = 30.0

_exit_at_once = os._exit
_importing_process = os.getpid()
_has_hooks = False
_is_terminating = False


def prepare_process() -> None:
    """Starts the process's threads, and arranges for their end."""
    wraps_os_exit = os.environ.get("ZMS_WRAP_OS_EXIT") or "true"
    if wraps_os_exit not in ("true", "false"):
        raise ConfigError(f"ZMS_WRAP_OS_EXIT must be true or false, not {wraps_os_exit!r}")
    if _process.start():
        _install_hooks(wraps_os_exit == "true")
    is_main_thread = threading.current_thread() is threading.main_thread()
    if is_main_thread and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, exit_at_signal)


def _install_hooks(wraps_os_exit: bool) -> None:
    global _exit_at_once, _has_hooks
    if os.getpid() != _importing_process:
        # A child of `multiprocessing` may have lost its parent's hooks.
        atexit.unregister(_finish)
        atexit.register(_finish)
    if wraps_os_exit and not _has_hooks:
        _has_hooks = True
        # The children of Celery, RQ and `multiprocessing` end with this call, and share no other hook.
        _exit_at_once, os._exit = os._exit, _finish_and_exit


def _finish_and_exit(status: int) -> NoReturn:
    try:
        # Another thread may be a handler or a watchdog, which must not wait for the handlers. A running loop
        # cannot finish its handlers while this call blocks it.
        _finish(closes=threading.current_thread() is threading.main_thread() and _running_loop() is None)
    finally:
        _exit_at_once(status)


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _finish(closes: bool = True) -> None:
    if not _process.is_connected():
        return
    for ending in [
        it.close(SHUTDOWN_TIMEOUT) if closes else it.flush() for it in list(_process.open_clients)
    ]:
        _await(ending, "a client was not closed cleanly at exit", SHUTDOWN_TIMEOUT + (5 if closes else 0))
    if closes:
        _process.open_clients.clear()
    if not _process.dispatchers["callbacks"].catch_up(SHUTDOWN_TIMEOUT):
        logger.error("a callback has not returned at exit")
    _process.dispatchers["logs"].catch_up(1.0)
    _process.has_closed_at_exit = closes


# Hooks run in reverse order, so those that the application registers after the import can still send.
atexit.register(_finish)


def _await(ending: Pending[None], failure: str, timeout: float) -> None:
    deadline = time.monotonic() + timeout
    while True:
        try:
            ending.result(deadline - time.monotonic())
        except SystemExit:
            continue  # A pool sends SIGTERM to a child that has announced its exit.
        except ZmsError as error:
            logger.error("%s: %r", failure, str(error))
        except TimeoutError, KeyboardInterrupt:
            logger.error("%s: the wait has ended early, so unacknowledged sends may be lost", failure)
        return


def exit_at_signal(number: int, _frame: FrameType | None) -> None:
    """Replaces the default action of SIGTERM, which would skip `with` blocks and the exit hook."""
    global _is_terminating
    status = 128 + number
    if _is_terminating:
        raise SystemExit(status)
    _is_terminating = True
    subscriptions = [it for by_group in list(_process.open_clients.values()) for it in by_group.values()]
    loop = _running_loop() if subscriptions else None
    # `Thread.start` waits, which a signal handler must not do. An exiting interpreter starts no thread.
    with suppress(RuntimeError):
        _thread.start_new_thread(_terminate, (status, loop, subscriptions))
        if loop is not None:
            return
    raise SystemExit(status)


def _terminate(
    status: int, loop: asyncio.AbstractEventLoop | None, subscriptions: list[_native.Subscription]
) -> None:
    if loop is not None:
        # The end of the loop would cancel the running handlers.
        for ending in [it.shutdown(SHUTDOWN_TIMEOUT) for it in subscriptions]:
            _await(ending, "a subscription was not shut down cleanly at SIGTERM", SHUTDOWN_TIMEOUT + 5)
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(sys.exit, status)
    # The interpreter waits for all threads but daemons, which the default action of SIGTERM does not do.
    threading.main_thread().join(_UNWIND_TIMEOUT)
    deadline = time.monotonic() + SHUTDOWN_TIMEOUT
    while running := [it for it in threading.enumerate() if not it.daemon and it.is_alive()]:
        if time.monotonic() > deadline:
            logger.warning("the process ends at SIGTERM, although the thread %s still runs", running[0].name)
            try:
                _finish()
                sys.stdout.flush()
            finally:
                _exit_at_once(status)
        running[0].join(deadline - time.monotonic())
