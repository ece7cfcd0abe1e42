"""Converts keyword arguments to the SDK's settings."""

import math
import os
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import Literal, TypedDict

from zms import _native
from zms._errors import ConfigError, SendError
from zms._records import AssignmentChange, Message, Receipt, Value, to_message

Duration = float | timedelta | str
Position = int | datetime | Literal["earliest", "latest"]
Callback = Callable[[Receipt | None, SendError | None], object]

SHUTDOWN_TIMEOUT = 10.0


class ConnectOptions(TypedDict, total=False):
    """They override the environment, which overrides the file."""

    config: str | os.PathLike[str]
    """The path of a zms.toml."""
    kafka: str
    """The bootstrap servers of one cluster, in place of ZooKeeper. Each subscription then needs `topics`."""
    instance: str
    """The name that operators and brokers see. The default is the script's name."""
    settings: Mapping[str, object]
    """Any keys of zms.toml, with dots after their sections, as in `{"producer.buffer": "64MiB"}`."""


class SubscribeOptions(TypedDict, total=False):
    """The keys of the `[consumer]` section of zms.toml, and a few more. A number as a duration is seconds."""

    topics: str | Sequence[str]
    """A client without a registry needs them. With a registry, the group's entry must have them all."""
    workers: int
    ordering: Literal["partition", "key", "unordered"]
    until_permanent: bool
    """Only a `PermanentError` makes a dead letter. Any other exception is retried until it ends."""
    attempts: int
    backoff: Duration
    max_backoff: Duration
    exhausted: Literal["block", "skip", "dead-letter"]
    dead_letter_topic: str
    retry_topic: bool
    delay: Duration
    rate_limit: int
    rate_burst: int
    work_stealing: bool
    stuck_after: Duration
    publish_errors: bool
    ready_when_caught_up: bool
    max_buffered_messages: int
    max_buffered_bytes: int | str
    max_ahead: int
    commit_interval: Duration
    drain_limit: Duration
    switch_limit: Duration
    unreachable_limit: Duration
    properties: Mapping[str, object]
    batch_wait: Duration
    broadcast: bool
    consume_from: Literal["earliest", "latest"] | datetime
    on_assignment: Callable[[AssignmentChange], object]
    """It is called whenever the member gets or gives up partitions. With asyncio, it may be async."""
    start_offsets: Callable[[AssignmentChange], Mapping[str, int] | Awaitable[Mapping[str, int]]]
    """It gets the logs that are about to be read, and returns the stored next offsets by their `log_ids`."""
    timeout: Duration
    """The limit of one handler call. An async handler is then cancelled, and a blocking one is reported."""
    instance_id: str
    tags: Iterable[str]


CALLBACKS = ("on_assignment", "start_offsets")


def start_connecting(
    events: _native.Events, zookeeper: str | None, sandbox: _native.Sandbox | None, options: ConnectOptions
) -> _native.Pending[_native.Client]:
    if unknown := options.keys() - ConnectOptions.__annotations__:
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}; pass keys of zms.toml in `settings`")
    if not isinstance(zookeeper, str | None):
        raise TypeError(f'the address must be a str such as "zk1:2181", not {type(zookeeper).__name__}')
    named = {
        "zookeeper.connect": zookeeper,
        "kafka": options.get("kafka"),
        "instance": options.get("instance"),
    }
    settings = _settings(options.get("settings", {})) + _settings(named)
    return _native.connect(events, _program(), options.get("config"), settings, sandbox)


def checked_batch(messages: Iterable[Value]) -> list[Value]:
    """Converts all messages, so that one of the wrong type fails the call before any is sent."""
    if isinstance(messages, str | bytes | bytearray | memoryview | Mapping):
        raise TypeError(f"a batch must be a list of messages, not {type(messages).__name__}")
    return [it if isinstance(it, (bytes, Message)) else to_message(it) for it in messages]


def checked_partitions(partitions: Iterable[int] | None) -> list[int] | None:
    numbers = None if partitions is None else list(partitions)
    if numbers and min(numbers) < 0:
        raise ConfigError("a partition must not be negative")
    return numbers


def position(to: Position) -> str:
    return f"timestamp:{round(to.timestamp() * 1000)}" if isinstance(to, datetime) else str(to)


def subscription_settings(options: SubscribeOptions, batch: int | None) -> list[tuple[str, str]]:
    settings = _settings({"batch": batch})
    for name, value in options.items():
        if name in CALLBACKS:
            settings += [] if value is None else [("callback", name)]
        elif name == "tags" and isinstance(value, Iterable):
            tags = [value] if isinstance(value, str) else list(value)
            if not tags:
                raise ConfigError("tags is empty; leave it out to handle all messages")
            settings += [("tag", tag) for tag in tags]
        elif SubscribeOptions.__annotations__.get(name) == Duration and isinstance(value, int | float):
            if not math.isfinite(value):
                raise ConfigError(f"{name} must be a finite number of seconds, not {value}")
            settings += _settings({name: timedelta(seconds=value)})
        else:
            settings += _settings({name: value})
    return settings


def _settings(values: Mapping[str, object], prefix: str = "") -> list[tuple[str, str]]:
    settings = []
    for name, value in values.items():
        if isinstance(value, Mapping):
            settings += _settings(value, f"{prefix}{name}.")
        elif value is not None:
            settings.append((prefix + name, _text(value)))
    return settings


def _text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, datetime):
        return position(value)
    if isinstance(value, timedelta):
        return f"{round(value / timedelta(milliseconds=1))}ms"
    if isinstance(value, list | tuple):
        return ",".join(map(_text, value))
    return str(value)


def _program() -> str | None:
    script = Path(sys.argv[0] if sys.argv else "")
    name = script.parent.name if script.stem == "__main__" else script.stem
    return name if name and not name.startswith("-") else None
