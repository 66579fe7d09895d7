"""JSON serialisation of tasks for ``/api/zs/tasks``."""

from collections.abc import Iterable
from dataclasses import asdict
from typing import cast, final

from zerostate.errors import TraceNotFoundError
from zerostate.semconv import spans
from zerostate.stack.store import Trace
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.task_network.job_spans import JobSpan
from zerostate.stack.task_network.schemas import (
    ChannelSettlement,
    Figure,
    ListedTask,
    Payment,
    Task,
    TasksVerdict,
)
from zerostate.stack.task_network.tasks.convert import read_trace
from zerostate.stack.task_network.tasks.price import price_parts
from zerostate.stack.task_network.tasks.summary import summary_of
from zerostate.stack.task_network.tasks.timeline import timeline_of
from zerostate.verification.field_comparison import compare_fields, judgement_of
from zerostate.verification.related_traces import (
    StoredTaskTraces,
    TaskTally,
    verify_task_traces,
)
from zerostate.verification.settlement import Settlement
from zerostate.verification.span_selection import is_finished, last_run
from zerostate.verification.task_split import retried_attempts, split_tasks
from zerostate.verification.traces import Trace as TaskTrace
from zerostate.verification.verdict import TraceVerdict


def task_summaries(
    trace: Trace, now_ns: int, limit: int
) -> tuple[list[ListedTask], int]:
    """Return the list entries of a trace's tasks, without checking settlements.

    Returns:
        Up to `limit` entries, preferring unfinished and then newer tasks, and the number
        of omitted tasks.
    """
    converted = read_trace(trace)
    tasks = split_tasks(converted)
    for task_id in retried_attempts(converted):
        tasks.pop(task_id, None)
    newest = sorted(
        tasks.values(), key=lambda task: (_has_ended(task), -task.spans[0].start_ns)
    )[:limit]
    is_orphaned = has_job_stopped(trace)
    weight = _sampling_weight(trace)
    entries: list[ListedTask] = []
    for task in newest or [converted]:
        verdict = verify_task_traces(StoredTaskTraces(task))
        summary = summary_of(task, verdict, now_ns, is_orphaned=is_orphaned)
        entry = {**summary, "sharesTrace": bool(tasks)}
        if weight != 1:
            entry["samplingWeight"] = weight
        entries.append(cast("ListedTask", entry))
    return entries, len(tasks) - len(newest)


def _sampling_weight(trace: Trace) -> float:
    """Return the weight that the requester has recorded, or else that of any span."""
    runs = [row for row in trace.spans if row.span.name == spans.TASK_RUN.name]
    states = {row.span.trace_state for row in runs or trace.spans}
    return min(map(weight_of, states), default=1)


def has_job_stopped(trace: Trace) -> bool:
    """Return whether the trace has jobs, and none of them is running."""
    runs = (row for row in trace.spans if row.span.name == spans.JOB_RUN.name)
    states = {JobSpan.of(run).state for run in runs}
    return bool(states) and "running" not in states


def _has_ended(task: TaskTrace) -> bool:
    root = last_run(task)
    return root is not None and is_finished(root)


def select_task(trace: Trace, task_id: str | None) -> TaskTrace:
    """Return the spans of one of a trace's tasks, by default the first.

    Raises:
        TraceNotFoundError: The trace has several tasks, and none has this id.
    """
    converted = read_trace(trace)
    tasks = split_tasks(converted)
    if tasks and task_id is not None and task_id not in tasks:
        raise TraceNotFoundError(f"trace contains no task {task_id[:80]!r}")
    retried = retried_attempts(converted)
    first_id = next((each for each in tasks if each not in retried), "")
    return tasks.get(task_id or first_id, converted)


def channel_of(task: TaskTrace) -> str | None:
    """Return the task's payment channel id, preferring the verified id to the claimed one."""
    verdict = verify_task_traces(StoredTaskTraces(task))
    if verdict.payment:
        return verdict.payment.channel_id
    claimed = (row.claimed for row in verdict.rows if row.name == "channel_id")
    return next((value for values in claimed for value in values), None)


def task_details(
    task: TaskTrace, settlements: Iterable[Trace], now_ns: int, *, is_orphaned: bool
) -> Task:
    """Return the summary, timeline and verification result of a task."""
    verdict = verify_task_traces(
        StoredTaskTraces(task, tuple(map(read_trace, settlements)))
    )
    proven = verdict.receipt
    return {
        **summary_of(task, verdict, now_ns, is_orphaned=is_orphaned),
        "verdict": verdict.verdict,
        "priceParts": price_parts(task, proven.receipt, proven.sha256)
        if proven
        else None,
        "reasons": verdict.reasons,
        "figures": [
            cast("Figure", asdict(figure)) for figure in compare_fields(verdict)
        ],
        **timeline_of(task),
        "receipt": _receipt(verdict),
        "payment": _payment(verdict),
        "settlement": _settlement(verdict.settlement),
    }


@final
class TasksVerifier:
    """The verdict on all tasks of a trace, which is read in pages, without settlements."""

    def __init__(self) -> None:
        self._tally = TaskTally()

    def add(self, page: Trace) -> None:
        self._tally.add_page(read_trace(page))

    def verdict(self) -> TasksVerdict:
        if self._tally.is_empty:
            raise TraceNotFoundError("trace contains no finished task")
        verdict = self._tally.verdict((), None)
        return {
            "judgement": judgement_of(verdict),
            "verdict": verdict.verdict,
            "text": f"{verdict.text} {verdict.tasks_text}",
            "reasons": verdict.reasons,
            "taskId": verdict.receipt.receipt.task_id if verdict.receipt else None,
        }


def _receipt(verdict: TraceVerdict) -> dict[str, str] | None:
    if verdict.receipt is None:
        return None
    receipt = verdict.receipt.receipt
    # Numbers are sent as strings because JavaScript loses precision above 2^53.
    return {
        **{key: str(value) for key, value in asdict(receipt).items()},
        "sha256": verdict.receipt.sha256,
    }


def _payment(verdict: TraceVerdict) -> Payment | None:
    if verdict.payment is None:
        return None
    terms, update = verdict.payment.terms, verdict.payment.update
    return {
        "channelId": verdict.payment.channel_id,
        "nonce": str(update.nonce),
        "amount": str(update.amount),
        "paidInChannel": str(update.net),
        "deposit": str(terms.deposit),
        "payer": terms.payer,
        "payee": terms.payee,
        "chainId": str(terms.chain_id),
    }


def _settlement(settlement: Settlement | None) -> ChannelSettlement | None:
    if settlement is None or not settlement.trace_ids:
        return None
    return {
        "traceIds": settlement.trace_ids,
        "transactions": settlement.tx_hashes,
        "blocks": settlement.block_numbers,
        "nonces": settlement.nonces,
    }
