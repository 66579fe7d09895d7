"""The state of a task's spot checks by other executors, in memory and in the archive."""

from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, final

from zerostate.errors import EvidenceError, WireError
from zerostate.evidence.receipt import Receipt, open_receipt
from zerostate.ids import PeerId, TaskId, parse_task_id
from zerostate.node.storage.archive import RECEIPT_NAME, SPOT_CHECK_NAME, TaskArchive
from zerostate.node.task.report import AcceptedCheck, TaskReport

CHECKS_NAME: Final = "checks"
"""Archive file with the task ids of a task's checks, one per line."""


@final
@dataclass(slots=True)
class Ballot:
    """The results that decide whether one result of a task is accepted."""

    checked: TaskReport
    excluded: set[PeerId]
    """Executors that may not run a further check."""

    votes: list[Receipt] = field(default_factory=list)
    """One result per executor, starting with the checked one."""

    attempts: int = 0
    problem: str = "an earlier check was inconclusive"
    """Why the last check added no vote."""


async def record_check(archive: TaskArchive, task_id: TaskId, check_id: TaskId) -> None:
    """Archive the id of a check, so that its cost survives a restart. Idempotent."""
    earlier = await archive.read(task_id, CHECKS_NAME) or b""
    if check_id.encode() not in earlier.split():
        await archive.add(task_id, CHECKS_NAME, earlier + f"{check_id}\n".encode())


async def load_checks(archive: TaskArchive, report: TaskReport) -> None:
    """Add the archived checks to a report. A check is owed if, and only if, it has a receipt.

    Raises:
        StoreError: The archive is unreadable.
    """
    checks = {check.receipt.task_id: check for check in report.checks}
    for line in (await archive.read(report.task_id, CHECKS_NAME) or b"").split():
        with suppress(ValueError, EvidenceError, WireError):
            check_id = parse_task_id(line.decode())
            if sealed := await archive.read(check_id, RECEIPT_NAME):
                verdict = await archive.read(check_id, SPOT_CHECK_NAME)
                is_confirmed = verdict == b"confirmed"
                checks[check_id] = AcceptedCheck(open_receipt(sealed), is_confirmed)
    report.checks = list(checks.values())
