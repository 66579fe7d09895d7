"""Both sides of ``task_cancel``."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

import trio

from zerostate.errors import P2PError
from zerostate.ids import PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.task.transfer import parse
from zerostate.p2p import Message, PeerNode

CANCEL_TIMEOUT_S: Final = 5.0

_logger: Final = logging.getLogger("zerostate.node")


async def cancel_task(peers: PeerNode, task_id: TaskId, executor: PeerId) -> None:
    """Ask an executor to stop a task; best effort. A finished result is not affected."""
    body = pb.TaskCancel(task_id=task_id).SerializeToString()
    try:
        await peers.request(executor, "task_cancel", body, timeout_s=CANCEL_TIMEOUT_S)
    except P2PError as exc:
        # It stops when the guild ends, or at the task's time limit.
        _logger.info("failed to cancel %s on %s: %s", task_id, executor, exc)


@final
class Cancellations:
    """Cancel scopes of the running tasks, which only their requesters can cancel."""

    def __init__(self, peers: PeerNode) -> None:
        self._scopes: Final[dict[tuple[PeerId, str], trio.CancelScope]] = {}
        peers.handle("task_cancel", self._on_cancel)

    @contextmanager
    def scope(self, requester: PeerId, task_id: str) -> Iterator[None]:
        """Abort the block if `requester` cancels the task."""
        try:
            with trio.CancelScope() as self._scopes[requester, task_id]:
                yield
        finally:
            del self._scopes[requester, task_id]

    async def _on_cancel(self, message: Message) -> bytes:
        task_id = parse(pb.TaskCancel, message.body).task_id
        scope = self._scopes.get((message.author, task_id))
        if scope is not None:
            scope.cancel()
        return pb.Ack(duplicate=scope is None).SerializeToString()
