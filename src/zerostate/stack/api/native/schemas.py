"""Response types shared by the handlers, the CLI and the OpenAPI description.

The CLI imports this module, so it may only use the standard library. A key that the
latest release lacks must be `NotRequired`, or the CLI would reject its responses.

``Annotated[A, B]`` is JSON of the type `B` that Python code, including the CLI's validation,
treats as `A`.
"""

from collections.abc import Mapping
from typing import Annotated, Literal, NotRequired, TypedDict

from zerostate.stack.api.native.otlp_schemas import Log
from zerostate.stack.api.paging import Paginated
from zerostate.stack.selection.schemas import TraceQueries

AlertState = Literal["inactive", "pending", "firing", "resolved"]
EdgeKind = Literal["request", "messaging", "database", "external", "publish", "consume"]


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
    rejected: NotRequired[int]
    hasUnmarkedErrors: NotRequired[bool]
    estimated: NotRequired[bool]


class Figures(RedMetrics):
    traces: NotRequired[TraceQueries]


class VersionRow(Figures):
    version: str


class Point(RedMetrics):
    start: int
    forwarded: NotRequired[RedMetrics]


class SlowestSpan(TypedDict):
    traceID: str
    spanID: str
    duration: float


class OperationRow(Figures):
    service: str
    operation: str
    kind: str
    foldedName: NotRequired[str]
    healthCheck: NotRequired[bool]
    slowest: SlowestSpan
    points: NotRequired[list[Point]]


class ServiceRow(Figures):
    service: str
    spans: NotRequired[Figures]
    rootOperations: NotRequired[list[str]]
    background: NotRequired[Figures]
    healthChecks: NotRequired[Figures]
    sessions: NotRequired[Figures]
    retries: NotRequired[Figures]
    forwarded: NotRequired[RedMetrics]
    condition: NotRequired[str]
    points: NotRequired[list[Point]]


class Edge(Figures):
    client: str
    server: str
    connection: EdgeKind
    atServer: Quantiles
    peers: list[str]
    condition: NotRequired[str]


class TimeRange(TypedDict):
    start: int
    end: int
    dataStart: int
    incomplete: NotRequired[bool]


class Operations(TimeRange):
    operations: list[OperationRow]


class Services(TimeRange):
    services: list[ServiceRow]
    environments: NotRequired[list[str]]


class ServiceGraph(Services):
    calls: list[Edge]


class DurationPoint(Point):
    counts: list[int]


class DurationHistory(TimeRange, Figures):
    environments: NotRequired[list[str]]
    receivesCalls: bool
    rootOperations: NotRequired[list[str]]
    background: NotRequired[Figures]
    healthChecks: NotRequired[Figures]
    sessions: NotRequired[Figures]
    retries: NotRequired[Figures]
    condition: NotRequired[str]
    failedCondition: NotRequired[str]
    versions: NotRequired[list[VersionRow]]
    slowest: SlowestSpan | None
    bounds: list[float]
    points: list[DurationPoint]


class RequestConditions(TypedDict):
    served: str
    marked: str
    rejected: str
    innerFailures: str
    idInName: str
    maxNameChars: int


class SelfTime(TypedDict):
    sampledSpans: int
    mean: float | None


class Link(TypedDict):
    traceId: str
    spanId: str
    direction: Literal["in", "out"]
    ownSpanIds: NotRequired[list[str]]
    rootServiceName: str
    rootOperationName: str
    title: NotRequired[str]
    spanNames: list[str]


class Links(TypedDict):
    links: list[Link]


class Logs(Paginated):
    logs: list[Annotated[dict[str, object], Log]]
    position: NotRequired[str]


class SurroundingLogs(TypedDict):
    before: list[Annotated[dict[str, object], Log]]
    log: Annotated[dict[str, object], Log]
    after: list[Annotated[dict[str, object], Log]]
    partial: NotRequired[bool]


class LogVolume(TypedDict):
    startTimeUnixNano: str
    stepNanos: int
    counts: dict[str, list[int]]


class LogServices(TypedDict):
    services: list[str]


class Labelled(TypedDict):
    labels: dict[str, str]
    annotations: dict[str, str]


class RuleDefinition(Labelled):
    id: str
    group: str
    alert: str
    expr: str
    comparison: str
    threshold: float
    traceql: str
    logFilters: NotRequired[dict[str, str] | None]
    rangeSeconds: float
    forSeconds: float
    keepFiringForSeconds: NotRequired[float]
    spans: NotRequired[Literal["finished", "running", "abandoned", "ended"]]


class AlertInstance(Labelled):
    state: AlertState
    since: str
    value: float | None
    traceql: str
    silenced: NotRequired[bool]
    firedAt: NotRequired[str | None]


class RuleStatus(RuleDefinition):
    state: AlertState
    since: str | None
    value: float | None
    lastEvaluation: str | None
    lastError: str | None
    alerts: list[AlertInstance]


