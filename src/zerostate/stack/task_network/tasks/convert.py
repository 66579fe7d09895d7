"""Conversion of stored traces to the model of `zerostate.verification`."""

import base64
import math

from zerostate.stack.otlp import AnyValue, Attributes, SpanKind, StatusCode
from zerostate.stack.otlp.model import ValueMap
from zerostate.stack.store import StoredSpan, separate_shared_ids
from zerostate.stack.store import Trace as StoredTrace
from zerostate.verification.traces import (
    AttributeValue,
    SpanEvent,
    SpanLink,
    Trace,
    TraceSpan,
)


def read_trace(trace: StoredTrace) -> Trace:
    """Convert a stored trace, making shared span ids unique."""
    return Trace(
        trace.trace_id.hex(), tuple(map(read_span, separate_shared_ids(trace.spans)))
    )


def read_span(stored: StoredSpan) -> TraceSpan:
    span = stored.span
    return TraceSpan(
        span_id=span.span_id.hex(),
        parent_span_id=span.parent_span_id.hex() or None,
        name=span.name,
        service=stored.origin.service_name,
        kind=_name(SpanKind, span.kind),
        status=_name(StatusCode, span.status.code),
        status_message=span.status.message,
        start_ns=span.start_ns,
        duration_ns=span.duration_ns,
        attributes=_attributes(span.attributes),
        resource=_attributes(stored.origin.resource.attributes),
        events=tuple(
            SpanEvent(event.name, event.time_ns, _attributes(event.attributes))
            for event in span.events
        ),
        links=tuple(
            SpanLink(
                link.trace_id.hex(), link.span_id.hex(), _attributes(link.attributes)
            )
            for link in span.links
        ),
    )


def _name(names: type[SpanKind] | type[StatusCode], number: int) -> str:
    try:
        return names(number).name
    except ValueError:
        return names(0).name


def _attributes(attributes: Attributes) -> dict[str, AttributeValue]:
    return {key: _value(value) for key, value in attributes}


def _value(value: AnyValue) -> AttributeValue:
    match value:
        case bytes():
            return base64.b64encode(value).decode()
        case float() if not math.isfinite(value):
            return str(value)
        case tuple():
            return [_value(item) for item in value]
        case ValueMap(entries=entries):
            return {key: _value(item) for key, item in entries}
        case _:
            return value
