"""The parts of a trace outline that are derived from span attributes."""

from typing import Final, cast

from zerostate.stack.api.native.trace.trace_schemas import OutlineSummaries, Title
from zerostate.stack.findings.trace_findings import AnalysedTrace
from zerostate.stack.otlp import Span, SpanKind, StatusCode
from zerostate.stack.store import Trace
from zerostate.stack.store.evaluation.structure import TraceTree
from zerostate.stack.store.model.standard_spans import facts_of
from zerostate.stack.store.model.summaries import trace_title
from zerostate.stack.traceql.syntax import Intrinsic
from zerostate.trace_analysis.labels.span_labels import error_text, is_queue_span
from zerostate.trace_analysis.labels.span_summary import (
    MAX_SUMMARY_CHARS,
    summary_of,
    template_of,
    token_usage,
    tokens_text,
)
from zerostate.trace_analysis.reading.standard_form import standard_form
from zerostate.trace_analysis.reading.tables.conventions import (
    AI_MESSAGES,
    MODEL,
    QUEUE_WAIT_S,
)
from zerostate.trace_analysis.reading.work import WorkOutcome
from zerostate.trace_analysis.timing.profiles import PROFILE_EVENT
from zerostate.units import NS_PER_S

MAX_SUMMARISED_SPANS: Final = 5_000
"""Summaries require decoding every span, which would delay the view of a larger trace."""

_MAX_ALWAYS_JUDGED_SPANS: Final = 500
"""Inferring outcomes doubles the cost of an outline, so a larger trace needs a sign of failure."""

MAX_MARKERS: Final = 50
"""Events per span on the timeline. More would not be distinguishable."""


def summary_fields(trace: Trace) -> OutlineSummaries:
    """Return the optional fields of an outline, without the empty ones."""
    summaries: dict[str, str] = {}
    templates: dict[str, int] = {}
    waits_ns: dict[str, int] = {}
    template_ids: dict[tuple[str, str], int] = {}
    rows, _, tree = analysed = AnalysedTrace.of(trace)
    spans = [row.span for row in rows]
    ids: dict[object, str] = {at: span.span_id.hex() for at, span in enumerate(spans)}
    all_attributes = [span.attributes for span in tree.spans]
    has_messages = has_queue_spans = False
    for row, attributes in zip(rows, all_attributes, strict=True):
        span, facts = row.span, standard_form(facts_of(row))
        if summary := summary_of(span.name, attributes):
            summaries[span.span_id.hex()] = summary
        is_client = span.kind == SpanKind.CLIENT
        template = template_of(span.name, attributes, is_client=is_client)
        if template or facts.error is not None:
            shape = template, error_text(facts)
            index = template_ids.setdefault(shape, len(template_ids))
            templates[span.span_id.hex()] = index
        wait_s = attributes.get(QUEUE_WAIT_S)
        if isinstance(wait_s, int | float) and 0 < wait_s * NS_PER_S < span.start_ns:
            waits_ns[span.span_id.hex()] = round(wait_s * NS_PER_S)
        has_queue_spans |= is_queue_span(facts)
        keys = [key for event in span.events for key, _ in event.attributes]
        # The messages of a model call may be in log records.
        has_messages |= not {*attributes, *keys}.isdisjoint((*AI_MESSAGES, *MODEL))
    usage = token_usage(
        (span.span_id, span.parent_span_id, attributes)
        for span, attributes in zip(spans, all_attributes, strict=True)
    )
    # A caller may propagate its context without exporting its own span.
    known = {span.span_id for span in spans}
    tops = [s.parent_span_id for s in spans if s.parent_span_id not in known]
    title = trace_title(trace, tops[0] if len(tops) == 1 else b"")
    fields: OutlineSummaries = {
        "events": {s.span_id.hex(): marks for s in spans if (marks := _markers(s))},
        "duplicates": {ids[key]: ids[outer] for key, outer in tree.duplicates.items()},
        "summaries": summaries,
        "templates": templates,
        "queueWaitsNs": waits_ns,
        "hasMessages": has_messages,
        "hasQueueSpans": has_queue_spans,
        "isPartial": analysed.is_partial,
        "profiledSpanIds": [span.span_id.hex() for span in spans if _has_profile(span)],
    }
    if len(spans) <= _MAX_ALWAYS_JUDGED_SPANS or any(s.is_failed for s in tree.spans):
        fields["unmarkedFailures"] = _unmarked_failures(trace)
    if title:
        fields["title"] = cast("Title", title._asdict())
    if usage:
        fields["tokens"] = {
            "calls": usage.calls,
            "input": usage.input_tokens,
            "output": usage.output_tokens,
            "text": tokens_text(usage[1:], ", "),
        }
    return cast("OutlineSummaries", {name: v for name, v in fields.items() if v})


def _unmarked_failures(trace: Trace) -> list[str]:
    """Return the ids of the spans that have failed without an error status."""
    tree = TraceTree(trace)
    return [
        row.span.span_id.hex()
        for row in tree.spans
        if row.span.status.code != StatusCode.ERROR
        and tree.inferred(Intrinsic.OUTCOME, row.span) == WorkOutcome.FAILED
    ]


def _has_profile(span: Span) -> bool:
    return any(event.name == PROFILE_EVENT for event in span.events)


def _markers(span: Span) -> list[tuple[int, str]]:
    """Return the offsets and names of a span's events, thinned evenly to `MAX_MARKERS`."""
    events = [event for event in span.events if event.name != PROFILE_EVENT]
    return [
        (event.time_ns - span.start_ns, event.name[:MAX_SUMMARY_CHARS])
        for event in events[:: -(-len(events) // MAX_MARKERS) or 1]
        if 0 <= event.time_ns - span.start_ns <= span.duration_ns
    ]
