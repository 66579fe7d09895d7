"""The interface of a consumer of the change feed, and the rounds in which it advances."""

import asyncio
import logging
import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextvars import Context
from dataclasses import dataclass, replace
from time import monotonic
from typing import ClassVar, Final

from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.derived.data import DerivedData

_BACKLOG_WAIT_S: Final = 1
_MAX_AWAITED_SPANS: Final = 2_000_000
"""A read waits for a round, unless so many spans remain that it would time out anyway."""

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The outcome of a consumer's rounds.

    Attributes:
        problem: Why the last round failed, or an empty string.
        success_s: When the last round began that covered all data, or else the stack.
        backlog_spans: The spans that remain to be read.
        busy_s: The duration of all rounds.
    """

    success_s: float
    problem: str = ""
    backlog_spans: int = 0
    rounds: int = 0
    failures: int = 0
    busy_s: float = 0


class Consumer(ABC):
    """One kind of derived data, which follows the change feed.

    At most one round runs at a time. The scheduler and all readers that wait share it.

    Attributes:
        name: What it derives, for the log.
        read_wait_s: How long a read waits for current results.
        version: The `ChangeFeed.version` that its results cover.
        covered_sequence: The `cursor` at the end of its last complete round.
    """

    name: ClassVar[str]
    read_wait_s: ClassVar[float] = 15

    def __init__(self, data: DerivedData) -> None:
        self.data: Final = data
        self.version: object = ()
        self.covered_sequence = 0
        self._health = Health(success_s=data.started_s)
        self._round: asyncio.Task[None] | None = None
        self._started_rounds = 0
        self._last_complete = 0

    @property
    @abstractmethod
    def backlog(self) -> int:
        """The spans that remain to be read."""

    @property
    @abstractmethod
    def cursor(self) -> int:
        """The sequence number of the feed up to which it has applied all removals."""

    @property
    def owes_upkeep(self) -> bool:
        """Whether another round should follow immediately, although the results are current."""
        return False

    @abstractmethod
    async def erase_deleted(self) -> None:
        """Remove everything that was derived from deleted telemetry.

        Raises:
            ZeroStateError: A query or a write failed.
        """

    async def release_memory(self) -> None:  # noqa: B027  # most consumers need not
        """Store what accumulates in memory while its rounds are deferred."""

    @abstractmethod
    async def _run_round(self) -> None:
        """Apply the new changes of the feed, and a slice of the backlog."""

    @property
    def health(self) -> Health:
        return replace(self._health, backlog_spans=self.backlog)

    @property
    def is_behind(self) -> bool:
        """Whether no round has ended yet, or the last one has failed or left a backlog."""
        return not 0 < self._last_complete == self._health.rounds

    async def advance(self) -> None:
        """Run a round that starts after this call. `health` has its outcome."""
        if self._round:
            await asyncio.wait([self._round])
        await asyncio.wait([self._current_round()])

    async def is_ready(self, *, waits: bool) -> bool:
        """Like `catch_up`. Without `waits`, it suffices that the last round had no backlog."""
        if waits or not self.data.is_scheduled:
            return await self.catch_up()
        return not self.is_behind

    async def catch_up(self, timeout_s: float | None = None) -> bool:
        """Wait until the results cover all acknowledged data, and return whether they do."""
        if timeout_s is None:
            timeout_s = self.read_wait_s
        wanted = self._started_rounds + 1
        start_s = monotonic()
        while self._last_complete < wanted:
            is_long = timeout_s < math.inf and self.backlog > _MAX_AWAITED_SPANS
            left_s = start_s + (_BACKLOG_WAIT_S if is_long else timeout_s) - monotonic()
            if left_s <= 0:
                return False
            task = self._current_round()
            await asyncio.wait([task], timeout=min(left_s, _BACKLOG_WAIT_S))
            if task.cancelled():
                return False
            if task.done() and self._health.problem and self._started_rounds >= wanted:
                return False
        return True

    def stop(self) -> None:
        if self._round:
            self._round.cancel()

    def _current_round(self) -> asyncio.Task[None]:
        if self._round is None or self._round.done():
            self._started_rounds += 1
            # A round belongs to no request, so the limits of its first reader must not apply.
            self._round = asyncio.create_task(self._attempt(), context=Context())
        return self._round

    async def _attempt(self) -> None:
        now_s = self.data.now_s()
        start_s = monotonic()
        version = self.data.feed.version
        problem = ""
        try:
            await self._run_round()
        except Exception as error:  # noqa: BLE001  # task entry point: a bug must not stop the stack
            problem = str(error) or repr(error)
            is_new = problem != self._health.problem and not self.data.is_stopping
            # The runner logs the problem, but does not get its traceback.
            if is_new and not isinstance(error, ZeroStateError):
                _log.exception("cannot evaluate %s", self.name)
        old = self._health
        is_complete = not problem and not self.backlog
        if is_complete:
            self._last_complete = self._started_rounds
            self.version = version
            self.covered_sequence = self.cursor
        self._health = Health(
            success_s=now_s if is_complete else old.success_s,
            problem=problem,
            rounds=old.rounds + 1,
            failures=old.failures + (1 if problem else 0),
            busy_s=old.busy_s + monotonic() - start_s,
        )


async def with_repair(work: Callable[[], Awaitable[None]], evaluator: Consumer) -> None:
    """Run `work`, and again after the repair if the database is damaged.

    Only the evaluator of incidents rebuilds the database, because it holds history in memory
    that the damaged file may have lost.
    """
    with evaluator.data.reporting_damage():
        await work()
    if damage := evaluator.data.damage:
        if not await evaluator.catch_up():
            raise StoreUnavailableError(str(damage)) from damage
        await work()
