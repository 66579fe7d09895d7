"""Alignment of the provisional end times of a trace's unfinished spans."""

from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import Final

from zerostate.stack.store import StoredSpan
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.units import NS_PER_S

MAX_LATENCY_NS: Final = NS_PER_S
"""Largest difference between the ends of running spans that is attributed to the
latency of their heartbeats. A larger one indicates clock skew, and is preserved.
"""


def align_ends(rows: Sequence[StoredSpan]) -> list[StoredSpan]:
    """Return the unfinished spans of one trace with mutually consistent end times.

    Each span is reported separately, so the order of their ends is an artefact of
    heartbeat timing, which would otherwise determine the critical path.
    """
    ends = {row.span.span_id: row.span.end_ns for row in rows}
    running = _in_state(rows, SpanState.RUNNING)
    now_ns = max((ends[span_id] for span_id in running), default=0)
    for span_id in running:
        if now_ns - ends[span_id] <= MAX_LATENCY_NS:
            ends[span_id] = now_ns

    # A child's heartbeat proves that its process was alive, with the parent still open.
    abandoned = _in_state(rows, SpanState.ABANDONED)
    for row in sorted(abandoned.values(), key=lambda row: -row.span.end_ns):
        end_ns, process = row.span.end_ns, _process_of(row)
        parent = abandoned.get(row.span.parent_span_id)
        while (
            parent is not None
            and ends[parent.span.span_id] < end_ns
            and _process_of(parent) == process
        ):
            ends[parent.span.span_id] = end_ns
            parent = abandoned.get(parent.span.parent_span_id)
    return [
        replace(row, span=replace(row.span, end_ns=ends[row.span.span_id]))
        for row in rows
    ]


def _in_state(rows: Sequence[StoredSpan], state: SpanState) -> dict[bytes, StoredSpan]:
    attribute = (STATE_ATTRIBUTE, state.value)
    return {row.span.span_id: row for row in rows if attribute in row.span.attributes}


def _process_of(row: StoredSpan) -> Hashable:
    # A peer's exported and returned spans have different resources, but one instance id.
    attributes = row.origin.resource.attributes
    return repr(dict(attributes).get("service.instance.id") or attributes)
