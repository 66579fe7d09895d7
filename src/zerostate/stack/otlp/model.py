"""Object model of OTLP traces.

Mirrors ``opentelemetry/proto/trace/v1/trace.proto``, so decoding and encoding are
lossless except for the experimental ``Resource.entity_refs``. Attributes are pairs in
wire order, and duplicate keys are preserved.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final, TypeAlias

TRACE_ID_BYTES: Final = 16
"""Length of a trace id (W3C Trace Context, section 3.2)."""

SPAN_ID_BYTES: Final = 8
"""Length of a span id (W3C Trace Context, section 3.2)."""

MAX_VALUE_DEPTH: Final = 32
"""Maximum nesting depth of an attribute value, which prevents stack overflows."""

MAX_RECEIVED_DEPTH: Final = 30
"""Depth at which a received value is truncated.

Protobuf's parsers accept 100 levels of messages. A map takes three, and a request up to eight.
"""

TOO_DEEP: Final = f"[truncated: nested deeper than {MAX_RECEIVED_DEPTH} levels]"
"""Replaces the arrays and maps below `MAX_RECEIVED_DEPTH`."""

ITEM_TYPES: Final = frozenset(
    (
        "Span",
        "LogRecord",
        "NumberDataPoint",
        "HistogramDataPoint",
        "ExponentialHistogramDataPoint",
        "SummaryDataPoint",
    )
)
"""The names of the messages that are accepted or rejected individually."""

AnyValue: TypeAlias = (
    "str | bool | int | float | bytes | tuple[AnyValue, ...] | ValueMap | None"
)
"""An attribute value. A tuple is OTLP's array; None is the empty value."""

KeyValue: TypeAlias = tuple[str, AnyValue]

Attributes: TypeAlias = tuple[KeyValue, ...]
"""Attributes in wire order."""


@dataclass(frozen=True, slots=True)
class ValueMap:
    entries: tuple[KeyValue, ...] = ()


class SpanKind(IntEnum):
    """OTLP's ``Span.SpanKind``. `Span.kind` may also hold values that are not listed here."""

    UNSPECIFIED = 0
    INTERNAL = 1
    SERVER = 2
    CLIENT = 3
    PRODUCER = 4
    CONSUMER = 5


def kind_name(kind: int) -> str:
    try:
        known = SpanKind(kind)
    except ValueError:
        return SpanKind.INTERNAL.name.lower()
    return (known or SpanKind.INTERNAL).name.lower()


class StatusCode(IntEnum):
    """OTLP's ``Status.StatusCode``."""

    UNSET = 0
    OK = 1
    ERROR = 2


@dataclass(frozen=True, slots=True)
class Resource:
    attributes: Attributes = ()
    dropped_attributes_count: int = 0


@dataclass(frozen=True, slots=True)
class Scope:
    name: str = ""
    version: str = ""
    attributes: Attributes = ()
    dropped_attributes_count: int = 0


@dataclass(frozen=True, slots=True)
class Event:
    time_ns: int = 0
    name: str = ""
    attributes: Attributes = ()
    dropped_attributes_count: int = 0


@dataclass(frozen=True, slots=True)
class Link:
    trace_id: bytes
    span_id: bytes
    trace_state: str = ""
    attributes: Attributes = ()
    dropped_attributes_count: int = 0
    flags: int = 0


@dataclass(frozen=True, slots=True)
class Status:
    message: str = ""
    code: int = 0


@dataclass(frozen=True, slots=True)
class Span:
    """A single operation within a trace.

    Decoders guarantee that ids have the correct length and are not all zeros, and that
    `parent_span_id` is empty for a root span. `end_ns` may precede `start_ns`, because
    client clocks are untrusted.
    """

    trace_id: bytes
    span_id: bytes
    parent_span_id: bytes = b""
    trace_state: str = ""
    flags: int = 0
    name: str = ""
    kind: int = 0
    start_ns: int = 0
    end_ns: int = 0
    attributes: Attributes = ()
    dropped_attributes_count: int = 0
    events: tuple[Event, ...] = ()
    dropped_events_count: int = 0
    links: tuple[Link, ...] = ()
    dropped_links_count: int = 0
    status: Status = Status()

    @property
    def duration_ns(self) -> int:
        """Duration in nanoseconds, or 0 if the end precedes the start."""
        return max(0, self.end_ns - self.start_ns)


@dataclass(frozen=True, slots=True)
class ScopeSpans:
    scope: Scope = Scope()
    spans: tuple[Span, ...] = ()
    schema_url: str = ""


@dataclass(frozen=True, slots=True)
class ResourceSpans:
    resource: Resource = Resource()
    scope_spans: tuple[ScopeSpans, ...] = ()
    schema_url: str = ""


@dataclass(frozen=True, slots=True)
class TraceBatch:
    """The spans of one export request, both decoded and serialized.

    `payload` is the protobuf ``ExportTraceServiceRequest`` for the write-ahead log. It
    decodes to `resource_spans` without rejections.
    """

    resource_spans: tuple[ResourceSpans, ...]
    payload: bytes
    span_count: int


@dataclass(frozen=True, slots=True)
class DecodedRequest:
    """The accepted spans of a request, with the number of rejected spans and the reason."""

    batch: TraceBatch
    rejected_spans: int = 0
    rejected_because: str = ""
    """Message for the client: the reason for the first rejection, or that the request had no spans.

    Empty on full success.
    """


def is_valid_id(value: bytes, length_bytes: int) -> bool:
    return len(value) == length_bytes and any(value)


def id_problem(trace_id: bytes, span_id: bytes, parent_span_id: bytes) -> str:
    """Return why a span's ids are invalid, or an empty string.

    An all-zero parent id is valid, because some clients use it for root spans.
    """
    if not is_valid_id(trace_id, TRACE_ID_BYTES):
        return f"trace id must be {TRACE_ID_BYTES} bytes, not all zero"
    if not is_valid_id(span_id, SPAN_ID_BYTES):
        return f"span id must be {SPAN_ID_BYTES} bytes, not all zero"
    if parent_span_id and len(parent_span_id) != SPAN_ID_BYTES:
        return f"parent span id must be empty or {SPAN_ID_BYTES} bytes"
    return ""


def service_name(resource: Resource) -> str:
    """Return the resource's ``service.name``, or OpenTelemetry's ``unknown_service``."""
    for key, value in resource.attributes:
        if key == "service.name" and isinstance(value, str) and value:
            return value
    return UNKNOWN_SERVICE


UNKNOWN_SERVICE: Final = "unknown_service"
