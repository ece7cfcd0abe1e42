"""Adds the metrics of all clients in the process to a registry of `prometheus_client`."""

from collections.abc import Iterable

from prometheus_client import Metric, registry
from prometheus_client.parser import text_string_to_metric_families

from zms._process import metrics

__all__ = ["Collector"]


class Collector(registry.Collector):
    """Register it once: `prometheus_client.REGISTRY.register(Collector())`."""

    def collect(self) -> Iterable[Metric]:
        return text_string_to_metric_families(metrics())

    def describe(self) -> Iterable[Metric]:
        """Returns nothing, because the metrics depend on what the clients do."""
        return []
