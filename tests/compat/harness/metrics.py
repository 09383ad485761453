"""Reads the Prometheus endpoints of brokers."""

import dataclasses
import re
import urllib.request
from collections.abc import Iterable

from .clusters import MEMBERS, Cluster

# The same lines for RocketMQ and RaftMQ.
MONITORED = ("metricsExporterType=PROM", "metricsPromExporterHost=127.0.0.1")


@dataclasses.dataclass(frozen=True)
class Sample:
    name: str
    labels: dict[str, str]
    value: float


@dataclasses.dataclass
class Scrape:
    """The samples of several endpoints, and the type of each metric."""

    samples: list[Sample] = dataclasses.field(default_factory=list)
    types: dict[str, str] = dataclasses.field(default_factory=dict)

    def select(self, name: str, **labels: str) -> list[Sample]:
        named = (sample for sample in self.samples if sample.name == name)
        return [sample for sample in named if labels.items() <= sample.labels.items()]

    def total(self, name: str, **labels: str) -> float:
        """PromQL's `sum(name{labels})`, and 0 without a series."""
        return sum(sample.value for sample in self.select(name, **labels))


def scrape(cluster: Cluster, members: Iterable[str] = MEMBERS) -> Scrape:
    result = Scrape()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for member in members:
        url = f"http://127.0.0.1:{cluster.ports.metrics[member]}/metrics"
        with opener.open(url, timeout=60) as response:
            text = response.read().decode()
        result.types |= dict(re.findall(r"^# TYPE (\w+) (\w+)$", text, re.M))
        for name, labels, value in re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)", text, re.M):
            pairs = dict(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', labels))
            result.samples.append(Sample(name, pairs, float(value)))
    return result
