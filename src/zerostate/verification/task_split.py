"""Division of a trace with several tasks, such as a job's, into one trace per task."""

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.verification.traces import Trace, TraceSpan


def split_tasks(trace: Trace) -> dict[str, Trace]:
    """Return the spans of each task by task id, in order of start.

    A span belongs to the task of its outermost ancestor with a ``task.id``, since one
    message may pay for several tasks. Spans outside any task are dropped. The result is
    empty if the trace has at most one task.
    """
    task_ids = {
        _task_of(span)
        for span in trace.spans
        if span.name in {spans.TASK_RUN.name, spans.TASK_RESULT.name}
    }
    if len(task_ids) < 2 or not any(map(_is_nested, trace.spans)):  # noqa: PLR2004  # several
        return {}
    children: dict[str | None, list[TraceSpan]] = {}
    present = {span.span_id for span in trace.spans}
    for span in trace.spans:
        parent = span.parent_span_id if span.parent_span_id in present else None
        children.setdefault(parent, []).append(span)
    owners: dict[str, str | None] = {}
    pending = [(span, _task_of(span)) for span in children.pop(None, ())]
    while pending:
        span, owner = pending.pop()
        owners[span.span_id] = owner
        pending += (
            (child, owner or _task_of(child))
            for child in children.pop(span.span_id, ())
        )
    groups: dict[str, list[TraceSpan]] = {}
    for span in trace.spans:
        if owner := owners.get(span.span_id):
            groups.setdefault(owner, []).append(span)
    return {key: Trace(trace.trace_id, tuple(group)) for key, group in groups.items()}


def retried_attempts(trace: Trace) -> set[str]:
    """Return the ids of the attempts that a later one of the same ``task.call`` replaces."""
    calls: dict[str | None, str | None] = {
        span.span_id: span.parent_span_id
        for span in trace.spans
        if span.name == spans.TASK_CALL.name
    }
    attempts: dict[str | None, list[str]] = {}
    for span in sorted(trace.spans, key=lambda span: span.start_ns):
        call_id, task_id = span.parent_span_id, _task_of(span)
        if span.name == spans.TASK_RUN.name and call_id in calls and task_id:
            # After a restart of the node, a call continues below its earlier span.
            for _ in calls:  # bounded, because untrusted spans may form a cycle
                if calls[call_id] not in calls:
                    break
                call_id = calls[call_id]
            attempts.setdefault(call_id, []).append(task_id)
    return {each for ids in attempts.values() for each in ids if each != ids[-1]}


def _is_nested(span: TraceSpan) -> bool:
    """Return whether `span` may have sibling tasks; the root ``task.run`` has none."""
    return span.name == spans.TASK_RUN.name and span.parent_span_id is not None


def _task_of(span: TraceSpan) -> str | None:
    task_id = span.attributes.get(attr.TASK_ID)
    return task_id if isinstance(task_id, str) else None
