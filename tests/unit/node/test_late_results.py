"""`LateResults`: buffer limits and sender checks."""

from dataclasses import replace

import pytest

from kit.node.begun_tasks import BEGUN, EXECUTOR, asked
from kit.payment.parties import sealed_receipt
from zerostate.errors import NotAMemberError, WireError
from zerostate.evidence.identity import Identity
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import RECEIPT_NAME, TaskArchive
from zerostate.node.storage.pending_tasks import BegunTasks
from zerostate.node.task.late_results import MAX_IN_PIECES, LateResults


def piece(task_id, offset=0):
    return pb.TaskResult(task_id=task_id, output=b"12", offset=offset, is_piece=True)


async def test_oldest_chunked_output_is_evicted(tmp_path):
    begun = BegunTasks(tmp_path)
    tasks = [new_task_id() for _ in range(MAX_IN_PIECES + 1)]
    for task_id in tasks:
        await begun.keep(task_id, asked(task_id))
    late = LateResults(begun, archive=None, proofs=None, debts=None)
    for task_id in tasks:
        await late.take(piece(task_id), EXECUTOR.peer_id)

    await late.take(piece(tasks[-1], offset=2), EXECUTOR.peer_id)
    with pytest.raises(WireError, match="offset 2; expected 0"):
        await late.take(piece(tasks[0], offset=2), EXECUTOR.peer_id)


async def test_result_from_unassigned_peer_is_rejected(tmp_path):
    begun, task_id = BegunTasks(tmp_path), new_task_id()
    archive = TaskArchive(tmp_path / "tasks")
    late = LateResults(begun, archive, proofs=None, debts=None)
    for known in (None, replace(BEGUN), asked(task_id)):
        if known is not None:
            await begun.keep(task_id, known)
        with pytest.raises(NotAMemberError):
            await late.take(piece(task_id), Identity.generate().peer_id)


async def test_only_final_executor_is_acknowledged_after_restart(tmp_path):
    """A replaced executor must learn that its work will not be paid."""
    task_id, first = new_task_id(), Identity.generate()
    begun = BegunTasks(tmp_path / "begun")
    await begun.keep(task_id, asked(task_id))
    receipt = sealed_receipt(task_id, 7, executor=EXECUTOR)
    for has_ended in (False, True):
        if has_ended:
            archive = TaskArchive(tmp_path / "tasks")
            await archive.keep(task_id, {RECEIPT_NAME: receipt})
            await begun.end(task_id)
        begun = BegunTasks(tmp_path / "begun")
        late = LateResults(
            begun, TaskArchive(tmp_path / "tasks"), proofs=None, debts=None
        )
        is_new = await late.take(piece(task_id), EXECUTOR.peer_id)
        assert is_new is not has_ended
        with pytest.raises(NotAMemberError):
            await late.take(piece(task_id), first.peer_id)
