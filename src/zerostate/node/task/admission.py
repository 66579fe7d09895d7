"""Executor admission control: resource and price terms, credit limits and fair queueing."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.errors import ManifestError, PriceError, UnpaidTasksError
from zerostate.execution.manifest import Manifest
from zerostate.execution.manifest_constants import SEED_CAPABILITY
from zerostate.ids import PeerId, TaskId
from zerostate.node.storage.earnings import Earnings
from zerostate.node.task.bids import BidTerms, Price
from zerostate.payment import ExpectedStream

STALE_AFTER_S: Final = 15.0
"""Time without a retry after which a requester is dropped from the queue.

Requesters retry every ten seconds, and need additional time to form a guild.
"""

RESERVATION_S: Final = 3.0
"""How long a free worker is reserved for the requester at the head of the queue."""

MAX_WAITING: Final = 1_024
"""Maximum number of queued requesters; further ones are not queued."""


@final
@dataclass(frozen=True, slots=True, kw_only=True)
class ExecutorTerms:
    capabilities: tuple[str, ...]
    price: Price | None
    """The executor's list price; None accepts each task's offer."""

    max_module_bytes: int
    max_input_bytes: int
    max_wall_s: float

    max_memory_bytes: int

    workers: int

    max_unpaid_tasks: int
    """Maximum number of in-progress or unpaid tasks per requester."""

    def check(
        self, manifest: Manifest, *, module_bytes: int, input_bytes: int
    ) -> BidTerms:
        """Validate a task against these terms, and return the asking price.

        Raises:
            ManifestError: The task exceeds a limit or needs a missing capability. Lists
                all problems.
            PriceError: The task offers less than the asking price.
        """
        problems = [
            f"capabilities: this executor does not offer {capability!r}"
            for capability in manifest.capabilities
            if capability not in (*self.capabilities, SEED_CAPABILITY)
        ]
        problems += [
            f"{name}: {size:,} bytes; this executor's max_{name}_bytes is {maximum:,}"
            for name, size, maximum in (
                ("module", module_bytes, self.max_module_bytes),
                ("input", input_bytes, self.max_input_bytes),
            )
            if size > maximum
        ]
        limits = manifest.limits
        problems += [
            f"limits.{name}: {requested:,}; this executor's max_task_{name} is {maximum:,}"
            for name, requested, maximum in (
                ("wall_s", limits.wall_s, self.max_wall_s),
                ("memory_bytes", limits.memory_bytes, self.max_memory_bytes),
            )
            if requested > maximum
        ]
        if problems:
            raise ManifestError(*problems)
        return self.check_price(manifest)

    def check_price(self, manifest: Manifest) -> BidTerms:
        """Return the asking price for a task, or raise `PriceError` if the task offers less."""
        asking, offered = BidTerms.asking(self.price, manifest), manifest.price
        if not asking.is_within(offered):
            raise PriceError(
                f"the executor charges {asking.base} plus {asking.per_gigafuel} per gigafuel,"
                f" up to {asking.max_total}; the task offers {offered.base} plus"
                f" {offered.per_gigafuel}, up to {offered.max_total}"
            )
        return asking


@final
class CreditLimiter:
    """Limits each requester to `max_tasks` in-progress or unpaid tasks."""

    def __init__(self, earnings: Earnings, *, max_tasks: int) -> None:
        self._earnings = earnings
        self._max = max_tasks
        self._in_progress: dict[TaskId, PeerId] = {}

    async def refresh(self, requester: PeerId) -> None:
        """Refresh the payment status of a requester that is at its limit.

        Raises:
            StoreError: The channels cannot be read.
        """
        if self._used(requester) >= self._max:
            await self._earnings.refresh_payments(requester)

    def check(self, requester: PeerId) -> None:
        """Raise `UnpaidTasksError` if the requester is at its limit. Call `refresh` first."""
        used = self._used(requester)
        if used >= self._max:
            raise UnpaidTasksError(
                f"credit limit reached: {used} tasks are in progress or unpaid (limit"
                f" {self._max}); pay for completed tasks, then retry"
            )

    @contextmanager
    def reserve(
        self, requester: PeerId, task_id: TaskId, stream: ExpectedStream | None
    ) -> Iterator[None]:
        """Count a task against the requester's credit for the duration of the context.

        Free tasks are not counted, nor are tasks with an unreadable manifest (`stream`
        is None).
        """
        if stream is not None and stream.max_total > 0:
            self._in_progress[task_id] = requester
        try:
            yield
        finally:
            self._in_progress.pop(task_id, None)

    def _used(self, requester: PeerId) -> int:
        in_progress = {
            task_id
            for task_id, owner in self._in_progress.items()
            if owner == requester
        }
        # A task whose receipt is signed but not yet sent is in both sets.
        return len(in_progress | self._earnings.unpaid(requester))


@final
@dataclass(slots=True)
class _QueuedRequester:
    task_id: str
    """The most recently requested task."""

    requested_s: float

    offered_s: float | None = None
    """Time at which a worker was first reserved for the requester."""


@final
class RequesterQueue:
    """FIFO queue of requesters, with one entry each regardless of their number of tasks."""

    def __init__(self) -> None:
        self._queue: dict[PeerId, _QueuedRequester] = {}

    def queue_position(self, requester: PeerId, task_id: str, *, free: int) -> int:
        """Enqueue `requester` if necessary, and return the number of requesters ahead of it.

        `free` is the number of idle workers.
        """
        self._expire()
        now_s = trio.current_time()
        if requester not in self._queue and len(self._queue) < MAX_WAITING:
            self._queue[requester] = _QueuedRequester(task_id, now_s)
        ahead = 0
        for peer_id, waiting in self._queue.items():
            if peer_id == requester:
                waiting.task_id, waiting.requested_s = task_id, now_s
                if ahead < free and waiting.offered_s is None:
                    waiting.offered_s = now_s
                break
            ahead += 1
        return ahead

    def start(self, requester: PeerId) -> None:
        """Dequeue a requester whose task is starting; its next task joins the back."""
        self._queue.pop(requester, None)

    def offer(self) -> tuple[PeerId, str] | None:
        """Reserve a free worker for the next requester; return (requester, task id) or None."""
        self._expire()
        for requester, waiting in self._queue.items():
            if waiting.offered_s is None:
                waiting.offered_s = trio.current_time()
                return requester, waiting.task_id
        return None

    def _expire(self) -> None:
        """Drop requesters that stopped retrying or let their reservation expire."""
        now_s = trio.current_time()
        self._queue = {
            peer_id: waiting
            for peer_id, waiting in self._queue.items()
            if now_s - waiting.requested_s < STALE_AFTER_S
            and (waiting.offered_s is None or now_s - waiting.offered_s < RESERVATION_S)
        }
