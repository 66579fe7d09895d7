"""Result types of comparisons. The rules of `derived.schemas` apply."""

from typing import NotRequired, TypedDict


class Cause(TypedDict):
    name: str
    kind: str
    evidence: str


class ReasonQuery(TypedDict):
    signal: str
    text: str
    service: str
    parameters: dict[str, str]
    statistic: str
    startTimeUnixNano: str
    endTimeUnixNano: str
    url: str


class Reason(TypedDict):
    kind: str
    text: str
    evidence: str
    query: ReasonQuery


class ExampleSpan(TypedDict):
    traceId: str
    spanId: str


class ComparedCause(Cause):
    service: str
    operation: str
    example: ExampleSpan
    reasons: NotRequired[list[Reason]]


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
    rejected: NotRequired[int]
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
