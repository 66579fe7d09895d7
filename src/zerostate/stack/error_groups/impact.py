"""The request that an error belongs to, and what the error did to it."""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from zerostate.semconv.spans import PAYMENT_FLOW
from zerostate.stack.error_groups.schemas import Impact
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store import StoredSpan
from zerostate.stack.store.model.outlines import SpanOutline
from zerostate.trace_analysis.reading.requests import (
    AnalysedSpan,
    Outcome,
    TraceRequests,
    Work,
)
from zerostate.trace_analysis.reading.roles import operation_name
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.clock_skew import MIN_SKEW_NS

HANDLED_NOTE: Final = " (root span succeeded)"


class Consequence(NamedTuple):
    """The fields of a `TraceError` that depend on its request, and the note of its headline."""

    impact: Impact
    endpoint: tuple[str, str]
    note: str = ""


def requests_of(
    spans: Sequence[SpanOutline],
    timings: Sequence[TimedSpan],
    rows: Sequence[StoredSpan],
) -> TraceRequests:
    """Divide a trace into requests. Only the spans among `rows` have attributes."""
    stored = {(row.span.span_id, row.span.kind): row for row in rows}

    def analysed(span: SpanOutline, timed: TimedSpan) -> AnalysedSpan:
        row = stored.get((span.stored_id, span.kind))
        return AnalysedSpan(
            timed,
            span.service,
            span.name,
            dict(row.span.attributes) if row else {},
            is_server=span.kind == SpanKind.SERVER,
            is_failed=span.status == StatusCode.ERROR,
            scope=row.origin.scope.name if row else "",
        )

    return TraceRequests(list(map(analysed, spans, timings)))


def consequence_of(
    origin: int, spans: Sequence[SpanOutline], requests: TraceRequests
) -> Consequence:
    path = [origin]
    while (parent := requests.parents[path[-1]]) is not None:
        path.append(parent)
    by_entry = requests.by_entry
    entries = [
        at
        for at in reversed(path)
        if at in by_entry and by_entry[at].work is not Work.BACKGROUND
    ]
    top = spans[path[-1]]
    is_call = bool(entries) and top.kind == SpanKind.CLIENT
    is_declined = is_call and by_entry[path[-1]].outcome is Outcome.REJECTED
    if is_declined or (is_call and len(spans) == 1):
        return Consequence("job", _endpoint(top))
    if not entries:
        # The jobs of a worker lack their parent while the span of its process is open.
        is_job = top.status == StatusCode.ERROR and top.kind != SpanKind.CLIENT
        return Consequence("job" if is_job else "background", _endpoint(top))
    attempt, first = entries[-1], by_entry[entries[0]]
    if by_entry[attempt].work is Work.RETRY and (
        first.work is Work.RETRY or first.outcome is not Outcome.FAILED
    ):
        return Consequence("retried", _endpoint(spans[attempt]))
    served = [at for at in entries if spans[at].kind == SpanKind.SERVER]
    named = [at for at in served if by_entry[at].naming != at]
    # A proxy names its span after the method alone.
    routed = [at for at in served if "/" in spans[at].name]
    endpoint = _endpoint(spans[by_entry[(named or routed or entries)[0]].naming])
    outcome = first.outcome
    # The span of a browser or a script succeeds with any response of status 200.
    if (
        served
        and by_entry[served[0]].deciding != served[0]
        and outcome is Outcome.SUCCEEDED
    ):
        outcome = by_entry[served[0]].outcome
    if outcome is Outcome.FAILED:
        return Consequence("request", endpoint)
    has_succeeded = not top.parent_id and top.status != StatusCode.ERROR
    note = HANDLED_NOTE if has_succeeded else ""
    for span, above in pairwise(spans[at] for at in path):
        if _is_detached(span, above):
            if span.status == StatusCode.ERROR:
                return Consequence("job", _endpoint(span))
            endpoint = _endpoint(span)
            break
    return Consequence("handled", endpoint, note)


def _endpoint(span: SpanOutline) -> tuple[str, str]:
    return span.service, operation_name(span.name)


def _is_detached(span: SpanOutline, parent: SpanOutline) -> bool:
    """Return whether a span is work that its parent left behind."""
    if span.name == PAYMENT_FLOW.name:
        return False  # a retry of the task's own payment, which the node repeats
    if span.kind == SpanKind.CONSUMER:
        return True
    if span.service != parent.service:
        return parent.kind == SpanKind.PRODUCER
    # Only the clocks of one service are comparable.
    return span.start_ns > parent.start_ns + parent.duration_ns + MIN_SKEW_NS
