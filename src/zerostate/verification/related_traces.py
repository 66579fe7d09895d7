"""Verification of a task's trace together with its linked settlement traces."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final, final

from zerostate.errors import QueryError
from zerostate.evidence.channel import ChannelStateEvidence
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.verification.attempts import last_attempt, without_bystanders
from zerostate.verification.claims import read_claims
from zerostate.verification.evidence import extract_evidence
from zerostate.verification.reruns import Rerun, split_reruns
from zerostate.verification.settlement import Settlement, settlement_of
from zerostate.verification.span_selection import is_finished, is_unsuccessful, last_run
from zerostate.verification.task_split import split_tasks
from zerostate.verification.traces import Trace
from zerostate.verification.verdict import TraceVerdict, judge

NOT_CHARGED: Final = "not charged"

_BY_SEVERITY: Final = (
    "forged",
    "conflicting",
    "differs",
    "unpaid",
    "no evidence",
    "verified",
    NOT_CHARGED,
)

ChainLookup = Callable[[ChannelStateEvidence, Settlement], Settlement]


@dataclass(frozen=True, slots=True)
class StoredTaskTraces:
    """A task's stored trace and the traces that settle its payment channel."""

    trace: Trace
    settlements: tuple[Trace, ...] = ()


def verify_task_traces(
    traces: StoredTaskTraces,
    chain_lookup: ChainLookup | None = None,
) -> TraceVerdict:
    """Verify a task's trace against the evidence that it carries.

    Of a trace with several tasks, the result is that of a task with the most severe
    verdict: the first that was paid, or else the first.

    Args:
        traces: The traces. Verification results recorded in spans are treated as claims.
        chain_lookup: Callback that adds the channel's on-chain state to the settlement.

    Raises:
        QueryError: The trace exceeds the evidence limit.
    """
    if not (tasks := split_tasks(traces.trace)):
        return _verify(traces, chain_lookup)
    tally = TaskTally()
    for task in tasks.values():
        tally.add(task)
    return tally.verdict(traces.settlements, chain_lookup)


@final
class TaskTally:
    """The verdicts of a trace's tasks, which are added one at a time.

    A task that was cancelled or failed before its requester had a receipt claims no
    work and no payment. It is `NOT_CHARGED`, which is less severe than any verdict.
    """

    def __init__(self) -> None:
        self._verdicts: Final = Counter[str]()
        self._reruns: Final = Counter[Rerun]()
        self._worst: tuple[tuple[int, ...], Trace] | None = None
        self._paid = 0

    @property
    def is_empty(self) -> bool:
        return self._worst is None

    def add_page(self, page: Trace) -> None:
        """Add the finished spans of some whole tasks."""
        page = replace(page, spans=tuple(filter(is_finished, page.spans)))
        for task in split_tasks(page).values() or [page]:
            if task.spans:
                self.add(task)

    def add(self, task: Trace) -> None:
        result = _verify(StoredTaskTraces(task), None)
        verdict: str = result.verdict
        if verdict in {"no evidence", "unpaid"} and _is_not_charged(task, result):
            verdict = NOT_CHARGED
        self._verdicts[verdict] += 1
        if result.rerun != "none":
            self._reruns[result.rerun] += 1
        if result.payment:
            self._paid += result.payment.update.amount
        # A free task, such as a failed one, cannot stand for a job that was paid.
        is_free = result.payment is None
        order = _BY_SEVERITY.index(verdict), is_free, task.spans[0].start_ns
        if self._worst is None or order < self._worst[0]:
            self._worst = order, task

    def verdict(
        self, settlements: tuple[Trace, ...], chain_lookup: ChainLookup | None
    ) -> TraceVerdict:
        """Return the verdict of a task with the most severe one, with the totals.

        Raises:
            QueryError: No task was added.
        """
        if self._worst is None:
            raise QueryError("the trace contains no tasks")
        return replace(
            _verify(StoredTaskTraces(self._worst[1], settlements), chain_lookup),
            task_verdicts=tuple(self._verdicts.items()),
            task_reruns=tuple(self._reruns.items()),
            tasks_paid=self._paid,
        )


def _is_not_charged(task: Trace, result: TraceVerdict) -> bool:
    run = last_run(task)
    is_claimed = any(
        (span.name == spans.TASK_RUN.name and attr.TASK_PRICE in span.attributes)
        or span.name == spans.PAYMENT_FLOW.name
        for span in task.spans
    )
    has_failed = run is not None and is_finished(run) and is_unsuccessful(run)
    return has_failed and not is_claimed and not result.evidence.states


def _verify(
    traces: StoredTaskTraces,
    chain_lookup: ChainLookup | None,
) -> TraceVerdict:
    trace, rerun = split_reruns(traces.trace)
    trace = without_bystanders(trace)
    trace, evidence = last_attempt(trace, extract_evidence(trace))
    claims = read_claims(trace)
    preliminary = judge(trace.trace_id, claims, evidence)
    payment = preliminary.payment
    claimed = next(iter(claims.of("channel_id")), None)
    channel_id = payment.channel_id if payment else claimed
    settlement = settlement_of(channel_id, traces.settlements)
    if chain_lookup is not None and payment is not None:
        settlement = chain_lookup(payment, settlement)
    return judge(trace.trace_id, claims, evidence, settlement, rerun)
