"""Sample pending tasks, unassigned and assigned."""

from dataclasses import replace

from zerostate.evidence.identity import Identity
from zerostate.ids import new_guild_id
from zerostate.node.storage.pending_tasks import ExpectedTask, PendingTask

REQUESTER, EXECUTOR = Identity.generate(), Identity.generate()
PENDING = PendingTask(7, "ab" * 16, f"00-{'ab' * 16}-{'cd' * 8}-01")


def assigned(task_id):
    return replace(
        PENDING,
        expected=ExpectedTask(
            task_id=task_id,
            trace_id=PENDING.trace_id,
            guild_id=new_guild_id(),
            requester=REQUESTER.peer_id,
            executor=EXECUTOR.peer_id,
            manifest=b"\x00\xff signed",
            input_sha256="12" * 32,
        ),
    )
