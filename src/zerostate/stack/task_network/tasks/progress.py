"""The phase of a running task, or the phase in which a task stopped."""

from zerostate.semconv import attributes as attr
from zerostate.semconv.task_phases import EXECUTOR_PHASES, PHASES, phase_span
from zerostate.stack.task_network.schemas import TaskProgress
from zerostate.trace_analysis.error_groups.program_errors import message_lines
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.verification.span_selection import result_spans
from zerostate.verification.traces import Trace, TraceSpan


def progress_of(
    trace: Trace, executor: str | None, *, is_running: bool
) -> TaskProgress | None:
    """Describe the innermost open span of the requester or of the last `executor`."""
    results = result_spans(trace)
    # A lost executor's spans stay open while the requester looks for another.
    has_moved_on = is_running and bool(results) and not any(map(_is_open, results))
    by_name = {
        span.name: span
        for span in trace.spans
        if _is_open(span)
        and (
            span.name not in EXECUTOR_PHASES
            or (
                not has_moved_on and executor in (None, span.resource.get(attr.PEER_ID))
            )
        )
    }
    name = phase_span(by_name)
    if name is None:
        return None
    span = by_name[name]
    stderr = span.attributes.get(attr.STDERR)
    is_abandoned = span.attributes[STATE_ATTRIBUTE] == SpanState.ABANDONED
    return {
        "phase": PHASES[name],
        "reason": str(span.attributes.get(attr.QUEUE_MESSAGE, "")) or None,
        "spanId": span.span_id,
        "isStopped": is_abandoned or not is_running,
        "elapsedNano": str(span.duration_ns),
        "stderr": "\n".join(message_lines(stderr)) if isinstance(stderr, str) else None,
    }


def _is_open(span: TraceSpan) -> bool:
    state = span.attributes.get(STATE_ATTRIBUTE)
    return state in (SpanState.RUNNING, SpanState.ABANDONED)
