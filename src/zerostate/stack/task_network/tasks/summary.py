"""Task summary: program, participants, state and price."""

from collections.abc import Iterable, Mapping
from typing import Final

from zerostate.evidence.receipt import OUTCOME_OK
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.semconv.model import SpanSpec
from zerostate.stack.task_network.job_spans import is_over_budget
from zerostate.stack.task_network.schemas import Peer, TaskError, TaskState, TaskSummary
from zerostate.stack.task_network.tasks.progress import progress_of
from zerostate.trace_analysis.error_groups.program_errors import message_lines
from zerostate.trace_analysis.labels.peer_names import recorded_names, with_names
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.units import NS_PER_S
from zerostate.verification.field_comparison import judgement_of
from zerostate.verification.reruns import RERUN_TEXT
from zerostate.verification.span_selection import is_finished, last_run, result_spans
from zerostate.verification.traces import Trace, TraceSpan
from zerostate.verification.verdict import TraceVerdict

IDLE_TIMEOUT_NS: Final = 900 * NS_PER_S
"""Inactivity after which a task is unfinished; exceeds the ten-minute execution limit."""


def summary_of(
    trace: Trace, verdict: TraceVerdict, now_ns: int, *, is_orphaned: bool
) -> TaskSummary:
    """Return the fields shown in the task list. `is_orphaned` is whether its job has stopped."""
    root = last_run(trace)
    start_ns = (
        first(trace, spans.TASK_RUN) or min(trace.spans, key=lambda span: span.start_ns)
    ).start_ns
    services = services_of(trace)
    receipt = verdict.receipt.receipt if verdict.receipt else None
    executor = executor_of(trace) or (receipt.executor if receipt else None)
    requester = root.resource.get(attr.PEER_ID) if root else None
    if requester is None and receipt is not None:
        requester = receipt.requester
    state = _state(trace, root, verdict, now_ns)
    if root is None and is_orphaned:
        state = "unfinished"
    is_open = root is not None and not is_finished(root)
    elapsed_ns = str(root.start_ns + root.duration_ns - start_ns) if root else None
    progress = None
    if state not in {"done", "paid"}:
        progress = progress_of(trace, executor, is_running=state == "running")
    return {
        "traceId": trace.trace_id,
        "taskId": _task_id(trace),
        "jobId": attribute(trace, [spans.TASK_RUN], attr.JOB_ID),
        "label": attribute(trace, [spans.TASK_RUN], attr.TASK_LABEL),
        "program": attribute(
            trace,
            [spans.TASK_RUN, spans.EXECUTION_MANIFEST_VALIDATE],
            attr.MANIFEST_NAME,
        ),
        "state": state,
        "progress": progress,
        "error": None
        if state in {"paid", "over_budget"}
        else _error(trace, root, services),
        "startTimeUnixNano": str(start_ns),
        "durationNano": elapsed_ns if not is_open else None,
        "elapsedNano": elapsed_ns if is_open else None,
        "requester": peer(requester, services),
        "executor": peer(executor, services),
        "price": None if receipt is None else str(receipt.price),
        "judgement": judgement_of(verdict),
        "rerun": verdict.rerun,
        "rerunText": RERUN_TEXT[verdict.rerun] + _checks_text(trace),
        "why": verdict.reasons[0] if verdict.reasons else "",
    }


def _checks_text(trace: Trace) -> str:
    if checked := attribute(trace, [spans.TASK_RUN], attr.RERUN_OF):
        return f" This task is a spot check of {checked}."
    cost = attribute(trace, [spans.TASK_RUN], attr.RERUN_COST)
    return (
        "" if cost is None else f" Checks by other executors cost {cost} in addition."
    )


def first(trace: Trace, spec: SpanSpec) -> TraceSpan | None:
    return next((span for span in trace.spans if span.name == spec.name), None)


def attribute(trace: Trace, specs: Iterable[SpanSpec], key: str) -> str | None:
    """Return the first value of attribute `key` on spans named by `specs`, as a string."""
    names = {spec.name for spec in specs}
    values = (span.attributes.get(key) for span in trace.spans if span.name in names)
    return next((str(value) for value in values if value is not None), None)


def services_of(trace: Trace) -> dict[str, str]:
    # A peer that returns spans must not name other peers.
    own = (s.attributes for s in trace.spans if attr.REPORTED_BY not in s.resource)
    return recorded_names(own) | {
        str(span.resource[attr.PEER_ID]): span.service
        for span in trace.spans
        if attr.PEER_ID in span.resource
    }


def peer(peer_id: object, services: Mapping[str, str]) -> Peer | None:
    if peer_id is None:
        return None
    return {"peerId": str(peer_id), "service": services.get(str(peer_id))}


def executor_of(trace: Trace) -> str | None:
    """Return the last executor reported by the requester, or else the execution span's peer."""
    results = result_spans(trace)
    if results:
        return str(results[-1].attributes.get(attr.PEER_ID))
    execution = first(trace, spans.EXECUTION_TASK)
    peer_id = execution and execution.resource.get(attr.PEER_ID)
    return None if peer_id is None else str(peer_id)


def _task_id(trace: Trace) -> str | None:
    specs = [spans.TASK_RUN, spans.TASK_RESULT, spans.EXECUTION_TASK]
    return attribute(trace, specs, attr.TASK_ID)


def _state(
    trace: Trace, root: TraceSpan | None, verdict: TraceVerdict, now_ns: int
) -> TaskState:
    if root is None:
        last_ns = max(span.start_ns + span.duration_ns for span in trace.spans)
        return "running" if now_ns - last_ns < IDLE_TIMEOUT_NS else "unfinished"
    if not is_finished(root):
        is_abandoned = root.attributes[STATE_ATTRIBUTE] == SpanState.ABANDONED
        return "unfinished" if is_abandoned else "running"
    if (
        verdict.payment
        and verdict.receipt
        and verdict.receipt.receipt.outcome == OUTCOME_OK
    ):
        return "paid"  # also if the first attempt to pay failed the root span
    if root.attributes.get(attr.CANCELLED) is True:
        return "cancelled"
    if root.status == "ERROR" and not _is_unpaid_output(trace, root):
        return "over_budget" if is_over_budget(root.attributes) else "failed"
    return "paid" if verdict.payment else "done"


def _is_unpaid_output(trace: Trace, root: TraceSpan) -> bool:
    """Return whether a task failed only to pay, so that its job counts it as completed."""
    results = result_spans(trace)
    has_result = bool(results) and results[-1].status != "ERROR"
    is_owed = attr.JOB_ID in root.attributes and attr.TASK_PRICE in root.attributes
    return (
        has_result
        and is_owed
        and any(
            span.name == spans.PAYMENT_FLOW.name and span.status == "ERROR"
            for span in trace.spans
        )
    )


def _error(
    trace: Trace, root: TraceSpan | None, services: Mapping[str, str]
) -> TaskError | None:
    if root is None or root.status != "ERROR":
        return None
    results = result_spans(trace)
    stderr = results[-1].attributes.get(attr.STDERR) if results else None
    code = str(root.attributes.get(attr.ERROR_TYPE, ""))
    error = TaskError(type=code, message=with_names(root.status_message, services))
    if stderr:
        error["stderr"] = "\n".join(message_lines(str(stderr)))
    return error
