"""Runs the handler and the assignment callback of a blocking subscription."""

import math
import threading
import time
from collections.abc import Callable
from contextvars import copy_context
from typing import Any
from weakref import WeakKeyDictionary

from zms import _native, _process, _tracing
from zms._callbacks import Callbacks
from zms._errors import log_new_traceback, reason_of, to_native
from zms._functions import NotRun, call

Function = Callable[[Any], object]
Callers = WeakKeyDictionary[threading.Thread, str]


class Threads:
    """Starts the threads of one subscription. Each call gets a copy of the context that has created it."""

    def __init__(self, group: str, callers: Callers) -> None:
        self._group = group
        self._callers = callers
        self._context = copy_context()

    def start_worker(self, handler: Function, worker: _native.Worker, _error: None) -> None:
        try:
            self._start(self._work, handler, worker)
        except RuntimeError as error:
            worker.close(reason_of(error))

    def start_call(self, callbacks: Callbacks, assignment: _native.Assignment, _error: None) -> None:
        self._start(self._call_back, callbacks, assignment)

    def _start(self, target: Callable[..., None], *arguments: object) -> None:
        thread = threading.Thread(target=target, args=arguments, name=f"zms-{self._group}", daemon=True)
        self._callers[thread] = self._group
        thread.start()

    def _work(self, handler: Function, worker: _native.Worker) -> None:
        try:
            self._handle_all(handler, worker)
        except BaseException as error:
            worker.close(reason_of(error))

    def _handle_all(self, handler: Function, worker: _native.Worker) -> None:
        next_work = _greenlet_steps(worker) if _process.has_greenlets else worker.next
        failure = None
        while (work := next_work(failure)) is not None:
            failure = None
            try:
                self._context.copy().run(
                    _tracing.call_traced if _tracing.is_enabled() else call, handler, work
                )
            except NotRun:
                raise
            except BaseException as error:
                failure = to_native(error)
            # A delivery keeps its neighbours in memory while the worker waits.
            del work

    def _call_back(self, callbacks: Callbacks, assignment: _native.Assignment) -> None:
        try:
            offsets = self._context.copy().run(callbacks.call, assignment)
        except BaseException as error:
            log_new_traceback(error, "the assignment callback")
            assignment.finish(reason_of(error), [])
        else:
            assignment.finish(None, offsets)


def _greenlet_steps(worker: _native.Worker) -> Callable[[tuple[str, str, float] | None], object]:
    """Returns a replacement of `worker.next` that lets other greenlets run, and does not block the thread."""
    woken = threading.Event()
    worker.wake_through(_process.dispatchers["callbacks"].events, lambda *_: woken.set())

    def next_work(failure: tuple[str, str, float] | None) -> object:
        while isinstance(work := worker.next(failure), float):
            failure = None
            woken.wait(None if work == math.inf else work)
            woken.clear()
        time.sleep(0)
        return work

    return next_work
