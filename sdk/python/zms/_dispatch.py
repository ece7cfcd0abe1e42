"""Makes the calls that the SDK has queued."""

import asyncio
import select
import threading
from contextvars import Context

from zms import _native
from zms._errors import log_new_traceback, logger, reason_of
from zms._functions import check_result


def dispatch(events: _native.Events) -> None:
    """Makes all calls in the queue, each in an empty context.

    A callback that fails or exits does not keep the others from running.
    """
    interrupt = None
    for function, value, error in events.take():
        try:
            result = Context().run(function, value, error)
            if result is not None and not asyncio.isfuture(result):
                check_result(result)
        except (KeyboardInterrupt, SystemExit) as raised:
            interrupt = raised
        except BaseException as raised:
            logger.error("a callback has failed: %.1024r", reason_of(raised))
            log_new_traceback(raised, "a callback")
    if interrupt is not None and threading.current_thread() is threading.main_thread():
        raise interrupt


class Dispatcher(threading.Thread):
    """A thread that dispatches one queue for as long as the process runs."""

    def __init__(self, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self.events = _native.Events()
        self.start()

    def run(self) -> None:
        readable = select.poll()
        readable.register(self.events, select.POLLIN)
        while True:
            readable.poll()
            dispatch(self.events)

    def refuse_callback(self) -> None:
        if threading.current_thread() is self:
            raise RuntimeError("a callback cannot flush or close, because that waits for the callbacks")

    def catch_up(self, timeout: float | None) -> bool:
        """Waits for the calls that are queued now. Returns false if they have not all returned."""
        if threading.current_thread() is self:
            return True
        reached = threading.Event()
        self.events.post(lambda *_: reached.set())
        return reached.wait(None if timeout is None else min(timeout, threading.TIMEOUT_MAX))
