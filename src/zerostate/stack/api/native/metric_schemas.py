"""Response types of OTLP metrics. The rules of `schemas` apply."""

from collections.abc import Sequence
from typing import NotRequired, TypedDict


class Metric(TypedDict):
    service: str
    name: str
    kind: str
    unit: str
    description: str
    dataPoints: int
    lastTimeUnixNano: str


class RuntimeChart(TypedDict):
    title: str
    name: str
    statistic: str
    groupBy: list[str]


class MetricList(TypedDict):
    metrics: list[Metric]
    services: list[str]
    environments: Sequence[str]
    runtime: list[RuntimeChart]
    truncated: bool


class Exemplar(TypedDict):
    timeUnixNano: str
    value: float
    traceId: str
    spanId: str


class MetricGroup(TypedDict):
    labels: dict[str, str | None]
    seriesCount: int
    values: dict[str, list[float | None]]
    lowerBounds: dict[str, list[int]]
    exemplars: list[Exemplar]


class MetricChart(TypedDict):
    startTimeUnixNano: str
    stepNanos: int
    groups: list[MetricGroup]
    warnings: list[str]
    kind: NotRequired[str]
    unit: NotRequired[str]
    statistic: NotRequired[str]
    attributes: NotRequired[Sequence[str]]
    omittedGroups: NotRequired[int]
    omittedValues: NotRequired[list[str]]
