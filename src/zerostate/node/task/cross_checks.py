"""Spot checks by other executors, for a requester that cannot run the task itself.

A check is an ordinary task with the same module, input and limits, and has its own id,
trace and payment. Two results that differ prove nothing about either executor, so a third
decides. Every result is held until then, and only those in the majority are paid.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple, final

import trio

from zerostate.errors import DeadlineError
from zerostate.evidence.receipt import Receipt
from zerostate.execution.manifest import PriceTerms
from zerostate.execution.rerun import (
    depends_on_executor,
    overcharge,
    receipt_differences,
)
from zerostate.execution.tracing import record_rerun
from zerostate.ids import new_task_id
from zerostate.node.task.check_records import Ballot, load_checks, record_check
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.executor_selection import Task
from zerostate.node.task.report import TaskReport
from zerostate.node.tracing import RerunSpan

MAX_VOTES: Final = 3
"""Number of results after which a task without a majority is disputed."""

MAX_CHECKS: Final = 4
"""Maximum number of checks per result, including those that time out or disconnect."""

MAX_CHECKED_TASKS: Final = 16
"""Maximum number of sampled tasks in progress.

Held results use up an executor's credit (32 tasks by default) and the requester's
assignments (64). If either ran out, no check could start to release them.
"""

RunCheck = Callable[[Task, TaskReport, Ballot, RerunSpan], Awaitable[None]]
"""Runs a task again under the id of the report, on an executor that the ballot allows."""


class Finding(NamedTuple):
    verdict: str
    """A `zerostate.execution.rerun.Verdict`, or ``disputed`` if there is no majority."""

    reasons: tuple[str, ...] = ()

    may_be_honest: bool = False
    """Whether the executor's engine or host may explain a contradiction."""


def tally(
    receipt: Receipt, terms: PriceTerms, others: Sequence[Receipt]
) -> Finding | None:
    """Compare a result with those of other executors; return None if there is no majority.

    If only the billed fuel differs, either executor may have misstated it. A price is
    therefore too high only if it exceeds that for the fuel of both others.
    """
    agreeing = [other for other in others if not receipt_differences(receipt, other)]
    is_equal = any(other.fuel_used == receipt.fuel_used for other in agreeing)
    if is_equal or (agreeing and not terms.per_gigafuel):
        return Finding("confirmed")
    match others:
        case [first, second] if agreeing:
            excess = [overcharge(receipt, other, terms) for other in agreeing]
            if not all(excess):
                return Finding("confirmed")
            if receipt.outcome == DeadlineError.code:  # they may still be compiling
                return Finding("undecided", (excess[0],))
            if len(agreeing) == len(others):
                return Finding("contradicted", (excess[0],), may_be_honest=True)
        case [first, second] if not receipt_differences(first, second):
            return _contradiction(receipt, first)
    return None


def without_majority(
    receipt: Receipt, terms: PriceTerms, others: Sequence[Receipt], problem: str
) -> Finding:
    """Judge a result that `tally` leaves open. `problem` is why there is no further vote."""
    if not others:
        return Finding("undecided", (f"no second result: {problem}",))
    third = "all three differ" if len(others) > 1 else problem
    missing = f"no deciding result: {third}"
    for other in others:
        if not receipt_differences(receipt, other):
            excess = overcharge(receipt, other, terms)
            return (
                Finding("undecided", (excess, missing))
                if excess
                else Finding("confirmed")
            )
    # A slow host or a small stack is no reason to stop a job.
    is_open = all(depends_on_executor(receipt, other) for other in others)
    reasons = (*receipt_differences(receipt, others[0]), missing)
    return Finding("undecided" if is_open else "disputed", reasons)


def _contradiction(receipt: Receipt, other: Receipt) -> Finding:
    reasons = receipt_differences(receipt, other)
    if other.outcome == DeadlineError.code:  # slower hosts refute nothing
        return Finding("undecided", reasons)
    return Finding("contradicted", reasons, depends_on_executor(receipt, other))


@final
class CrossChecker:
    def __init__(self, parts: RequesterContext) -> None:
        self._parts: Final = parts

    async def check(
        self, receipt: Receipt, terms: PriceTerms, task: Task, run: RunCheck
    ) -> Finding:
        """Judge the verified receipt of a task or of a check, in a ``task.rerun`` span.

        At most `MAX_VOTES` executions of a task are paid, even across restarts: no check
        starts once an earlier one has been paid.
        """
        with self._parts.tracer.trace_rerun(receipt.task_id) as span:
            finding = await self._judge(receipt, terms, task, run, span)
            record_rerun(span, finding.verdict)
            return finding

    async def _judge(
        self,
        receipt: Receipt,
        terms: PriceTerms,
        task: Task,
        run: RunCheck,
        span: RerunSpan,
    ) -> Finding:
        earlier = task.report.checks
        if majority := [check.receipt for check in earlier if check.is_confirmed]:
            closest = min(majority, key=lambda e: len(receipt_differences(receipt, e)))
            if receipt_differences(receipt, closest):
                return _contradiction(receipt, closest)
            return tally(receipt, terms, majority) or without_majority(
                receipt, terms, majority, "the checks have been paid"
            )
        ballot = task.ballot or Ballot(task.report, set(self._parts.history.suspects()))
        ballot.excluded.add(receipt.executor)
        ballot.votes.append(receipt)
        while True:
            others = [vote for vote in ballot.votes if vote is not receipt]
            if finding := tally(receipt, terms, others):
                return finding
            if not _may_continue(ballot):
                return without_majority(receipt, terms, others, ballot.problem)
            await self._run_check(task, ballot, run, span)

    async def _run_check(
        self, task: Task, ballot: Ballot, run: RunCheck, span: RerunSpan
    ) -> None:
        parts, checked = self._parts, ballot.checked
        check = TaskReport(new_task_id(), is_in_job=checked.is_in_job)
        check.checked_task = checked.task_id
        ballot.attempts += 1
        await record_check(parts.archive, checked.task_id, check.task_id)
        await task.progress(
            "task.checking", f"checking the result with {check.task_id}"
        )
        submission = replace(
            task.submission, members=1, output_path=None, output_dir=None
        )
        try:
            await run(replace(task, submission=submission), check, ballot, span)
        finally:
            # A cancelled task still owes, and must report, the checks that have arrived.
            with trio.CancelScope(shield=True):
                await parts.pending.end(check.task_id)
                if not parts.debts.is_retrying(check.task_id):
                    await parts.debts.schedule_payment(check.task_id)
                # Shorter tasks may have evicted the first record from the archive.
                await record_check(parts.archive, checked.task_id, check.task_id)
                await load_checks(parts.archive, checked)
                checked.mismatches += check.mismatches
                checked.unreproduced += check.unreproduced
        was_assigned = check.is_outstanding or check.outcome or check.spot_check
        if check.executor is not None and was_assigned:
            ballot.excluded.add(check.executor)
        else:
            ballot.attempts = MAX_CHECKS
        if check.spot_check != "disputed":
            ballot.problem = check.error_message


def _may_continue(ballot: Ballot) -> bool:
    is_paid = any(check.receipt.price for check in ballot.checked.checks)
    has_room = len(ballot.votes) < MAX_VOTES and ballot.attempts < MAX_CHECKS
    return has_room and not is_paid
