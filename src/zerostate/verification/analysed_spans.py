"""Conversion of the spans of a parsed trace to the inputs of `zerostate.trace_analysis`."""

from zerostate.trace_analysis.clock_skew import TimedSpan, host_of
from zerostate.trace_analysis.requests.model import AnalysedSpan
from zerostate.trace_analysis.requests.senders.standard_form import (
    SpanFacts,
    with_event_facts,
)
from zerostate.trace_analysis.span_kind import Kind
from zerostate.verification.traces import TraceSpan


def analysed_span(span: TraceSpan) -> AnalysedSpan:
    of_events = (pair for event in span.events for pair in event.attributes.items())
    sent = SpanFacts(
        span.name,
        Kind.__members__.get(span.kind, Kind.INTERNAL),
        with_event_facts(span.attributes, of_events),
        span.status_message if span.status == "ERROR" else None,
        span.scope,
    )
    return AnalysedSpan.of(timed_span(span), span.service, sent)


def timed_span(span: TraceSpan) -> TimedSpan:
    clock = host_of(span.resource) or repr(span.resource)
    return TimedSpan(
        span.span_id,
        span.parent_span_id,
        span.start_ns,
        span.start_ns + span.duration_ns,
        clock,
        span.kind == "CONSUMER",
        span.kind == "CLIENT" and span.status != "ERROR",
        span.kind == "CLIENT",
        span.name,
    )
