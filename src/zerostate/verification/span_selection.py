"""Selection of a trace's spans by state and by ancestry."""

from collections.abc import Callable

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE
from zerostate.verification.traces import Trace, TraceSpan


def is_finished(span: TraceSpan) -> bool:
    """Return False for the placeholder of a running or abandoned span."""
    return STATE_ATTRIBUTE not in span.attributes


def is_unsuccessful(span: TraceSpan) -> bool:
    """Return whether the span failed, was cancelled or never ended, and so needs no evidence."""
    is_cancelled = span.attributes.get(attr.CANCELLED) is True
    return span.status == "ERROR" or is_cancelled or not is_finished(span)


def last_run(task: Trace) -> TraceSpan | None:
    """Return a task's latest ``task.run``; a restart or a late result adds one."""
    return next(
        (s for s in reversed(task.spans) if s.name == spans.TASK_RUN.name), None
    )


def result_spans(task: Trace) -> list[TraceSpan]:
    """Return a task's ``task.result`` spans; the last one has the outcome.

    A backup overlaps another execution, and either may win. The loser is cancelled, or
    has failed earlier.
    """

    def decided_ns(span: TraceSpan) -> int:
        has_outcome = is_finished(span) and not span.attributes.get(attr.CANCELLED)
        return span.start_ns + (span.duration_ns if has_outcome else 0)

    results = (span for span in task.spans if span.name == spans.TASK_RESULT.name)
    return sorted(results, key=decided_ns)


def without_subtrees(trace: Trace, is_root: Callable[[TraceSpan], bool]) -> Trace:
    """Return `trace` without the spans that match `is_root` and their descendants."""
    pending = [span.span_id for span in trace.spans if is_root(span)]
    if not pending:
        return trace
    children: dict[str | None, list[str]] = {}
    for span in trace.spans:
        children.setdefault(span.parent_span_id, []).append(span.span_id)
    dropped: set[str] = set()
    while pending:
        dropped.add(span_id := pending.pop())
        pending += children.pop(span_id, ())
    remaining = (span for span in trace.spans if span.span_id not in dropped)
    return Trace(trace.trace_id, tuple(remaining))
