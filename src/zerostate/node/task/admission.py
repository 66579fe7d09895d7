"""Which tasks an executor takes: by its terms, what their requester owes, and whose turn it is."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.errors import ManifestError, PriceError, UnpaidTasksError
from zerostate.execution.manifest import Manifest
from zerostate.ids import PeerId, TaskId
from zerostate.node.storage.earnings import Earnings
from zerostate.node.task.bids import BidTerms, Price
from zerostate.payment import ExpectedStream

GONE_AFTER_S: Final = 15.0
"""A requester that has not asked again for this long, in seconds, loses its place.
Requesters ask every ten seconds, and need some time to form a guild."""

OFFERED_S: Final = 3.0
"""How long there is room for the first in line before the next one gets it, in seconds."""

MAX_WAITING: Final = 1_024
"""Requesters that are remembered; of more, the latest have no place in the line."""


@final
@dataclass(frozen=True, slots=True, kw_only=True)
class ExecutorTerms:
    """Which tasks an executor takes, and at which price."""

    capabilities: tuple[str, ...]
    price: Price | None
    """None: whatever the task's terms offer."""

    max_module_bytes: int
    max_input_bytes: int
    max_wall_s: float
    """Longest run that a manifest may allow, in seconds."""

    max_memory_bytes: int
    """Most memory that a manifest may allow."""

    workers: int
    """Tasks that run concurrently."""

    capacity: int
    """Tasks that run or wait here at the same time; one more is declined."""

    max_unpaid_tasks: int
    """Tasks of one requester under way, or done and not paid; one more is declined."""

    def check(
        self, manifest: Manifest, *, module_bytes: int, input_bytes: int
    ) -> BidTerms:
        """Return what is asked for a task.

        Raises:
            ManifestError: Such a task is not taken; lists every problem.
            PriceError: The task's terms do not give as much as is asked.
        """
        problems = [
            f"capabilities: {each!r} is not offered here"
            for each in manifest.capabilities
            if each not in self.capabilities
        ]
        problems += [
            f"{name}: {size:,} bytes; this executor's max_{name}_bytes is {most:,}"
            for name, size, most in (
                ("module", module_bytes, self.max_module_bytes),
                ("input", input_bytes, self.max_input_bytes),
            )
            if size > most
        ]
        limits = manifest.limits
        problems += [
            f"limits.{name}: {asked:,}; this executor's max_task_{name} is {most:,}"
            for name, asked, most in (
                ("wall_s", limits.wall_s, self.max_wall_s),
                ("memory_bytes", limits.memory_bytes, self.max_memory_bytes),
            )
            if asked > most
        ]
        if problems:
            raise ManifestError(*problems)
        return self.check_price(manifest)

    def check_price(self, manifest: Manifest) -> BidTerms:
        """Return what is asked for a task.

        Raises:
            PriceError: The task's terms do not give as much.
        """
        asked, offered = BidTerms.asked(self.price, manifest), manifest.price
        if not asked.is_within(offered):
            raise PriceError(
                f"asked are {asked.base} and {asked.per_gigafuel} a gigafuel,"
                f" {asked.max_total} at most; the task offers {offered.base} and"
                f" {offered.per_gigafuel}, {offered.max_total} at most"
            )
        return asked


@final
class Credit:
    """Counts each requester's tasks that are under way, or done and not paid.

    Args:
        earnings: What is done, and whether it is paid.
        max_tasks: Most tasks of one requester at the same time.
    """

    def __init__(self, earnings: Earnings, *, max_tasks: int) -> None:
        self._earnings = earnings
        self._max = max_tasks
        self._under_way: dict[TaskId, PeerId] = {}

    async def look(self, requester: PeerId) -> None:
        """Find out what a requester has paid meanwhile, if it may matter for `check`.

        Raises:
            StoreError: The channels cannot be read.
        """
        if self._used(requester) >= self._max:
            await self._earnings.note_payments(requester)

    def check(self, requester: PeerId) -> None:
        """Refuse a requester's next task if too many are not paid; see `look`.

        Raises:
            UnpaidTasksError: They are.
        """
        used = self._used(requester)
        if used >= self._max:
            raise UnpaidTasksError(
                f"{used} tasks of yours are under way or not paid, and {self._max} are"
                " the most here: pay for what is done, then ask again"
            )

    @contextmanager
    def given(
        self, requester: PeerId, task_id: TaskId, stream: ExpectedStream | None
    ) -> Iterator[None]:
        """Count a task while it is under way, unless it is sure to cost nothing.

        Args:
            requester: The peer that is to pay.
            task_id: The task.
            stream: What it may cost; None if its manifest cannot be read.
        """
        if stream is not None and stream.max_total > 0:
            self._under_way[task_id] = requester
        try:
            yield
        finally:
            self._under_way.pop(task_id, None)

    def _used(self, requester: PeerId) -> int:
        under_way = {
            one for one, owner in self._under_way.items() if owner == requester
        }
        # A task whose receipt is signed and not yet sent is in both.
        return len(under_way | self._earnings.unpaid(requester))


@final
@dataclass(slots=True)
class _Waiting:
    """A requester that was asked to try again."""

    task_id: str
    """What it asked for last."""

    asked_s: float
    """When it did."""

    offered_s: float | None = None
    """When there was room for it first."""


@final
class Turns:
    """The line of requesters: the one that has waited longest comes first.

    Each has one place, however many tasks it has.
    """

    def __init__(self) -> None:
        self._line: dict[PeerId, _Waiting] = {}

    def ahead_of(self, requester: PeerId, task_id: str, *, free: int) -> int:
        """Return how many requesters come before one that asks now.

        Args:
            requester: The one that asks. It has a place in the line from now on.
            task_id: For which task.
            free: How many tasks could begin now.
        """
        self._forget()
        now_s = trio.current_time()
        if requester not in self._line and len(self._line) < MAX_WAITING:
            self._line[requester] = _Waiting(task_id, now_s)
        ahead = 0
        for one, waiting in self._line.items():
            if one == requester:
                waiting.task_id, waiting.asked_s = task_id, now_s
                if ahead < free and waiting.offered_s is None:
                    waiting.offered_s = now_s
                break
            ahead += 1
        return ahead

    def begin(self, requester: PeerId) -> None:
        """Note that a task of `requester` begins: its next one goes to the end."""
        self._line.pop(requester, None)

    def offer(self) -> tuple[PeerId, str] | None:
        """Return the next requester and its task, now that there is room; or None."""
        self._forget()
        for requester, waiting in self._line.items():
            if waiting.offered_s is None:
                waiting.offered_s = trio.current_time()
                return requester, waiting.task_id
        return None

    def _forget(self) -> None:
        """Remove requesters that do not ask again, or do not take their turn."""
        now_s = trio.current_time()
        self._line = {
            one: waiting
            for one, waiting in self._line.items()
            if now_s - waiting.asked_s < GONE_AFTER_S
            and (waiting.offered_s is None or now_s - waiting.offered_s < OFFERED_S)
        }
