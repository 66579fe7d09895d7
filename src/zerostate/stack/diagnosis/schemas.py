"""Result types of the diagnoses, shared by the API, the CLI and the OpenAPI description.

The CLI imports this module, so it may only use the standard library. A new key must be
`NotRequired`, or the CLI would reject the responses of older stacks.
"""

from typing import Literal, NotRequired, TypedDict

from zerostate.stack.diagnosis.incident_schemas import ComparedCause

Precision = Literal["exact", "estimated", "lower_bound"]
Impact = Literal["request", "job", "logged", "handled", "background"]
TriageStatus = Literal["open", "resolved", "ignored", "regressed"]


class SpanCount(TypedDict):
    spans: int


class ComparedSpans(SpanCount):
    sampledSpans: NotRequired[int]


class Baseline(ComparedSpans):
    sameScope: NotRequired[bool]
    sameOperations: NotRequired[bool]


class Share(SpanCount):
    share: float


class ValueShares(TypedDict):
    value: object
    selection: Share
    baseline: Share


class AttributeDifference(TypedDict):
    attribute: str
    score: float
    restatesSelection: bool
    values: list[ValueShares]


class CallMetrics(TypedDict):
    calls: int
    callsPerSecond: NotRequired[float]
    errors: int
    errorRatio: float
    p95: float


class OperationChange(TypedDict):
    service: str
    operation: str
    kind: str
    selection: CallMetrics | None
    baseline: CallMetrics | None


class OperationChanges(TypedDict, total=False):
    operations: list[OperationChange]
    estimated: bool
    summary: str


class Comparison(OperationChanges):
    selection: ComparedSpans
    baseline: Baseline
    attributes: list[AttributeDifference]
    causes: NotRequired[list[ComparedCause]]


class ErrorOrigin(TypedDict):
    spanId: str
    service: str
    headline: str
    operation: str
    message: str


class Diagnosis(TypedDict):
    traceId: str
    origin: ErrorOrigin | None


class Finding(TypedDict):
    kind: str
    title: str
    service: str
    operation: str
    subject: str
    evidence: str
    criticalPathNano: str
    traceId: str
    spanIds: list[str]


class TraceFindings(TypedDict):
    traceId: str
    findings: list[Finding]
    analysed: bool
    jobSummary: NotRequired[str]
    jobTasks: NotRequired[int]


class RankedFinding(Finding):
    affected: int
    analysed: int
    count: NotRequired[int]
    precision: NotRequired[Precision]
    totalNano: str
    timesUnixNano: NotRequired[list[str]]
    incidentId: NotRequired[str]


class RankedFindings(TypedDict):
    findings: list[RankedFinding]
    analysedTraces: int
    preview: bool


class LogChange(TypedDict):
    service: str
    example: str
    words: list[str]
    warning: bool
    before: float
    during: float
    score: float


class MetricChange(TypedDict):
    service: str
    name: str
    kind: str
    unit: str
    statistic: str
    attributes: dict[str, str]
    before: float
    during: float
    score: float
    values: list[float | None]


class ConcurrentChanges(TypedDict):
    services: list[str]
    logs: list[LogChange]
    metrics: list[MetricChange]
    complete: bool


class ErrorSample(TypedDict):
    traceId: str
    spanId: str
    startTimeUnixNano: str


class AffectedEndpoint(TypedDict):
    service: str
    name: str
    count: int


class ErrorGroupState(TypedDict):
    id: str
    status: str


class EnvironmentHistory(TypedDict):
    environment: str
    firstSeenUnixNano: str
    firstVersion: str
    lastSeenUnixNano: str
    lastVersion: str


class ErrorGroupHistory(TypedDict):
    environments: list[EnvironmentHistory]
    complete: bool


class AffectedUsers(TypedDict):
    count: int
    precision: Precision


class ErrorGroup(TypedDict):
    id: str
    title: str
    service: str
    reportedBy: str
    operation: str
    message: str
    frames: list[str]
    impact: Impact
    count: int
    precision: Precision
    trend: list[float]
    firstSeenUnixNano: str
    lastSeenUnixNano: str
    firstVersion: str
    traceql: str
    samples: list[ErrorSample]
    exceptionType: NotRequired[str]
    endpoints: NotRequired[list[AffectedEndpoint]]
    users: NotRequired[AffectedUsers]
    formerIds: NotRequired[list[str]]
    status: NotRequired[TriageStatus]
    statusSinceUnixNano: NotRequired[str]
    stackTrace: NotRequired[str]
    history: NotRequired[ErrorGroupHistory]
    firstInRangeUnixNano: NotRequired[str]
    lastInRangeUnixNano: NotRequired[str]


class ErrorGroups(TypedDict):
    groups: list[ErrorGroup]
    statusCounts: NotRequired[dict[str, int]]
    startTimeUnixNano: str
    stepNano: str
    analysedTraces: int
    complete: bool
    preview: bool
