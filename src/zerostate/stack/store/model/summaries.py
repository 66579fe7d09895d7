"""Trace summaries computed from spans in memory."""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.model.records import (
    ServiceSpans,
    StoredSpan,
    Trace,
    TraceSummary,
)
from zerostate.stack.store.model.shared_ids import separate_shared_ids
from zerostate.stack.store.model.standard_spans import facts_of
from zerostate.trace_analysis.labels.trace_title import Title, title_of
from zerostate.trace_analysis.reading.partial_traces import is_partial
from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.standard_form import SpanFacts
from zerostate.trace_analysis.reading.timed_spans import TimedSpan


class TitleSpan(NamedTuple):
    """The fields of a stored span from which titles are made."""

    span_id: bytes
    parent_id: bytes | None
    start_ns: int
    duration_ns: int
    kind: int
    status: int
    service: str
    operation: str | None
    scope: str | None

    def analysed(
        self, attributes: Mapping[str, object], message: str = ""
    ) -> AnalysedSpan:
        timed = TimedSpan(
            self.span_id,
            self.parent_id,
            self.start_ns,
            self.start_ns + self.duration_ns,
            self.service,
            is_consumer=self.kind == SpanKind.CONSUMER,
            is_client=self.kind == SpanKind.CLIENT,
        )
        error = message if self.status == StatusCode.ERROR else None
        sent = SpanFacts(
            self.operation or "",
            self.kind,
            attributes,
            error,
            self.scope or "",
            is_ok=self.status == StatusCode.OK,
        )
        return AnalysedSpan.of(timed, self.service, sent)


def root_of(trace: Trace) -> StoredSpan | None:
    """Return the earliest span without a parent, or None if the root span is missing."""
    return next((row for row in trace.spans if not row.span.parent_span_id), None)


def trace_title(trace: Trace, remote_parent_id: bytes = b"") -> Title | None:
    """Return the title of a trace that was loaded with its attributes.

    An entry span whose parent is `remote_parent_id` counts as the root.
    """
    spans = []
    for row in trace.spans:
        span = row.span
        is_served = span.kind in (SpanKind.SERVER, SpanKind.CONSUMER)
        is_root = is_served and span.parent_span_id == remote_parent_id
        fields = TitleSpan(
            span.span_id,
            None if is_root else span.parent_span_id,
            span.start_ns,
            span.duration_ns,
            span.kind,
            span.status.code,
            row.origin.service_name,
            span.name,
            row.origin.scope.name,
        )
        spans.append(fields.analysed(facts_of(row).attributes, span.status.message))
    return title_of(spans)


def summary_of(trace: Trace) -> TraceSummary:
    """Return `trace.summary` if it is set, or compute the summary from the spans."""
    if trace.summary is not None:
        return trace.summary
    rows = separate_shared_ids(trace.spans)
    spans = [row.span for row in rows]
    span_ids = {span.span_id for span in spans}
    counts = Counter(row.origin.service_name for row in rows)
    errors = Counter(
        row.origin.service_name
        for row in rows
        if row.span.status.code == StatusCode.ERROR
    )
    root = root_of(Trace(trace.trace_id, rows))
    return TraceSummary(
        start_ns=min(span.start_ns for span in spans),
        # Not `end_ns`, which precedes the start if the clock was set back.
        end_ns=max(span.start_ns + span.duration_ns for span in spans),
        services=tuple(
            ServiceSpans(service, count, errors[service])
            for service, count in sorted(counts.items())
        ),
        orphan_count=sum(
            span.parent_span_id not in span_ids for span in spans if span.parent_span_id
        ),
        root=(root.origin.service_name, root.span.name) if root else None,
        root_duration_ns=root.span.duration_ns if root else 0,
        is_partial=any(map(is_partial, {span.trace_state for span in spans})),
    )