class WebhookStatus(TypedDict):
    waiting: int
    problem: str | None


class DestinationStatus(WebhookStatus):
    name: str
    environment: str


class SentNotification(TypedDict):
    event: str
    destination: str
    timeUnixNano: str
    state: str
    deliveredUnixNano: str | None
    problem: str | None


class SentNotifications(TypedDict):
    notifications: list[SentNotification]


class NotificationStatus(TypedDict):
    destination: str
    destinations: NotRequired[list[DestinationStatus]]
    topics: list[str]
    problem: str | None


class Silence(TypedDict):
    id: str
    labels: dict[str, str]
    comment: str
    startsAt: str
    endsAt: str
    state: NotRequired[Literal["active", "pending"]]
    hint: NotRequired[str]


class SilenceList(TypedDict):
    silences: list[Silence]
    pending: NotRequired[list[Silence]]


class AlertStatus(TypedDict):
    file: str | None
    problem: str | None
    webhook: WebhookStatus | None
    rules: list[RuleStatus]
    notifications: NotRequired[NotificationStatus]
    warnings: NotRequired[list[str]]


class Firing(Labelled):
    startsAt: str
    endsAt: str | None
    value: float


class Backtest(TypedDict):
    error: str | None
    fired: list[Firing]
    widenedIntervalSeconds: NotRequired[float]


class RuleHistory(Backtest):
    points: list[tuple[int, float | None]]


class CheckedRule(RuleDefinition, Backtest):
    pass


class TrialDelivery(TypedDict):
    destination: str
    recipient: str | None
    problem: str | None


class TrialDeliveries(TypedDict):
    deliveries: list[TrialDelivery]
    warnings: list[str]


class CheckedRules(TypedDict):
    rules: list[CheckedRule]


class Backlog(TypedDict):
    queuedSpans: int
    droppedSpans: dict[str, int]


class PipelineCounts(Backlog):
    receivedSpans: int
    passedSpans: int
    sampledOutSpans: dict[str, int]


class ExporterCounts(Backlog):
    sentSpans: int


class LedgerTotals(Backlog):
    receivedSpans: int
    storedSpans: int
    sampledOutSpans: dict[str, int]
    refusedRequests: dict[str, int]
    repeatedRequests: int
    unstoredItems: dict[str, int]
    storedLogs: int
    balanced: bool


class MetricCounts(TypedDict):
    storedPoints: int
    rejectedPoints: dict[str, int]
    activeSeries: int


class LedgerCounts(LedgerTotals):
    pipelines: dict[str, PipelineCounts]
    exporters: dict[str, ExporterCounts]
    store: dict[str, int]
    metrics: NotRequired[MetricCounts]


class DroppedSpan(TypedDict):
    traceId: str
    spanId: str
    name: str
    service: str
    component: str
    reason: str
    timeNs: int


class DroppedSpans(TypedDict):
    spans: list[DroppedSpan]


class Port(TypedDict):
    purpose: str
    number: int
    exposed: bool
    encrypted: bool
    protection: Literal["none", "token", "certificate", "bearertokenauth", "basicauth"]


class DiskUsage(TypedDict):
    usedBytes: int
    freeBytes: int
    totalBytes: int


class Settings(TypedDict):
    dataDirectory: str | None
    store: str | None
    keepSeconds: float
    keepIncidentsSeconds: float
    maxBytes: int | None
    maxMetricBytes: int | None
    maxLogBytes: int | None
    maxSpans: int | None
    host: str
    corsOrigins: list[str]
    alerts: str | None
    pipelines: str | None


class About(TypedDict):
    version: str
    startedNs: int
    problem: str | None
    otlpHttp: str
    otlpGrpc: str
    sendingNeedsToken: bool
    ports: list[Port]
    disk: DiskUsage | None
    settings: Annotated[Mapping[str, object], Settings]


class RunningSpan(TypedDict):
    traceId: str
    spanId: str
    parentSpanId: str
    service: str
    name: str
    startTimeUnixNano: str
    elapsedSeconds: float
    lastReportUnixNano: str
    hasHeartbeats: bool
    summary: NotRequired[str]
    location: NotRequired[str]


class RunningList(TypedDict):
    spans: list[RunningSpan]
    running: int
    abandoned: int
    dropped: int


class DeletionPreview(TypedDict):
    count: int
    keys: list[str]
    truncated: bool
    sample: list[dict[str, object]]
    unsearched: list[str]
    remaining: NotRequired[list[str]]


class DeletionStatus(TypedDict):
    id: str
    complete: bool
    deletedLogs: NotRequired[int]
    problem: str
    unsearched: list[str]


class UiAddress(TypedDict):
    url: str


class ExampleTrace(TypedDict):
    stored: bool
