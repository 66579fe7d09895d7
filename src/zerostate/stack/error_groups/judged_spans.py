"""The spans of a trace with an error status on exactly those that have failed."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from zerostate.stack.otlp import SpanKind, Status, StatusCode
from zerostate.stack.store import StoredSpan
from zerostate.stack.store.model.span_records import columns_of
from zerostate.stack.store.model.standard_spans import facts_of, standard_span
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.requests import (
    ABANDONED,
    MIN_ABANDONED_NS,
    Outcome,
    Work,
)
from zerostate.trace_analysis.reading.standard_form import Ending, ending_of
from zerostate.trace_analysis.reading.tables.dialects import REPEATED

_ABANDONMENT = Status(code=StatusCode.ERROR, message=ABANDONED)


def judged_spans(sent: Sequence[StoredSpan]) -> list[StoredSpan]:
    """Return spans in standard form, with the outcomes that only their trace reveals. Blocks.

    The errors of a withdrawn request are removed. If no span has failed, abandoned operations do.
    An attempt of a job that was repeated says so.
    A span that needs no change is returned itself.
    """
    rows = list(map(standard_span, sent))
    failed = [row for row in rows if row.span.status.code == StatusCode.ERROR]
    if any(ending_of(facts_of(row)) is Ending.CALLER_LEFT for row in failed):
        spans = columns_of(sent)
        is_excused = RequestColumns(spans).is_excused & spans.rows["failed"]
        ids = spans.span_ids(np.flatnonzero(is_excused))
        return _with_status(rows, set(ids.tolist()), Status())
    if any(row.span.kind == SpanKind.CONSUMER for row in failed):
        return _with_retries(rows, columns_of(sent))
    if failed or all(row.span.duration_ns < MIN_ABANDONED_NS for row in rows):
        return rows
    spans = columns_of(sent)
    requests = RequestColumns(spans)
    deciding = requests.deciding[requests.outcome == Outcome.FAILED]
    ids = spans.span_ids(deciding[requests.is_abandoned[deciding]])
    return _with_status(rows, set(ids.tolist()), _ABANDONMENT)


def _with_retries(rows: list[StoredSpan], spans: Spans) -> list[StoredSpan]:
    """Mark the attempts that were repeated, unless a job has failed in the end."""
    requests = RequestColumns(spans, across_traces=False)
    is_retry = requests.work == Work.RETRY
    is_final = requests.messages.is_worker & ~is_retry
    if (requests.outcome[is_final] == Outcome.FAILED).any():
        return rows
    is_unmarked = is_retry & ~spans.column("is_retried", bool)
    ids = set(spans.span_ids(np.flatnonzero(is_unmarked)).tolist())
    return [
        replace(
            row, span=replace(row.span, attributes=(*row.span.attributes, REPEATED))
        )
        if int.from_bytes(row.span.span_id) in ids
        else row
        for row in rows
    ]


def _with_status(
    rows: Sequence[StoredSpan], ids: set[int], status: Status
) -> list[StoredSpan]:
    """Replace the status of some spans. Their exceptions no longer explain it, and are omitted."""
    return [
        replace(row, span=replace(row.span, status=status, events=()))
        if int.from_bytes(row.span.span_id) in ids
        else row
        for row in rows
    ]
