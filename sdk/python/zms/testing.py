"""In-process Kafka clusters and a registry, for a service's tests."""

from typing import Unpack

from zms import _native
from zms._asyncio import AsyncClient
from zms._blocking import Client, wait
from zms._exit import prepare_process
from zms._options import ConnectOptions

__all__ = ["Sandbox"]


class Sandbox:
    """Starts a cluster for each name. They stop once the sandbox and its clients are unreachable."""

    def __init__(self, *clusters: str) -> None:
        prepare_process()
        self._native = wait(_native.start_sandbox(clusters))

    def add_topic(self, topic: str, partitions: int, cluster: str) -> None:
        """Creates a topic on every cluster, and registers it on one."""
        wait(self._native.topic(topic, partitions, cluster))

    def add_group(self, group: str, topic: str) -> None:
        """Registers a group for a topic."""
        wait(self._native.group(group, topic))

    def migrate(self, topic: str, cluster: str) -> None:
        """Migrates a topic and its groups, and waits for that. In async code, use `asyncio.to_thread`."""
        wait(self._native.migrate(topic, cluster))

    def connect(self, **options: Unpack[ConnectOptions]) -> Client:
        """Returns a new client of the sandbox."""
        self._native.check_process()
        return Client(None, self._native, options)

    def connect_async(self, **options: Unpack[ConnectOptions]) -> AsyncClient:
        """Like `connect`, for asyncio."""
        self._native.check_process()
        return AsyncClient(None, self._native, options)
