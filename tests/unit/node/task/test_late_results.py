"""`LateResults`: buffer limits and sender checks."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from kit.node.pending_tasks import EXECUTOR, PENDING, assigned
from kit.payment.parties import sealed_receipt
from zerostate.errors import NotAMemberError, WireError
from zerostate.evidence.identity import Identity
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import RECEIPT_NAME, TaskArchive
from zerostate.node.storage.pending_tasks import PendingTaskStore
from zerostate.node.task.late_results import MAX_BUFFERED_OUTPUTS, LateResults


def piece(task_id, offset=0):
    return pb.TaskResult(task_id=task_id, output=b"12", offset=offset, is_piece=True)


async def test_oldest_chunked_output_is_evicted(tmp_path):
    pending = PendingTaskStore(tmp_path)
    tasks = [new_task_id() for _ in range(MAX_BUFFERED_OUTPUTS + 1)]
    for task_id in tasks:
        await pending.save(task_id, assigned(task_id))
    late = LateResults(pending, archive=None, proofs=None, debts=None)
    for task_id in tasks:
        await late.take(piece(task_id), EXECUTOR.peer_id)

    await late.take(piece(tasks[-1], offset=2), EXECUTOR.peer_id)
    with pytest.raises(WireError, match="offset 2; expected 0"):
        await late.take(piece(tasks[0], offset=2), EXECUTOR.peer_id)


async def test_result_from_unassigned_peer_is_rejected(tmp_path):
    pending, task_id = PendingTaskStore(tmp_path), new_task_id()
    archive = TaskArchive(tmp_path / "tasks")
    late = LateResults(pending, archive, proofs=None, debts=None)
    for known in (None, replace(PENDING), assigned(task_id)):
        if known is not None:
            await pending.save(task_id, known)
        with pytest.raises(NotAMemberError):
            await late.take(piece(task_id), Identity.generate().peer_id)


async def test_only_final_executor_is_acknowledged_after_restart(tmp_path):
    """A replaced executor must learn that its work will not be paid."""
    task_id, first = new_task_id(), Identity.generate()
    pending = PendingTaskStore(tmp_path / "begun")
    await pending.save(task_id, assigned(task_id))
    receipt = sealed_receipt(task_id, 7, executor=EXECUTOR)
    for has_ended in (False, True):
        if has_ended:
            archive = TaskArchive(tmp_path / "tasks")
            await archive.save(task_id, {RECEIPT_NAME: receipt})
            await pending.end(task_id)
        pending = PendingTaskStore(tmp_path / "begun")
        late = LateResults(
            pending, TaskArchive(tmp_path / "tasks"), proofs=None, debts=None
        )
        is_new = await late.take(piece(task_id), EXECUTOR.peer_id)
        assert is_new is not has_ended
        with pytest.raises(NotAMemberError):
            await late.take(piece(task_id), first.peer_id)


@pytest.mark.threat("evaded-check")
async def test_late_result_of_a_sampled_task_is_rejected(tmp_path):
    task_id = new_task_id()
    sampled = replace(assigned(task_id), is_checked=True)
    await PendingTaskStore(tmp_path).save(task_id, sampled)
    late = LateResults(PendingTaskStore(tmp_path), None, proofs=None, debts=None)
    with pytest.raises(NotAMemberError, match="spot-checked"):
        await late.take(piece(task_id), EXECUTOR.peer_id)


async def test_payment_is_scheduled_if_the_sender_times_out(tmp_path):
    task_id, scheduled = new_task_id(), []
    pending, archive = (
        PendingTaskStore(tmp_path / "begun"),
        TaskArchive(tmp_path / "tasks"),
    )
    await pending.save(task_id, assigned(task_id))
    receipt = sealed_receipt(task_id, 7, executor=EXECUTOR)
    await archive.save(task_id, {RECEIPT_NAME: receipt})

    async def schedule_payment(task_id):
        await trio.lowlevel.checkpoint()
        scheduled.append(task_id)

    async def time_out(_report):
        request.cancel()
        return True

    debts = SimpleNamespace(schedule_payment=schedule_payment)
    late = LateResults(pending, archive, proofs=None, debts=debts)
    late.on_late_result = time_out
    with trio.CancelScope() as request:
        await late.take(pb.TaskResult(task_id=task_id), EXECUTOR.peer_id)

    assert (pending.get(task_id), scheduled) == (None, [task_id])
