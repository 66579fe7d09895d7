"""The outcome of the spans that are still open when their process ends."""

from collections.abc import Sequence

from opentelemetry.trace import SpanKind, StatusCode, get_current_span

from zerostate.telemetry.recorder.aborts import is_unanswered, is_waiting
from zerostate.telemetry.recorder.bits import WORK
from zerostate.telemetry.recorder.span import RecordedSpan


def end_unfinished(
    spans: Sequence[RecordedSpan], failure: str, script_id: int | None = None
) -> None:
    """End `spans`, given in start order. All but the process's idle waits have failed.

    Args:
        script_id: The span of a script, whose calls are work and not a wait for work.
    """
    busy = {script_id}
    idle: set[int | None] = set()
    for span in spans:
        starts_wait = span.parent_id not in busy and _is_wait(span)
        is_inside_wait = span.parent_id in idle and not span.bits & WORK
        (idle if starts_wait or is_inside_wait else busy).add(span.span_id)
    for span in reversed(spans):
        if span.span_id in busy:
            span.set_status(StatusCode.ERROR, failure)
        elif span.status.is_unset:
            # Without a status, a call is read as one that got no response.
            span.set_status(StatusCode.OK)
        span.end_early()


def abort_work(spans: Sequence[RecordedSpan]) -> None:
    """Fail the requests and jobs among `spans`, which the exiting process will never finish."""
    own_trace_id = get_current_span().get_span_context().trace_id
    selected: dict[int, RecordedSpan] = {}
    for span in spans:
        # The exiting thread has done its work, even if a library has left the span open.
        is_done = span.trace_id == own_trace_id and not is_unanswered(
            span.kind, span.raw_attributes
        )
        if (span.bits & WORK and not is_done) or span.parent_id in selected:
            selected[span.span_id] = span
    end_unfinished(list(selected.values()), "the process exited")


def _is_wait(span: RecordedSpan) -> bool:
    if span.kind in {SpanKind.SERVER, SpanKind.CONSUMER}:
        return not span.bits & WORK or is_waiting(span.raw_attributes)
    return span.kind is SpanKind.CLIENT
