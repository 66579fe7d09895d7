"""Stored spans in the form in which analyses read them; see `reading.standard_form`."""

from dataclasses import replace
from typing import cast

from zerostate.stack.otlp import Attributes, Event, Span, SpanKind, Status, StatusCode
from zerostate.stack.store.model.records import StoredSpan
from zerostate.trace_analysis.reading.call_peers import Peer
from zerostate.trace_analysis.reading.error_records import (
    exception_in,
    exception_of,
    is_error_event,
)
from zerostate.trace_analysis.reading.standard_form import (
    SpanFacts,
    standard_form,
    with_event_facts,
)
from zerostate.trace_analysis.reading.tables.conventions import (
    CALLEE_ADDRESS,
    EXCEPTION,
    EXCEPTION_EVENT,
)
from zerostate.trace_analysis.reading.tables.dialects import EVENT_KEYS


def facts_of(row: StoredSpan) -> SpanFacts:
    """Return the facts of a span as it was sent."""
    span = row.span
    of_events = (pair for event in span.events for pair in event.attributes)
    return SpanFacts(
        span.name,
        span.kind,
        with_event_facts(dict(span.attributes), of_events),
        span.status.message if span.status.code == StatusCode.ERROR else None,
        row.origin.scope.name,
        is_root=not span.parent_span_id,
        duration_ns=span.duration_ns,
        is_ok=span.status.code == StatusCode.OK,
    )


def standard_span(row: StoredSpan) -> StoredSpan:
    """Return a span in standard form, which is `row` itself if nothing changes.

    If it failed without an exception, its attributes or its first event at level ERROR become one.
    """
    sent = facts_of(row)
    facts = _with_callee_address(standard_form(sent))
    span = row.span
    if facts is not sent:
        pairs = (pair for pair in facts.attributes.items() if pair[0] not in EVENT_KEYS)
        span = replace(
            span,
            name=facts.name,
            kind=facts.kind,
            attributes=cast("Attributes", tuple(pairs)),
        )
    if facts.error != sent.error:
        span = replace(span, status=Status(facts.error or "", StatusCode.ERROR))
    if facts.error is not None and (event := _implied_exception(span)):
        span = replace(span, events=(*span.events, event))
    if facts.error is not None and _repeats_exception(span):
        span = replace(span, events=span.events[:-1])
    return row if span is row.span else replace(row, span=span)


def _with_callee_address(span: SpanFacts) -> SpanFacts:
    if span.error is None or span.kind != SpanKind.CLIENT:
        return span
    peer = Peer.of(span.attributes)
    if not peer.host or peer.authority or peer.is_database:
        return span
    address = f"{peer.host}:{peer.port}" if peer.port else peer.host
    return span._replace(attributes={**span.attributes, CALLEE_ADDRESS: address})


def _repeats_exception(span: Span) -> bool:
    """Return whether the last event has the previous exception without its stack trace, as after a panic in Go."""
    if [event.name for event in span.events[-2:]] != [EXCEPTION_EVENT] * 2:
        return False
    _, message, stack_trace = EXCEPTION
    earlier, last = (dict(event.attributes) for event in span.events[-2:])
    is_same = earlier.get(message) == last.get(message)
    return is_same and stack_trace in earlier.keys() - last.keys()


def _implied_exception(span: Span) -> Event | None:
    if any(event.name == EXCEPTION_EVENT for event in span.events):
        return None
    if exception := exception_in(dict(span.attributes)):
        return Event(span.end_ns, EXCEPTION_EVENT, exception)
    if span.status.message:
        return None
    for event in span.events:
        if is_error_event(attributes := dict(event.attributes)):
            exception = exception_of(event.name, attributes)
            return Event(event.time_ns, EXCEPTION_EVENT, exception)
    return None
