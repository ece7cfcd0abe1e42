"""Calls a subscription's `on_assignment` and `start_offsets`."""

import inspect
import operator
from collections.abc import Callable, Mapping
from typing import Any, cast

from zms import _native
from zms._functions import call, call_async, check_handler, check_result
from zms._options import CALLBACKS, SubscribeOptions
from zms._records import AssignmentChange

Offsets = list[tuple[str, int]]
_MAX_OFFSET = 2**63 - 1


class Callbacks:
    """The callbacks among a subscription's options."""

    def __init__(self, options: SubscribeOptions, may_be_async: bool) -> None:
        given = cast(Mapping[str, Callable[[AssignmentChange], Any] | None], options)
        self._functions = {name: it for name in CALLBACKS if (it := given.get(name)) is not None}
        for name, function in self._functions.items():
            check_handler(function, name, may_be_async)

    def call(self, assignment: _native.Assignment) -> Offsets:
        change = AssignmentChange(*assignment.change)
        if not assignment.asks_for_offsets:
            call(self._functions["on_assignment"], change)
            return []
        return _offsets(self._functions["start_offsets"](change))

    async def call_async(self, assignment: _native.Assignment) -> Offsets:
        change = AssignmentChange(*assignment.change)
        if not assignment.asks_for_offsets:
            await call_async(self._functions["on_assignment"], change)
            return []
        result = self._functions["start_offsets"](change)
        while inspect.isawaitable(result):
            result = await result
        return _offsets(result)


def _offsets(result: object) -> Offsets:
    """Refuses anything but offsets by log id, because a forgotten `return` would start at the group's."""
    check_result(result)
    if not isinstance(result, Mapping) or not all(isinstance(log_id, str) for log_id in result):
        raise TypeError("start_offsets must return a mapping from log ids to offsets")
    offsets = [(log_id, operator.index(offset)) for log_id, offset in result.items()]
    if any(abs(offset) > _MAX_OFFSET for _, offset in offsets):
        raise ValueError("start_offsets has returned an offset that needs more than 64 bits")
    return offsets
