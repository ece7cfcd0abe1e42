"""Ctrl-C and SIGTERM, while a subscription's `run` waits. The application's handlers keep working."""

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from zms._exit import exit_at_signal

Handler = Callable[[int, FrameType | None], object] | int | None

_stop_actions: list[Callable[[], object]] = []
_previous: dict[int, Handler] = {}


@contextmanager
def on_stop_signal(action: Callable[[], object]) -> Iterator[None]:
    """Calls `action` at the first Ctrl-C or SIGTERM, if this is the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _stop_actions.append(action)
    try:
        for number in signal.SIGINT, signal.SIGTERM:
            # None stands for a handler in C, which Python can neither call nor restore.
            if (handler := signal.getsignal(number)) is not _stop and handler is not None:
                _previous[number] = handler
                signal.signal(number, _stop)
        yield
    finally:
        if action in _stop_actions:
            _stop_actions.remove(action)
        if not _stop_actions:
            _restore_handlers()


def _stop(number: int, frame: FrameType | None) -> None:
    previous = _previous.get(number)
    _restore_handlers()
    # The application may have replaced this handler, and may call it from its own.
    _previous.pop(number, None)
    is_awaited = bool(_stop_actions)
    while _stop_actions:
        _stop_actions.pop()()
    if callable(previous) and not (is_awaited and _only_interrupts(previous)):
        previous(number, frame)


def _only_interrupts(handler: Callable[..., object]) -> bool:
    """Returns whether this is a default handler, whose exception would keep `run` from returning."""
    owner = getattr(getattr(handler, "func", None), "__self__", None)
    return handler in (signal.default_int_handler, exit_at_signal) or isinstance(owner, asyncio.Runner)


def _restore_handlers() -> None:
    for number in list(_previous):
        if signal.getsignal(number) is _stop:
            signal.signal(number, _previous.pop(number))


def _reset_in_child() -> None:
    _stop_actions.clear()
    _restore_handlers()
    if signal.getsignal(signal.SIGTERM) is exit_at_signal:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


os.register_at_fork(after_in_child=_reset_in_child)
