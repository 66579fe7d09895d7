"""Trace encoding for Jaeger's v1 JSON API.

The structure and tag names follow Jaeger's ``internal/uimodel`` and its translation
from OTLP (``jaegertracing/jaeger``, v2.20.0). Times are in microseconds.
"""

import base64
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Final

import msgspec

from zerostate._base.caches import LruCache, memoise
from zerostate.stack.api.jaeger.adjusters import split_warnings, truncation_warning
from zerostate.stack.api.paged_responses import convert_pages
from zerostate.stack.otlp import (
    AnyValue,
    Attributes,
    Event,
    Link,
    Resource,
    Scope,
    Span,
    SpanKind,
    StatusCode,
)
from zerostate.stack.otlp.json_codec.json_encode import json_double
from zerostate.stack.store import SpanOrigin, StoredSpan, Trace
from zerostate.stack.traceql.tags import value_text
from zerostate.units import NS_PER_US

MAX_SAFE_INTEGER: Final = 2**53 - 1
"""Largest integer that JavaScript represents exactly; larger ones are sent as strings."""

_KIND_TAGS: Final = {
    int(kind): kind.name.lower() for kind in SpanKind if kind != SpanKind.UNSPECIFIED
}
_STATUS_TAGS: Final = {int(StatusCode.OK): "OK", int(StatusCode.ERROR): "ERROR"}
_TRACE_FLAGS: Final = 0xFF

_REF_TYPE_KEY: Final = "opentracing.ref_type"
"""Link attribute that OpenTracing's shims set to ``child_of`` or ``follows_from``."""

_CACHE_BYTES: Final = 4 * 10**6

JsonDict = dict[str, object]


class _Tag(msgspec.Struct, gc=False):
    key: str
    type: str
    value: object


class _Reference(
    msgspec.Struct,
    gc=False,
    rename={"kind": "refType", "trace_id": "traceID", "span_id": "spanID"},
):
    kind: str
    trace_id: str
    span_id: str


_encoded_processes: Final = LruCache[tuple[int, str], tuple[Resource, bytes]](
    _CACHE_BYTES
)
"""By the id of a resource, which its entry keeps alive. Stores reuse them between queries."""

_ENTRY_BYTES_RATIO: Final = 8
"""Estimated memory of such an entry per byte of JSON; measuring it would cost more than a miss."""


def trace_to_jaeger(trace: Trace) -> JsonDict:
    """Encode a trace as plain dictionaries and lists."""
    encoded = msgspec.json.encode(encodable_trace(trace, lazy=False))
    return msgspec.json.decode(encoded, type=JsonDict)


def encodable_trace(trace: Trace, *, lazy: bool) -> JsonDict:
    """Encode a trace for `lazy_response`. With `lazy`, its spans are an iterator."""
    processes: dict[bytes, str] = {}
    spans = _spans(trace, processes)
    return {
        "traceID": trace.trace_id.hex(),
        "spans": spans if lazy else list(spans),
        "processes": _processes(processes),
        "warnings": [truncation_warning(trace)] if trace.omitted_spans else None,
    }


def pages_to_jaeger(trace_id: bytes, pages: AsyncIterator[Trace]) -> JsonDict:
    """Encode the pages of a trace for `paged_response`."""
    processes: dict[bytes, str] = {}
    encoded: JsonDict = {}

    def spans(page: Trace) -> Iterator[JsonDict]:
        result = _spans(page, processes)
        if len(processes) > len(encoded):
            encoded.update(_processes(processes))
        return result

    return {
        "traceID": trace_id.hex(),
        "spans": convert_pages(pages, spans),
        "processes": encoded,
        "warnings": None,
    }


def _spans(trace: Trace, processes: dict[bytes, str]) -> Iterator[JsonDict]:
    """Add the trace's processes to `processes`, and return an iterator of its spans."""
    origins = {id(stored.origin): stored.origin for stored in trace.spans}
    process_ids = {key: _process_id(origins[key], processes) for key in origins}
    return (_span(stored, process_ids[id(stored.origin)]) for stored in trace.spans)


def _processes(processes: dict[bytes, str]) -> JsonDict:
    return {key: msgspec.Raw(encoded) for encoded, key in processes.items()}


