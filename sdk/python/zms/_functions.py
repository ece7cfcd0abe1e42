"""Makes sure that an application's function either runs to its end or is refused."""

import asyncio
import inspect
from annotationlib import Format
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from types import AsyncGeneratorType, CodeType, CoroutineType, FunctionType, GeneratorType
from typing import Any

from zms import _native
from zms._errors import SendError
from zms._options import Callback

_GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_ASYNC = inspect.CO_COROUTINE | inspect.CO_ITERABLE_COROUTINE
_DEFERRED = _ASYNC | _GENERATOR


class NotRun(BaseException):
    """A function has returned code that nothing would run. Every further call would do the same."""


def check_function(function: object, what: str, may_be_async: bool) -> None:
    """Refuses a function whose call would not run its body."""
    if not callable(function):
        raise TypeError(f"{what} must be a function")
    while isinstance(function, partial):
        function = function.func
    code = getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)
    flags = code.co_flags if isinstance(code, CodeType) else 0
    if flags & _ASYNC:
        if not may_be_async:
            advice = "" if what == "the callback" else "; use zms.connect_async for an async one"
            raise TypeError(f"{what} must be a plain function{advice}")
    elif flags & _GENERATOR:
        raise TypeError(f"{what} must not be a generator function, because its body would never run")


def checked_callback(callback: Callback) -> Callback:
    """Returns a callback that runs in a copy of the caller's context."""
    if type(callback) is not FunctionType or callback.__code__.co_flags & _DEFERRED:
        check_function(callback, "the callback", may_be_async=False)
    context = copy_context()
    if not context:
        # `dispatch` supplies one. A context for each send in flight would keep the garbage collector busy.
        return callback
    run: Callable[..., object] = context.run
    return partial(run, callback)


def check_handler(handler: Callable[..., object], what: str, may_be_async: bool, arguments: int = 1) -> None:
    """Refuses a handler whose every call would fail, before it can use up the attempts of any message."""
    check_function(handler, what, may_be_async)
    try:
        # A decorator may supply arguments of the function that it wraps. An annotation may name a type
        # that only a type checker imports, so it is not evaluated.
        signature = inspect.signature(handler, follow_wrapped=False, annotation_format=Format.STRING)
    except TypeError, ValueError:
        return  # Some built-in functions have no signature.
    try:
        signature.bind(*[None] * arguments)
    except TypeError as error:
        expected = "one argument" if arguments == 1 else "the message and the delivery"
        raise TypeError(f"{what} must take {expected}: {error}") from None


def check_result(result: object) -> None:
    """Raises `NotRun` for a result that is the function's unfinished work, as from a decorated generator."""
    if isinstance(result, GeneratorType | AsyncGeneratorType):
        raise NotRun("the function has returned a generator, whose body would never run")
    if isinstance(result, map):
        raise NotRun("the function has returned a map, whose calls would never run; return a list")
    if inspect.isawaitable(result):
        if isinstance(result, CoroutineType):
            result.close()
        raise NotRun("the function has returned an awaitable, which nothing awaits; use zms.connect_async")


def call(function: Callable[[Any], object], argument: object) -> None:
    """Calls a handler. If it returns sends or futures, this waits for them, and raises the first error."""
    if (result := function(argument)) is not None:
        _settle(result)


async def call_async(function: Callable[[Any], object], argument: object) -> None:
    """Like `call`, and also awaits whatever the handler returns."""
    # The first test is much cheaper, and nearly always true.
    if type(result := function(argument)) is CoroutineType:
        result = await result
    if result is not None:
        await _settle_async(result)


def _settle(result: object) -> None:
    items = _items(result)
    # All work ends before a failure is raised, because it would otherwise overlap with the retry.
    for item in items:
        if isinstance(item, _native.Pending | Future):
            with suppress(Exception):
                item.result()
    for item in items:
        if isinstance(item, _native.Pending | Future):
            _settle(item.result())
        else:
            _check_item(item)


async def _settle_async(result: object) -> None:
    items = _items(result)
    # As in `_settle`.
    for item in items:
        with suppress(Exception):
            if isinstance(item, Future):
                await asyncio.wrap_future(item)
            elif isinstance(item, _native.Pending):
                await asyncio.to_thread(item.result)
    for item in items:
        if isinstance(item, _native.Pending | Future):
            await _settle_async(item.result())
        elif inspect.isawaitable(item):
            await _settle_async(await item)
        else:
            _check_item(item)


def _items(result: object) -> list[object]:
    """Returns the values in `result`, and in the built-in collections that it contains, in their order."""
    items, waiting, seen = [], [result], set()
    while waiting:
        current = waiting.pop()
        if not isinstance(current, list | tuple | set | frozenset | deque | dict):
            items.append(current)
        elif id(current) not in seen:
            seen.add(id(current))
            waiting += reversed([*current, *current.values()] if isinstance(current, dict) else [*current])
    return items


def _check_item(item: object) -> None:
    # `send_batch` returns its errors.
    if isinstance(item, SendError):
        raise item
    check_result(item)
