"""The OTLP JSON in responses, as `zerostate.stack.otlp` encodes it."""

from typing import Literal, NotRequired, TypedDict


class AnyValue(TypedDict, total=False):
    stringValue: str
    boolValue: bool
    intValue: str
    doubleValue: float | Literal["NaN", "Infinity", "-Infinity"]
    bytesValue: str
    arrayValue: "ArrayValue"
    kvlistValue: "KeyValueList"


class KeyValue(TypedDict):
    key: str
    value: AnyValue


class ArrayValue(TypedDict):
    values: list[AnyValue]


class KeyValueList(TypedDict):
    values: list[KeyValue]


class Attributed(TypedDict):
    attributes: list[KeyValue]
    droppedAttributesCount: NotRequired[int]


class Scope(Attributed):
    name: str
    version: str


class OtlpEvent(Attributed):
    timeUnixNano: str
    name: str


class OtlpLink(Attributed):
    traceId: str
    spanId: str
    traceState: NotRequired[str]
    flags: NotRequired[int]


class OtlpStatus(TypedDict, total=False):
    message: str
    code: int


class OtlpSpan(OtlpLink):
    parentSpanId: str
    name: str
    kind: int
    startTimeUnixNano: str
    endTimeUnixNano: str
    events: list[OtlpEvent]
    links: list[OtlpLink]
    status: OtlpStatus
    droppedEventsCount: NotRequired[int]
    droppedLinksCount: NotRequired[int]


class ScopeSpans(TypedDict):
    scope: Scope
    spans: list[OtlpSpan]
    schemaUrl: NotRequired[str]


class ResourceSpans(TypedDict):
    resource: Attributed
    scopeSpans: list[ScopeSpans]
    schemaUrl: NotRequired[str]


class TracesData(TypedDict):
    resourceSpans: list[ResourceSpans]


class Log(Attributed):
    id: str
    service: str
    timeUnixNano: str
    observedTimeUnixNano: str
    severityNumber: int
    severityText: NotRequired[str]
    level: NotRequired[str]
    effectiveSeverity: int
    logger: NotRequired[str]
    fields: NotRequired[dict[str, str]]
    body: AnyValue
    message: NotRequired[str]
    bodyMessage: NotRequired[str]
    eventName: NotRequired[str]
    traceId: NotRequired[str]
    spanId: NotRequired[str]
    flags: NotRequired[int]
    resource: Attributed
    scope: Scope