def _process_id(origin: SpanOrigin, processes: dict[bytes, str]) -> str:
    resource, service = origin.resource, origin.service_name
    if (entry := _encoded_processes.get(key := (id(resource), service))) is None:
        tags = _tags(pair for pair in resource.attributes if pair[0] != "service.name")
        entry = resource, msgspec.json.encode({"serviceName": service, "tags": tags})
        _encoded_processes.put(key, entry, len(entry[1]) * _ENTRY_BYTES_RATIO)
    return processes.setdefault(entry[1], f"p{len(processes) + 1}")


def _span(stored: StoredSpan, process_id: str) -> JsonDict:
    span = stored.span
    attributes, warnings = split_warnings(span.attributes)
    fields: JsonDict = {
        "traceID": span.trace_id.hex(),
        "spanID": span.span_id.hex(),
        "operationName": span.name,
        "references": _references(span),
        "startTime": span.start_ns // NS_PER_US,
        "duration": span.duration_ns // NS_PER_US,
        "tags": _span_tags(attributes, span, stored.origin.scope),
        "logs": list(map(_log, span.events)),
        "processID": process_id,
        "warnings": warnings or None,
    }
    if flags := span.flags & _TRACE_FLAGS:
        fields["flags"] = flags
    return fields


def _references(span: Span) -> list[_Reference]:
    """Return the parent reference first, where clients expect it, then the links.

    References have no attributes, so a duplicate link or a link to the parent only sets
    the type.
    """
    parent = (span.trace_id, span.parent_span_id)
    if not span.links:
        return [_reference("CHILD_OF", *parent)] if span.parent_span_id else []
    types = {parent: "CHILD_OF"} if span.parent_span_id else {}
    # Jaeger uses the first same-trace link of a parentless span as its parent.
    within = [link for link in span.links if link.trace_id == span.trace_id]
    first = [] if span.parent_span_id else within[:1]
    for link in (*first, *span.links):
        types[link.trace_id, link.span_id] = _link_type(link)
    return [_reference(kind, *end) for end, kind in types.items()]


def _link_type(link: Link) -> str:
    is_child = (_REF_TYPE_KEY, "child_of") in link.attributes
    return "CHILD_OF" if is_child else "FOLLOWS_FROM"


def _reference(kind: str, trace_id: bytes, span_id: bytes) -> _Reference:
    return _Reference(kind, trace_id.hex(), span_id.hex())


def _span_tags(attributes: Attributes, span: Span, scope: Scope) -> list[_Tag]:
    common = _common_tags(scope.name, scope.version, span.kind, span.status.code)
    tags = [*_tags(attributes), *common]
    if span.status.message:
        tags.append(_tag("otel.status_description", span.status.message))
    if span.trace_state:
        tags.append(_tag("w3c.tracestate", span.trace_state))
    return tags


@memoise(_CACHE_BYTES)
def _common_tags(name: str, version: str, kind: int, status: int) -> list[_Tag]:
    """Return the tags for a scope's name and version, a span kind and a status code."""
    tags: dict[str, AnyValue] = {
        "otel.scope.name": name,
        "otel.scope.version": version,
        "span.kind": _KIND_TAGS.get(kind),
        "otel.status_code": _STATUS_TAGS.get(status),
        "error": status == StatusCode.ERROR,
    }
    return _tags(pair for pair in tags.items() if pair[1])


def _log(event: Event) -> JsonDict:
    has_name = "event" in dict(event.attributes)
    name = [("event", event.name)] if event.name and not has_name else []
    return {
        "timestamp": event.time_ns // NS_PER_US,
        "fields": _tags([*name, *event.attributes]),
    }


def _tags(attributes: Iterable[tuple[str, AnyValue]]) -> list[_Tag]:
    return [
        _Tag(key, "string", value)
        if type(value) is str
        else _Tag(key, "int64", value)
        if type(value) is int and 0 <= value <= MAX_SAFE_INTEGER
        else _tag(key, value)
        for key, value in attributes
    ]


def _tag(key: str, value: AnyValue) -> _Tag:
    # bool is a subclass of int, so it must be matched first.
    match value:
        case bool():
            return _Tag(key, "bool", value)
        case int():
            safe = abs(value) <= MAX_SAFE_INTEGER
            return _Tag(key, "int64", value if safe else str(value))
        case float():
            return _Tag(key, "float64", json_double(value))
        case bytes():
            text = base64.b64encode(value).decode()
            return _Tag(key, "binary", text)
        case None:
            return _Tag(key, "string", "")
        case _:
            return _Tag(key, "string", value_text(value))
