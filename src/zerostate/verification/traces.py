"""A trace model and its parser for the query API's OTLP/JSON responses."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from zerostate.errors import QueryError
from zerostate.semconv import attributes as attr
from zerostate.trace_analysis.reading.partial_traces import is_partial
from zerostate.trace_analysis.reading.service_names import service_names

AttributeValue = (
    None
    | bool
    | int
    | float
    | str
    | list["AttributeValue"]
    | dict[str, "AttributeValue"]
)
"""A typed attribute value; bytes are represented as base64 strings."""

KINDS: Final = ("UNSPECIFIED", "INTERNAL", "SERVER", "CLIENT", "PRODUCER", "CONSUMER")
"""Span kinds by number (opentelemetry/proto/trace/v1/trace.proto, Span.SpanKind)."""

STATUSES: Final = ("UNSET", "OK", "ERROR")
"""Status codes by number (the same file, Status.StatusCode)."""


@dataclass(frozen=True, slots=True)
class SpanEvent:
    name: str
    time_ns: int
    attributes: Mapping[str, AttributeValue]


@dataclass(frozen=True, slots=True)
class SpanLink:
    trace_id: str
    span_id: str
    attributes: Mapping[str, AttributeValue]


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceSpan:
    span_id: str
    parent_span_id: str | None = None
    name: str
    service: str = "?"
    kind: str = "INTERNAL"
    """OpenTelemetry's upper-case name, e.g. ``SERVER``."""
    status: str = "UNSET"
    status_message: str = ""
    start_ns: int = 0
    duration_ns: int = 0
    attributes: Mapping[str, AttributeValue] = field(default_factory=dict)
    resource: Mapping[str, AttributeValue] = field(default_factory=dict)
    events: tuple[SpanEvent, ...] = ()
    links: tuple[SpanLink, ...] = ()
    scope: str = ""
    """The name of the instrumentation."""

    is_partial: bool = False
    """Whether it was kept for its outcome, although its trace was not sampled."""


@dataclass(frozen=True, slots=True)
class Trace:
    """All stored spans of one trace, sorted by start time."""

    trace_id: str
    spans: tuple[TraceSpan, ...]

    @property
    def is_partial(self) -> bool:
        """Whether it lacks the healthy work of some processes by design."""
        return any(span.is_partial for span in self.spans)

    def roots(self) -> list[TraceSpan]:
        return [span for span in self.spans if span.parent_span_id is None]

    def missing_parents(self) -> Counter[str]:
        """Return the number of children of each parent span that is missing."""
        present = {span.span_id for span in self.spans}
        return Counter(
            span.parent_span_id
            for span in self.spans
            if span.parent_span_id is not None and span.parent_span_id not in present
        )

    def unshared_parents(self) -> dict[str, str]:
        """Return the missing parents that a peer does not share, each with the peer's id."""
        present = {span.span_id for span in self.spans}
        return {
            span.parent_span_id: str(span.attributes.get(attr.PEER_ID, ""))
            for span in self.spans
            if span.attributes.get(attr.PEER_SHARES_SPANS) is False
            and span.parent_span_id is not None
            and span.parent_span_id not in present
        }

    def services(self) -> list[str]:
        """Return the distinct service names in order of appearance."""
        return list(dict.fromkeys(span.service for span in self.spans))


def parse_trace(document: object, trace_id: str) -> Trace:
    """Parse a response from ``/api/v3/traces/{id}``; an id in it overrides `trace_id`.

    Raises:
        QueryError: `document` is not ``{"result": {"resourceSpans": [...]}}`` with spans in
            OTLP's "JSON Protobuf Encoding".
    """
    try:
        resource_spans = _dict(_dict(document)["result"]).get("resourceSpans", [])
        raw_spans = list(_raw_spans(resource_spans))
        spans = [_span(*each) for each in raw_spans]
        trace_id = next(
            (
                str(raw["traceId"]).lower()
                for raw, *_ in raw_spans
                if raw.get("traceId")
            ),
            trace_id,
        )
    except (KeyError, TypeError, ValueError, IndexError) as exc:
        raise QueryError(f"the response is not a valid trace: {exc!r}") from exc
    spans.sort(key=lambda span: (span.start_ns, -span.duration_ns))
    return Trace(trace_id, _qualify_services(spans))


def _qualify_services(spans: list[TraceSpan]) -> tuple[TraceSpan, ...]:
    def identity(span: TraceSpan) -> tuple[str, str]:
        namespace = span.resource.get("service.namespace")
        return span.service, namespace if isinstance(namespace, str) else ""

    names = service_names(map(identity, spans))
    return tuple(
        span
        if (name := names[identity(span)]) == span.service
        else replace(span, service=name)
        for span in spans
    )


