"""Send and consume messages on many Kafka and RocketMQ clusters as if they were one.

A service sends to a topic name and subscribes with a group name. ZooKeeper maps each name to a cluster, and
the client follows migrations and failovers without a restart. Start with `connect` or `connect_async`.
"""

from zms import _native
from zms._asyncio import AsyncClient, AsyncSubscription, connect_async
from zms._blocking import Client, Subscription, connect
from zms._errors import (
    BufferFullError,
    ClosedError,
    ConfigError,
    DeadLetter,
    ForkError,
    NotSentError,
    OutcomeUnknownError,
    PermanentError,
    RegistryError,
    RetryAfter,
    SendError,
    ShutdownError,
    SubscriptionError,
    ZmsError,
)
from zms._handlers import typed
from zms._native import Pending
from zms._options import ConnectOptions, SubscribeOptions
from zms._process import metrics
from zms._records import AssignmentChange, Delivery, Headers, Message, Receipt

__version__: str = _native.VERSION

__all__ = [
    "AssignmentChange",
    "AsyncClient",
    "AsyncSubscription",
    "BufferFullError",
    "Client",
    "ClosedError",
    "ConfigError",
    "ConnectOptions",
    "DeadLetter",
    "Delivery",
    "ForkError",
    "Headers",
    "Message",
    "NotSentError",
    "OutcomeUnknownError",
    "Pending",
    "PermanentError",
    "Receipt",
    "RegistryError",
    "RetryAfter",
    "SendError",
    "ShutdownError",
    "SubscribeOptions",
    "Subscription",
    "SubscriptionError",
    "ZmsError",
    "connect",
    "connect_async",
    "metrics",
    "typed",
]
