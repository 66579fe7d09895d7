"""Response types shared by the handlers, the CLI and the OpenAPI description.

The CLI imports this module, so it may only use the standard library. A new key must be
`NotRequired`, or the CLI would reject the responses of older stacks.
"""

from typing import NotRequired, TypedDict


class Quantiles(TypedDict):
    p50: float
    p95: float
    p99: float


class RedMetrics(Quantiles):
    calls: int
    errors: int
    callsPerSecond: float
    errorRatio: float
    total: float
    estimated: NotRequired[bool]


class Point(RedMetrics):
    start: int


class SlowestSpan(TypedDict):
    traceID: str
    spanID: str
    duration: float


class OperationRow(RedMetrics):
    service: str
    operation: str
    kind: str
    slowest: SlowestSpan
    points: NotRequired[list[Point]]


class ServiceRow(RedMetrics):
    service: str
    spans: NotRequired[RedMetrics]
    points: NotRequired[list[Point]]


class Edge(RedMetrics):
    client: str
    server: str
    connection: str
    atServer: Quantiles
    peers: list[str]


class TimeRange(TypedDict):
    start: int
    end: int
    dataStart: int


class Operations(TimeRange):
    operations: list[OperationRow]


class Services(TimeRange):
    services: list[ServiceRow]
    environments: NotRequired[list[str]]


class ServiceGraph(Services):
    calls: list[Edge]


class Link(TypedDict):
    traceId: str
    spanId: str
    direction: str
    ownSpanIds: NotRequired[list[str]]
    rootServiceName: str
    rootOperationName: str
    spanNames: list[str]


class Links(TypedDict):
    links: list[Link]
