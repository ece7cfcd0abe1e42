"""The state that all clients of a process share, and its renewal in a forked child."""

import importlib.machinery
import importlib.util
import os
import shutil
import sys
import tempfile
import threading
import time
from typing import BinaryIO

from zms import _native, _records
from zms._dispatch import Dispatcher
from zms._errors import logger

open_clients: dict[_native.Client, dict[str, _native.Subscription]] = {}
"""The clients to close at exit, each with its subscriptions by group."""
dispatchers: dict[str, Dispatcher] = {}
has_greenlets = False
"""Whether gevent had replaced threads when the dispatchers started."""
has_closed_at_exit = False
"""Whether the exit hook has closed the clients. The log is no longer delivered then."""

_lock = threading.Lock()
_process_id: int | None = None
"""The process that has started the dispatchers."""
_needs_library = False
_library_copies = 0


def start() -> bool:
    """Starts the process's threads. Returns false if they were running."""
    global _process_id, has_greenlets
    with _lock:
        if _needs_library:
            _load_library_again()
        _native.check_process()
        _native.set_log_level(logger.getEffectiveLevel())
        if dispatchers:
            check_threads()
            return False
        if has_greenlets := _uses_greenlets():
            _native.sleep_with(time.sleep)
        dispatchers.update(logs=Dispatcher("zms-logs"), callbacks=Dispatcher("zms-callbacks"))
        dispatchers["logs"].events.forward_logs(_log)
        _process_id = os.getpid()
        return True


def check_threads() -> None:
    """Refuses a process in which the dispatchers are threads, and new workers would be greenlets."""
    if has_greenlets != _uses_greenlets():
        raise RuntimeError("gevent must patch the standard library before the first call of zms.connect")


def is_connected() -> bool:
    return _process_id == os.getpid()


def _uses_greenlets() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def keep(client: _native.Client, group: str, subscription: _native.Subscription) -> None:
    """Keeps a subscription running when the application has no reference to it."""
    open_clients.get(client, {})[group] = subscription


def metrics() -> str:
    """Returns the metrics of all clients in the process, in Prometheus's text format."""
    return "" if _needs_library else _native.metrics()


def _log(record: tuple[int, str, list[tuple[str, str]]], _error: None) -> None:
    level, message, fields = record
    text = " ".join([message, *(f"{name}={value}" for name, value in fields)])
    logger.log(level, "%s", text, extra={"zms": dict(fields)})


def _reset_in_child() -> None:
    global _lock, _needs_library
    _lock = threading.Lock()
    if dispatchers and not open_clients and sys.platform == "linux":
        _needs_library = True
        dispatchers.clear()


def _load_library_again() -> None:
    """Replaces the native library, whose threads have stayed in the parent, with a fresh copy.

    The library and its dependencies keep those threads and their locks in static variables, which nothing can
    reset. The dynamic linker treats a copy as another library.
    """
    global _needs_library, _library_copies
    _library_copies += 1
    with _unnamed_file() as copy, open(_native.__file__, "rb") as original:
        shutil.copyfileobj(original, copy)
        copy.flush()
        # The linker also knows libraries by their path, and an ancestor may have had this descriptor.
        path = f"/proc/self/fd/{'./' * _library_copies}{copy.fileno()}"
        loader = importlib.machinery.ExtensionFileLoader(_native.__name__, path)
        module = importlib.util.module_from_spec(
            importlib.machinery.ModuleSpec(loader.name, loader, origin=path)
        )
        loader.exec_module(module)
    vars(_native).update((name, item) for name, item in vars(module).items() if not name.startswith("__"))
    vars(sys.modules["zms"])["Pending"] = _native.Pending
    _records.register_native_classes()
    _needs_library = False


def _unnamed_file() -> BinaryIO:
    # Builds of Python for an old C library, such as conda's, lack `memfd_create`.
    return open(os.memfd_create("zms"), "wb") if hasattr(os, "memfd_create") else tempfile.TemporaryFile()


os.register_at_fork(after_in_child=_reset_in_child)
