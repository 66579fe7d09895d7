"""The outcome of the spans that are still open when their process ends."""

from collections.abc import Sequence

from opentelemetry.trace import SpanKind, StatusCode

from zerostate.telemetry.recorder.aborts import is_waiting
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


def work_in_progress(spans: Sequence[RecordedSpan]) -> list[RecordedSpan]:
    """Return the requests and jobs among `spans`, with their descendants, in that order."""
    selected: dict[int, RecordedSpan] = {}
    for span in spans:
        if span.bits & WORK or span.parent_id in selected:
            selected[span.span_id] = span
    return list(selected.values())


def _is_wait(span: RecordedSpan) -> bool:
    if span.kind in {SpanKind.SERVER, SpanKind.CONSUMER}:
        return not span.bits & WORK or is_waiting(span.raw_attributes)
    return span.kind is SpanKind.CLIENT
