"""Result types of error origins and groups. The rules of `derived.schemas` apply."""

from typing import Literal, NotRequired, TypedDict

from zerostate.stack.derived.schemas import Precision
from zerostate.trace_analysis.error_groups.stack_parts import PartKind

Impact = Literal["request", "job", "logged", "retried", "handled", "background"]

TriageStatus = Literal["open", "resolved", "ignored", "regressed"]


class ErrorOrigin(TypedDict):
    spanId: str
    service: str
    headline: str
    operation: str
    message: str


class Diagnosis(TypedDict):
    traceId: str
    origin: ErrorOrigin | None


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
    isInLogBody: NotRequired[bool]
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
    lagging: NotRequired[bool]
    preview: bool


class StackPart(TypedDict):
    kind: PartKind
    text: str
    path: str


class StackParts(TypedDict):
    parts: list[StackPart]