def _raw_spans(
    resource_spans: object,
) -> Iterable[tuple[Mapping[str, object], Mapping[str, AttributeValue], str]]:
    """Yield each span with the attributes of its resource and the name of its scope."""
    for group in map(_dict, _list(resource_spans)):
        resource = _attributes(_dict(group.get("resource", {})))
        for scope in map(_dict, _list(group.get("scopeSpans", []))):
            name = str(_dict(scope.get("scope") or {}).get("name", ""))
            for span in map(_dict, _list(scope.get("spans", []))):
                yield span, resource, name


def _span(
    raw: Mapping[str, object], resource: Mapping[str, AttributeValue], scope: str
) -> TraceSpan:
    start_ns = _int(raw.get("startTimeUnixNano", 0))
    status = _dict(raw.get("status", {}))
    parent = str(raw.get("parentSpanId", "")).lower()
    return TraceSpan(
        span_id=str(raw["spanId"]).lower(),
        parent_span_id=parent if parent.strip("0") else None,
        name=str(raw.get("name", "")),
        service=_service(resource),
        kind=_enum(raw.get("kind", 0), "SPAN_KIND_", KINDS),
        status=_enum(status.get("code", 0), "STATUS_CODE_", STATUSES),
        status_message=str(status.get("message", "")),
        start_ns=start_ns,
        duration_ns=max(0, _int(raw.get("endTimeUnixNano", 0)) - start_ns),
        attributes=_attributes(raw),
        resource=resource,
        scope=scope,
        is_partial=is_partial(str(raw.get("traceState", ""))),
        events=tuple(
            _event(event) for event in map(_dict, _list(raw.get("events", [])))
        ),
        links=tuple(_link(link) for link in map(_dict, _list(raw.get("links", [])))),
    )


def _service(resource: Mapping[str, AttributeValue]) -> str:
    """Return the service name, with the same fallback as the stack's service list."""
    name = resource.get("service.name")
    return name if isinstance(name, str) and name else "unknown_service"


def _event(raw: Mapping[str, object]) -> SpanEvent:
    time_ns = _int(raw.get("timeUnixNano", 0))
    return SpanEvent(str(raw.get("name", "")), time_ns, _attributes(raw))


def _link(raw: Mapping[str, object]) -> SpanLink:
    trace_id, span_id = str(raw["traceId"]).lower(), str(raw["spanId"]).lower()
    return SpanLink(trace_id, span_id, _attributes(raw))


def _attributes(holder: Mapping[str, object]) -> dict[str, AttributeValue]:
    pairs = map(_dict, _list(holder.get("attributes", [])))
    return {str(pair["key"]): _value(pair.get("value", {})) for pair in pairs}


def _value(raw: object) -> AttributeValue:
    value: AttributeValue = None
    match raw:
        case {"stringValue": str(text)} | {"bytesValue": str(text)}:
            value = text
        case {"boolValue": bool(flag)}:
            value = flag
        case {"intValue": number}:
            value = _int(number)
        case {"doubleValue": number}:
            value = _float(number)
        case {"arrayValue": dict(array)}:
            value = [_value(item) for item in _list(array.get("values", []))]
        case {"kvlistValue": dict(pairs)}:
            value = dict(_attributes({"attributes": pairs.get("values", [])}))
        case _:
            pass
    return value


def _float(raw: object) -> float | str:
    number = float(raw) if isinstance(raw, (int, float, str)) else math.nan
    # JSON has no NaN or infinity, so they stay strings, as in OTLP/JSON.
    return number if math.isfinite(number) else str(raw)


def _int(raw: object) -> int:
    if isinstance(raw, (int, str)):
        return int(raw)
    raise TypeError(f"expected a number, got {str(raw)[:80]!r}")


def _enum(raw: object, prefix: str, names: tuple[str, ...]) -> str:
    if isinstance(raw, int):
        return names[raw] if 0 <= raw < len(names) else names[0]
    return str(raw).removeprefix(prefix)


def _dict(raw: object) -> dict[str, object]:
    if not isinstance(raw, dict):
        raise TypeError(f"expected an object, got {str(raw)[:80]!r}")
    return raw


def _list(raw: object) -> list[object]:
    if not isinstance(raw, list):
        raise TypeError(f"expected an array, got {str(raw)[:80]!r}")
    return raw
