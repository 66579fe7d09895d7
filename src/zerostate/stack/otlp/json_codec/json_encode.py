"""OTLP/JSON encoder, compatible with Jaeger's v3 API.

Ids are hex, keys are lowerCamelCase, 64-bit integers are strings and enums are numbers.
Ids, name, kind, times, attributes and status are always present, because clients access
them unconditionally. Counters and flags are omitted when zero.
"""

import base64
import math
from collections.abc import Callable, Iterable

from zerostate.stack.otlp.log_model import LogRecord
from zerostate.stack.otlp.model import (
    AnyValue,
    Attributes,
    Event,
    Link,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    Status,
    ValueMap,
)

JsonDict = dict[str, object]
"""A JSON object that ``json.dumps(..., allow_nan=False)`` can serialize."""


_Collect = Callable[[Iterable[JsonDict]], object]


def resource_spans_to_json(
    resource_spans: Iterable[ResourceSpans], *, lazy: bool = False
) -> JsonDict:
    """Return ``{"resourceSpans": [...]}``, which round-trips through `decode_json`.

    With `lazy`, the arrays of resources, scopes and spans are iterators.
    """
    collect: _Collect = iter if lazy else list
    groups = (_resource_spans(group, collect) for group in resource_spans)
    return {"resourceSpans": collect(groups)}


def _resource_spans(model: ResourceSpans, collect: _Collect) -> JsonDict:
    scopes = (_scope_spans(group, collect) for group in model.scope_spans)
    return {
        "resource": _resource(model.resource),
        "scopeSpans": collect(scopes),
        **_if_set(schemaUrl=model.schema_url),
    }


def _resource(model: Resource) -> JsonDict:
    return {
        "attributes": attributes_to_json(model.attributes),
        **_if_set(droppedAttributesCount=model.dropped_attributes_count),
    }


def _scope_spans(model: ScopeSpans, collect: _Collect) -> JsonDict:
    return {
        "scope": _scope(model.scope),
        "spans": collect(map(_span, model.spans)),
        **_if_set(schemaUrl=model.schema_url),
    }


def _scope(model: Scope) -> JsonDict:
    return {
        "name": model.name,
        "version": model.version,
        "attributes": attributes_to_json(model.attributes),
        **_if_set(droppedAttributesCount=model.dropped_attributes_count),
    }


def _span(model: Span) -> JsonDict:
    return {
        "traceId": model.trace_id.hex(),
        "spanId": model.span_id.hex(),
        "parentSpanId": model.parent_span_id.hex(),
        "name": model.name,
        "kind": model.kind,
        "startTimeUnixNano": str(model.start_ns),
        "endTimeUnixNano": str(model.end_ns),
        "attributes": attributes_to_json(model.attributes),
        "events": [_event(event) for event in model.events],
        "links": [_link(link) for link in model.links],
        "status": _status(model.status),
        **_if_set(
            traceState=model.trace_state,
            flags=model.flags,
            droppedAttributesCount=model.dropped_attributes_count,
            droppedEventsCount=model.dropped_events_count,
            droppedLinksCount=model.dropped_links_count,
        ),
    }


def log_record_to_json(model: LogRecord) -> JsonDict:
    return {
        "timeUnixNano": str(model.time_ns),
        "observedTimeUnixNano": str(model.observed_ns),
        "severityNumber": model.severity,
        "body": _value(model.body),
        "attributes": attributes_to_json(model.attributes),
        **_if_set(
            severityText=model.severity_text,
            traceId=model.trace_id.hex(),
            spanId=model.span_id.hex(),
            eventName=model.event_name,
            droppedAttributesCount=model.dropped_attributes_count,
            flags=model.flags,
        ),
    }


def _status(model: Status) -> JsonDict:
    return _if_set(message=model.message, code=model.code)


def _event(model: Event) -> JsonDict:
    return {
        "timeUnixNano": str(model.time_ns),
        "name": model.name,
        "attributes": attributes_to_json(model.attributes),
        **_if_set(droppedAttributesCount=model.dropped_attributes_count),
    }


def _link(model: Link) -> JsonDict:
    return {
        "traceId": model.trace_id.hex(),
        "spanId": model.span_id.hex(),
        "attributes": attributes_to_json(model.attributes),
        **_if_set(
            traceState=model.trace_state,
            droppedAttributesCount=model.dropped_attributes_count,
            flags=model.flags,
        ),
    }


def attributes_to_json(attributes: Attributes) -> list[JsonDict]:
    return [
        {"key": key, "value": {"stringValue": v} if type(v) is str else _value(v)}
        for key, v in attributes
    ]


def _value(value: AnyValue) -> JsonDict:  # noqa: PLR0911 - one return per type
    # bool must come first because it is a subclass of int.
    match value:
        case bool():
            return {"boolValue": value}
        case str():
            return {"stringValue": value}
        case int():
            return {"intValue": str(value)}
        case float():
            return {"doubleValue": json_double(value)}
        case bytes():
            return {"bytesValue": base64.b64encode(value).decode()}
        case tuple():
            return {"arrayValue": {"values": [_value(item) for item in value]}}
        case ValueMap(entries):
            return {"kvlistValue": {"values": attributes_to_json(entries)}}
        case None:
            return {}


def json_double(value: float) -> float | str:
    """Return `value`, or its proto3 JSON string if it is not finite."""
    if math.isfinite(value):
        return value
    if math.isnan(value):
        return "NaN"
    return "Infinity" if value > 0 else "-Infinity"


def _if_set(**fields: str | int) -> JsonDict:
    return {key: value for key, value in fields.items() if value}
