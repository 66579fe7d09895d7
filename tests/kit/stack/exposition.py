"""Metric families as the lines that Prometheus scrapes."""

from collections.abc import Iterable
from types import SimpleNamespace

from prometheus_client import Metric, generate_latest


def exposed_lines(families: Iterable[Metric]) -> list[str]:
    collector = SimpleNamespace(collect=lambda: families)
    return generate_latest(collector).decode().splitlines()
