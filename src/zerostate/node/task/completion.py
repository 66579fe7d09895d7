"""The steps that follow a task's verified result: payment, output and witnessing."""

import logging
from functools import partial
from typing import Final, final

import trio

from zerostate.errors import ZeroStateError
from zerostate.guild import Membership
from zerostate.node.outputs import save_output
from zerostate.node.storage.archive import WITNESS_NAME
from zerostate.node.submission import TaskSubmission
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.executor_selection import Task
from zerostate.node.task.proof import request_witness
from zerostate.node.task.report import PaymentReport, TaskReport

DEFERRED_PAYMENT_PREFIX: Final = (
    "completed but not paid yet; the node will retry (see /health, payments.debts)"
)

_UNPAID_HINT: Final = (
    "nothing is lost: receipt and output are in tasks/ of the node's data directory,"
    " and zerostate task result ID shows when it is paid"
)

_logger: Final = logging.getLogger("zerostate.node")


@final
class TaskCompletion:
    def __init__(self, parts: RequesterContext) -> None:
        self._parts: Final = parts

    async def save_output(self, submission: TaskSubmission, report: TaskReport) -> None:
        path, directory = submission.output_path, submission.output_dir
        if path is None and directory is None:
            return
        save = partial(
            save_output, has_files=report.has_files, path=path, directory=directory
        )
        await trio.to_thread.run_sync(save, report.output or b"")

    async def pay_for_failure(self, task: Task) -> None:
        """Pay for a failed task. A payment error is only logged, so as not to mask the failure."""
        if task.report.owed is None:
            return
        await task.progress("receipt.verified", "the receipt proves how it failed")
        try:
            await self.pay(task)
        except ZeroStateError as exc:
            _logger.warning(
                "could not pay for failed task %s: %s", task.report.task_id, exc
            )

    async def pay(self, task: Task) -> None:
        owed = task.report.owed
        if owed is None or not owed.due:
            return

        def report_payment(payment: PaymentReport) -> None:
            task.report.payment = payment

        try:
            await self._parts.debts.pay(owed, report_payment)
        except ZeroStateError as exc:
            will_retry = self._parts.debts.is_retrying(owed.task_id)
            text = "not paid yet, will retry" if will_retry else "not paid"
            await task.progress("payment.failed", f"{text}: {exc}")
            if task.report.outcome == "ok":
                # Change only the message; the type, code and data still identify the
                # cause.
                exc.args = (
                    f"{DEFERRED_PAYMENT_PREFIX if will_retry else 'completed but not paid'}: {exc}",
                )
                if will_retry:
                    exc.hint = _UNPAID_HINT
            raise
        await task.progress("payment.done", f"paid {owed.due}")

    async def obtain_witness(self, guild: Membership | None, task: Task) -> None:
        """Obtain and archive a witness's signature on the receipt, if one is available."""
        report = task.report
        if report.owed is None or guild is None:
            return
        witnessed = await request_witness(
            self._parts.peers, guild, report.owed.receipt, report.owed.parsed_receipt
        )
        if witnessed is None:
            return
        statement, parsed = witnessed
        report.witness = parsed.witness
        await self._parts.archive.add(report.task_id, WITNESS_NAME, statement)
        await task.progress(
            "receipt.witnessed", f"{parsed.witness} witnessed the receipt"
        )
