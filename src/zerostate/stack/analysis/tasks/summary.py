"""A task in one line: what it was, who ran it, how it ended, what it cost. Pure."""

from collections.abc import Iterable, Mapping
from typing import Final, Literal

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.semconv.model import SpanSpec
from zerostate.units import NS_PER_S
from zerostate.verification.figures import judgement_of
from zerostate.verification.traces import Trace, TraceSpan
from zerostate.verification.verdict import TraceVerdict

State = Literal["running", "unfinished", "failed", "cancelled", "done", "paid"]
"""How far a task is:

* running: the requester's span has yet to end, and there were spans lately;
* unfinished: there were none for a while: the requester is gone, or its span is lost;
* failed, cancelled: as the requester's span says;
* done: it ended well and costs nothing, or no proven payment is in the trace;
* paid: it ended well, and a state that both parties signed pays for it.
"""

QUIET_NS: Final = 900 * NS_PER_S
"""How long a running task may go without a span that ends: longer than a module may run
(ten minutes)."""


def summary_of(trace: Trace, found: TraceVerdict, now_ns: int) -> dict[str, object]:
    """Return what a list of tasks shows."""
    root = first(trace, spans.TASK_RUN)
    start_ns = root.start_ns if root else min(one.start_ns for one in trace.spans)
    services = services_of(trace)
    receipt = found.receipt.receipt if found.receipt else None
    executor = executor_of(trace) or (receipt.executor if receipt else None)
    requester = root.resource.get(attr.PEER_ID) if root else None
    if requester is None and receipt is not None:
        requester = receipt.requester
    return {
        "traceId": trace.trace_id,
        "taskId": _task_id(trace),
        "program": attribute(
            trace, [spans.EXECUTION_MANIFEST_VALIDATE], attr.MANIFEST_NAME
        ),
        "state": _state(trace, root, found, now_ns),
        "error": _error(root),
        "startTimeUnixNano": str(start_ns),
        "durationNano": str(root.duration_ns) if root else None,
        "requester": peer(requester, services),
        "executor": peer(executor, services),
        "price": None if receipt is None else str(receipt.price),
        "judgement": judgement_of(found),
        "why": found.reasons[0] if found.reasons else "",
    }


def first(trace: Trace, spec: SpanSpec) -> TraceSpan | None:
    """Return the first span of a kind, if there is one."""
    return next((one for one in trace.spans if one.name == spec.name), None)


def attribute(trace: Trace, specs: Iterable[SpanSpec], key: str) -> str | None:
    """Return the first value of an attribute on spans of some kinds, as text."""
    names = {spec.name for spec in specs}
    found = (one.attributes.get(key) for one in trace.spans if one.name in names)
    return next((str(value) for value in found if value is not None), None)


def services_of(trace: Trace) -> dict[str, str]:
    """Return the names under which peers sent their spans, by peer id."""
    return {
        str(one.resource[attr.PEER_ID]): one.service
        for one in trace.spans
        if attr.PEER_ID in one.resource
    }


def peer(peer_id: object, services: Mapping[str, str]) -> dict[str, str | None] | None:
    """Return a peer as answers name it; None if nothing is known of it."""
    if peer_id is None:
        return None
    return {"peerId": str(peer_id), "service": services.get(str(peer_id))}


def executor_of(trace: Trace) -> str | None:
    """Return who ran the task last, as the requester says, else whoever ran it."""
    asked = [one for one in trace.spans if one.name == spans.TASK_RESULT.name]
    if asked:
        return str(asked[-1].attributes.get(attr.PEER_ID))
    ran = first(trace, spans.EXECUTION_TASK)
    found = ran and ran.resource.get(attr.PEER_ID)
    return None if found is None else str(found)


def _task_id(trace: Trace) -> str | None:
    named = [spans.TASK_RUN, spans.TASK_RESULT, spans.EXECUTION_TASK]
    return attribute(trace, named, attr.TASK_ID)


def _state(
    trace: Trace, root: TraceSpan | None, found: TraceVerdict, now_ns: int
) -> State:
    if root is None:
        last_ns = max(one.start_ns + one.duration_ns for one in trace.spans)
        return "running" if now_ns - last_ns < QUIET_NS else "unfinished"
    if root.attributes.get(attr.CANCELLED) is True:
        return "cancelled"
    if root.status == "ERROR":
        return "failed"
    return "paid" if found.payment else "done"


def _error(root: TraceSpan | None) -> dict[str, str] | None:
    if root is None or root.status != "ERROR":
        return None
    return {
        "type": str(root.attributes.get(attr.ERROR_TYPE, "")),
        "message": root.status_message,
    }
