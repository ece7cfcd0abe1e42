"""Brings the SDK's results into an event loop."""

import asyncio
import os
from contextvars import Context
from functools import partial
from typing import Any

from zms import _native
from zms._dispatch import dispatch
from zms._native import Pending


class LoopEvents:
    """The queue that one event loop dispatches for all of its clients."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.native = _native.Events()
        # The reader would otherwise keep the variables of the request that has connected.
        Context().run(loop.add_reader, self.native.fileno(), dispatch, self.native)

    @classmethod
    def of_running_loop(cls) -> LoopEvents:
        loop = asyncio.get_running_loop()
        for closed in [known for known in list(_by_loop) if known.is_closed()]:
            _by_loop.pop(closed, None)
        return _by_loop.get(loop) or _by_loop.setdefault(loop, cls(loop))

    def check_loop(self) -> None:
        if asyncio.get_running_loop() is not self.loop:
            _native.check_process()
            raise RuntimeError("the client belongs to another event loop")

    async def wait[T](self, pending: Pending[T]) -> T:
        """Waits for an operation and for the calls queued before its end. A cancellation cancels it too."""
        try:
            self.check_loop()
            done = self.loop.create_future()
            pending._notify(self.native, partial(resolve, done))
            await done
            return pending.result()
        finally:
            pending._cancel()


_by_loop: dict[asyncio.AbstractEventLoop, LoopEvents] = {}
os.register_at_fork(after_in_child=_by_loop.clear)


def resolve(future: asyncio.Future[Any], value: object, error: BaseException | None) -> None:
    if future.done():
        return
    if error is None:
        future.set_result(value)
    else:
        future.set_exception(error)
