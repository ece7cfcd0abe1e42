"""The values that a service sends and receives. A test can build, compare and pickle them."""

import copyreg
from abc import ABCMeta
from collections.abc import Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field, fields
from datetime import datetime
from functools import partial
from typing import Any, Literal, TypeAlias

from zms import _native
from zms._errors import decode_json

Key: TypeAlias = bytes | bytearray | memoryview | str | None
Headers: TypeAlias = Mapping[str, Key] | Iterable[tuple[str, Key]] | None

# The state of a retry belongs to one group, so a forwarded message does not have it.
_RETRY_HEADERS = "__zms.retry."
_TAG_HEADER = "TAGS"


@dataclass(frozen=True, slots=True)
class Delivery(metaclass=ABCMeta):
    """A message for a handler. A test can build one, and `send` forwards one.

    The client passes instances of a virtual subclass, which copies `value`, `key` and `headers` at each
    access. A copy or a pickle of such an instance is a plain `Delivery`.
    """

    value: bytes | None
    """The payload, or None for a tombstone."""
    _: KW_ONLY
    key: bytes | None = None
    headers: list[tuple[str, bytes | None]] = field(default_factory=list, hash=False)
    """The names and values, in their order. Names may repeat."""
    id: str | None = None
    """The id that the producer has set."""
    group: str = ""
    cluster: str = ""
    topic: str = ""
    partition: int = 0
    offset: int = 0
    timestamp_ms: int | None = None
    attempt: int = 1
    """The number of this handler call for the message. It starts at 1."""
    log_id: str = field(default="", compare=False)
    """It names this partition of this copy of the topic. Store offsets under it, for `start_offsets`."""
    outputs: list[tuple[str, Message]] | None = field(default_factory=list, compare=False, repr=False)
    """The topics and messages of `send`, if a test has built the delivery. The client's have no such list."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "value", _bytes(self.value, "a message's value"))
        object.__setattr__(self, "key", _bytes(self.key, "a key"))
        object.__setattr__(self, "headers", _pairs(self.headers))

    def header(self, name: str) -> bytes | None:
        """Returns the value of the last header with this name."""
        return dict(self.headers).get(name)

    def json(self) -> Any:
        """Decodes the value as JSON. Raises `PermanentError` if it is invalid, because no retry can help."""
        return decode_json(self.value or b"")

    def send(self, topic: str, value: Value, *, key: Key = None, headers: Headers = None) -> None:
        """Sends a message as an output of this delivery, once the handler has succeeded. It does not block.

        The delivery counts as done only when its outputs are acknowledged, and a failed send fails the call.
        An output without an id gets one that is the same in a repeated call.
        """
        if self.outputs is None:
            raise RuntimeError("a copy of a delivery cannot send; use the one that the handler has received")
        self.outputs.append((topic, Message(value, key=key, headers=headers)))

    def is_cancelled(self) -> bool:
        """Returns whether the subscription is giving the partition up.

        Once it has returned true, the handler's result is ignored, and the next owner gets the message.
        """
        return False


@dataclass(frozen=True, slots=True, kw_only=True)
class Receipt(metaclass=ABCMeta):  # noqa: B024 (the native class is a virtual subclass)
    """The place where a message is stored. Like a `Delivery`, a test can build one."""

    cluster: str = ""
    topic: str = ""
    partition: int = 0
    offset: int | None = None
    """None if the broker has reported none, as for a delayed message."""
    timestamp_ms: int | None = None


@dataclass(slots=True, init=False, unsafe_hash=True)
class Message:
    """A message to send. It has its own copy of the bytes."""

    value: bytes | None
    """The payload, or None for a tombstone."""
    key: bytes | None
    """It selects the partition, as Java's default partitioner does."""
    headers: list[tuple[str, bytes | None]] = field(hash=False)
    tag: str | None
    """For subscriptions with the option `tags`."""
    id: str | None
    """It survives resends, retries and replays, so that a handler can recognise a duplicate."""
    partition: int | None
    """It overrides the choice by key."""
    timestamp_ms: int | None
    """The default is the time of the send."""
    deliver_at: datetime | None
    """It delays the message. It needs RocketMQ 5, and fails on other brokers."""

    def __init__(
        self,
        value: Value,
        *,
        key: Key = None,
        headers: Headers = None,
        tag: str | None = None,
        id: str | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        deliver_at: datetime | None = None,
    ) -> None:
        """`value` may also be a message or a delivery, to which the other arguments add.

        The id of a delivery is not taken over, because a consumer drops different messages that share it.
        """
        self.key = self.tag = self.id = self.partition = self.timestamp_ms = self.deliver_at = None
        self.headers = []
        # The test for a delivery is slow, so the usual types come first.
        if value is None or isinstance(value, (bytes, str)):
            self.value = _bytes(value, "a message's value")
        elif isinstance(value, Message):
            for name in Message.__slots__:
                setattr(self, name, getattr(value, name))
        elif isinstance(value, Delivery):
            self.value, self.key = value.value, value.key
            self.headers = [it for it in value.headers if not it[0].startswith(_RETRY_HEADERS)]
            if tag is not None:
                self.headers = [it for it in self.headers if it[0] != _TAG_HEADER]
        else:
            self.value = _bytes(value, "a message's value")
        self.headers = self.headers + _pairs(headers)
        if key is not None:
            self.key = _bytes(key, "a key")
        if tag is not None:
            self.tag = tag
        if id is not None:
            self.id = id
        if partition is not None:
            self.partition = partition
        if timestamp_ms is not None:
            self.timestamp_ms = timestamp_ms
        if deliver_at is not None:
            self.deliver_at = deliver_at
        _native.check_options(self)


Value: TypeAlias = Key | Message | Delivery


def to_message(value: Value, key: Key = None, headers: Headers = None) -> Message:
    """Returns the message that `send` makes of its arguments."""
    message = Message(value, key=key, headers=headers)
    if key is None and headers is None and isinstance(value, Delivery):
        message.id = value.id
    return message


@dataclass(frozen=True, slots=True)
class AssignmentChange:
    """A change of the partitions that a subscription handles."""

    kind: Literal["assigned", "revoked", "lost"]
    """Lost partitions may have another owner already, and their handlers may still run."""
    cluster: str
    """In a migration, a subscription can have the same partition on two clusters."""
    topic: str
    partitions: list[int]
    log_ids: list[str] = field(default_factory=list, compare=False)
    """The `Delivery.log_id` of each of the partitions, in the same order."""


def _bytes(value: Key, what: str) -> bytes | None:
    if value is None or type(value) is bytes:
        return value
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise TypeError(f"{what} must be bytes, bytearray or str, not {type(value).__name__}")


def _pairs(headers: Headers) -> list[tuple[str, bytes | None]]:
    if headers is None:
        return []
    pairs = []
    for name, value in headers.items() if isinstance(headers, Mapping) else headers:
        if not isinstance(name, str):
            raise TypeError(f"a header's name must be str, not {type(name).__name__}")
        pairs.append((name, _bytes(value, "a header's value")))
    return pairs


def _reduce(plain: type, native: object) -> tuple[Any, ...]:
    # A native delivery has no `outputs`, and its copy must not pretend to send.
    return partial(plain, **{it.name: getattr(native, it.name, None) for it in fields(plain)}), ()


def register_native_classes() -> None:
    for plain, native in (Delivery, _native.Delivery), (Receipt, _native.Receipt):
        plain.register(native)
        copyreg.pickle(native, partial(_reduce, plain))


register_native_classes()
for _public in Delivery, Receipt, Message, AssignmentChange:
    _public.__module__ = "zms"
