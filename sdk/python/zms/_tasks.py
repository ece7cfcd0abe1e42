"""Runs the handler and the assignment callback of an asyncio subscription."""

import asyncio
import math
import time
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextvars import Context, copy_context
from typing import Any

from zms import _native, _tracing
from zms._callbacks import Callbacks
from zms._errors import log_new_traceback, reason_of, to_native
from zms._functions import NotRun, call_async
from zms._loop import LoopEvents

Function = Callable[[Any], object]
Callers = dict[asyncio.Task[Any], str]
Steps = Generator[Any, Any]

# A worker lets other tasks run after this many calls, in case its handler never waits.
_CALLS_PER_TURN = 64
_ENDED = object()


class Tasks:
    """Starts the tasks of one subscription. Each call gets a copy of the context that has created it."""

    def __init__(self, group: str, callers: Callers, events: LoopEvents) -> None:
        self._group = group
        self._callers = callers
        self._events = events
        self._context = copy_context()

    def start_worker(self, handler: Function, worker: _native.Worker, _error: None) -> None:
        def close(ended: asyncio.Task[Any]) -> None:
            error = None if ended.cancelled() else ended.exception()
            worker.close("its task was cancelled" if error is None else reason_of(error))
            runner.cancel()

        runner = self._start(self._work(handler, worker))
        runner.add_done_callback(close)
        # A handler can swallow or replace the cancellation by which a loop ends all its tasks. This task runs
        # no handler, so it always gets it.
        self._start(asyncio.wait([runner])).add_done_callback(close)

    def start_call(self, callbacks: Callbacks, assignment: _native.Assignment, _error: None) -> None:
        def finish(ended: asyncio.Task[Any]) -> None:
            error = asyncio.CancelledError() if ended.cancelled() else ended.exception()
            if error is not None:
                log_new_traceback(error, "the assignment callback")
                assignment.finish(reason_of(error), [])
            else:
                assignment.finish(None, ended.result())

        task = self._start(callbacks.call_async(assignment))
        task.add_done_callback(finish)
        assignment.abandoned()._notify(self._events.native, lambda *_: task.cancel())

    def _start(self, coroutine: Coroutine[Any, Any, object]) -> asyncio.Task[Any]:
        task = self._events.loop.create_task(
            coroutine, name=f"zms-{self._group}", context=self._context.copy()
        )
        self._callers[task] = self._group
        task.add_done_callback(self._callers.pop)
        return task

    async def _work(self, handler: Function, worker: _native.Worker) -> None:
        task = asyncio.current_task()
        assert task is not None
        woken = asyncio.Event()
        release = _Release(task, worker)

        def wake(*_: object) -> None:
            woken.set()
            release.check()

        worker.wake_through(self._events.native, wake)
        timeout = worker.timeout()
        failure = None
        calls = 0
        while (work := worker.next(failure)) is not None:
            failure = None
            if isinstance(work, float):
                timer = None if work == math.inf else self._events.loop.call_later(work, woken.set)
                await woken.wait()
                woken.clear()
                if timer is not None:
                    timer.cancel()
                continue
            limit = None if timeout is None else _Limit(task, timeout)
            try:
                call = _tracing.call_traced_async if _tracing.is_enabled() else call_async
                if (rest := _start_in(self._context.copy(), call(handler, work))) is not None:
                    release.watch()
                    await rest
            except KeyboardInterrupt, SystemExit, GeneratorExit, NotRun:
                raise
            except asyncio.CancelledError as error:
                if release.has_cancelled:
                    failure = "retry", "the call was cancelled", 0.0
                elif limit is not None and limit.has_expired:
                    failure = to_native(TimeoutError().with_traceback(error.__traceback__))
                elif task.cancelling():
                    raise
                else:
                    failure = to_native(error)
            except BaseException as error:
                failure = to_native(error)
            finally:
                release.reset()
                if limit is not None:
                    limit.timer.cancel()
            # The time limit and the release leave a count.
            while task.cancelling():
                task.uncancel()
            calls += 1
            if calls % _CALLS_PER_TURN == 0:
                await asyncio.sleep(0)


class _Release:
    """Cancels a task's call when the member cannot keep its partition any longer."""

    def __init__(self, task: asyncio.Task[Any], worker: _native.Worker) -> None:
        self.has_cancelled = False
        self._is_watching = False
        self._task = task
        self._worker = worker

    def watch(self) -> None:
        self._is_watching = True
        self.check()

    def check(self) -> None:
        if self._is_watching and not self.has_cancelled and self._worker.must_cancel():
            self.has_cancelled = True
            self._task.cancel()

    def reset(self) -> None:
        self.has_cancelled = self._is_watching = False


class _Limit:
    """Cancels a task after some seconds."""

    def __init__(self, task: asyncio.Task[Any], seconds: float) -> None:
        self.has_expired = False
        self._task = task
        self._deadline = time.monotonic() + seconds
        self.timer = task.get_loop().call_later(seconds, self._expire)

    def _expire(self) -> None:
        # A loop's clock can lag behind the one by which the SDK counts timeouts.
        if (left := self._deadline - time.monotonic()) > 0:
            self.timer = self._task.get_loop().call_later(left, self._expire)
        else:
            self.has_expired = True
            self._task.cancel()


def _start_in(context: Context, coroutine: Coroutine[Any, Any, None]) -> Awaitable[None] | None:
    """Runs a coroutine in another context until it first waits. Returns its rest, unless it has ended.

    A task for each call would cost more than a short handler.
    """
    steps = coroutine.__await__()
    awaited = context.run(next, steps, _ENDED)
    return None if awaited is _ENDED else _continue_in(context, steps, awaited)


@types.coroutine
def _continue_in(context: Context, steps: Steps, awaited: object) -> Steps:
    step: Callable[[Any], Any]
    while True:
        try:
            step, argument = steps.send, (yield awaited)
        except BaseException as error:
            step, argument = steps.throw, error
        try:
            awaited = context.run(step, argument)
        except StopIteration:
            return
