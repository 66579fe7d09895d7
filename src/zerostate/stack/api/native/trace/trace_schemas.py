"""Response types of a single trace, and of span searches. The rules of `schemas` apply."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Literal, NotRequired, TypedDict

from zerostate.stack.api.native.otlp_schemas import TracesData
from zerostate.stack.api.paging import Paginated
from zerostate.trace_analysis.reading.span_state import SpanState


class Spans(Paginated):
    result: Annotated[object, TracesData]
    services: NotRequired[list[str]]


class SkewedClock(TypedDict):
    host: str
    offset: int
    spanCount: int


class Title(TypedDict):
    name: str
    service: str
    status: str
    failed: bool
    purpose: NotRequired[Literal["request", "background", "health_check"]]


class TokenUsage(TypedDict):
    calls: int
    input: int
    output: int
    text: str


class OutlineSummaries(TypedDict, total=False):
    title: Title
    events: dict[str, list[tuple[int, str]]]
    duplicates: dict[str, str]
    summaries: dict[str, str]
    templates: dict[str, int]
    queueWaitsNs: dict[str, int]
    hasMessages: bool
    hasQueueSpans: bool
    isPartial: bool
    profiledSpanIds: list[str]
    unmarkedFailures: list[str]
    tokens: TokenUsage
    summariesOmitted: bool


class Outline(OutlineSummaries):
    traceId: str
    startTimeUnixNano: str
    services: list[str]
    names: list[str]
    spanIds: str
    parent: list[int | str]
    service: list[int]
    name: list[int]
    kind: list[int]
    status: list[int]
    start: list[int]
    duration: list[int]
    storedIds: dict[int, str]
    clockOffset: dict[int, int]
    clocks: list[SkewedClock]
    selfNs: dict[int, int]
    plainNames: NotRequired[dict[str, str]]
    states: NotRequired[Annotated[Mapping[int, str], dict[int, SpanState]]]
    unfinishedNs: NotRequired[dict[int, int]]
    unshared: NotRequired[list[str]]


class TraceExistence(TypedDict):
    exists: bool


class Mentions(TypedDict):
    spanIds: str


class AttributeValues(Mentions):
    values: list[object]
    value: list[int]


ChatMessage = tuple[str, Sequence[tuple[str, str]]]


class Exchange(TypedDict):
    spanId: str
    input: Sequence[ChatMessage]
    output: Sequence[ChatMessage]
    repeated: int


class Conversation(TypedDict):
    calls: list[Exchange]
    truncated: bool


DeliveryOutcome = Literal["completed", "failed", "unfinished"]
"""Not ``succeeded``: some instrumentations never record the error of a consumer."""


class DeliveryAttempt(TypedDict):
    traceId: str
    spanId: str
    afterNs: int
    durationNs: int


class DeliveryGroup(TypedDict):
    service: str
    name: str
    outcome: DeliveryOutcome
    error: str
    attempts: list[DeliveryAttempt]


class TracedMessage(TypedDict):
    traceId: str
    spanId: str
    service: str
    name: str
    queue: str
    sentTimeUnixNano: str
    waitNs: int | None
    endToEndNs: int | None
    deliveries: list[DeliveryGroup]


class TracedMessages(TypedDict):
    messages: list[TracedMessage]
    endToEndNs: int | None
    truncated: bool


class CriticalSegment(TypedDict):
    spanId: str
    startTimeUnixNano: str
    endTimeUnixNano: str
    clockOffsetNano: str


class PathSegments(TypedDict):
    traceId: str
    segments: Iterable[CriticalSegment]


class PathSummary(TypedDict):
    spanId: str
    spanCount: int
    duration: int
    pathDuration: int
    share: float
    idleRatio: float | None


class PathColumns(TypedDict):
    traceId: str
    summary: PathSummary | None
    startTimeUnixNano: str
    span: list[int]
    start: list[int]
    duration: list[int]
    spanIds: str


class CodeLine(TypedDict):
    function: str
    file: str
    line: int
    isApplication: bool
    source: str


class TimedLine(CodeLine):
    wallNanos: int
    cpuNanos: int | None


class HotLine(TimedLine):
    callee: str


class FlameFrame(TimedLine):
    depth: int
    offsetNanos: int


class SpanProfile(TypedDict):
    samples: int
    wallNanos: int
    position: list[CodeLine]
    lines: list[HotLine]
    flameGraph: list[FlameFrame]


class LeftOut(TypedDict):
    count: int
    what: str
    because: str


class Imported(TypedDict):
    format: str
    spanCount: int
    leftOut: list[LeftOut]
    traceCount: int
    traceIds: list[str]
