"""The background task that keeps all derived data up to date.

The evaluator's queries have their own thread, so they do not queue behind slow views.
If a read times out, the unread minutes become a backlog. A change whose spans cannot be
read in time is reported from its summaries, and explained later.

Between rounds, the responses of live views are published; see `api.shared_views`.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from time import monotonic
from typing import Final, final

from zerostate.errors import StoreUnavailableError
from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.server.periodic import PERIODIC

INTERVAL_S: Final = 20
"""The longest time between rounds. Holds lapse and incidents close even without new data."""

_MAX_ROUND_S: Final = INTERVAL_S + 5
"""Even a round with the slices of a backlog ends within this time."""

POLL_INTERVAL_S: Final = 0.5

_EARLY_SHARE: Final = 0.01
"""New data starts a round early while rounds take less than this share of the time."""

_MAX_CREDIT_S: Final = 3.0
"""The time for early rounds that an idle stack saves up, as for an import in several files."""

_SHARED_INTERVAL_S: Final = 5
"""A shared database does not report new data, so it is polled at most this often."""


@final
class Scheduler:
    """The order and the pace of the rounds of all consumers.

    Notifications depend on the `urgent` consumers, so the `deferred` ones wait until those
    have no backlog. While a consumer fails, the others go on, but no round starts early.

    Attributes:
        publish_next: Called between rounds, with the time at which the last one ended,
            for as long as it returns True. It never delays a round.
    """

    def __init__(
        self,
        data: DerivedData,
        *,
        urgent: Sequence[Consumer],
        deferred: Sequence[Consumer],
    ) -> None:
        self._data = data
        self._urgent = urgent
        self._deferred = deferred
        self._consumers = [*urgent, *deferred]
        self._started_s = monotonic() - INTERVAL_S
        self._first_due_s = monotonic()
        self._overdue_s = math.inf
        self._credit_s = _MAX_CREDIT_S
        self._version: object = None
        self._has_backlog = False
        self._is_failure_reported = False
        self._ended_s = -math.inf
        self._publishing: asyncio.Task[None] | None = None
        self.publish_next: Callable[[float], Awaitable[bool]] | None = None

    async def run(self) -> None:
        """Run rounds until cancelled."""
        self._data.is_scheduled = True
        try:
            await PERIODIC.repeat("incidents", self._run_due, INTERVAL_S)
        finally:
            if self._publishing:
                self._publishing.cancel()
            self._data.is_stopping = True
            for consumer in self._consumers:
                consumer.stop()

    def is_lagging(self) -> bool:
        """Return whether the current round is overdue, so that spans should arrive more slowly.

        With a shared database, rejecting exports would not make its queries faster.
        """
        return monotonic() > self._overdue_s and self._data.feed.version is not None

    async def _run_due(self) -> float:
        elapsed_s, version = monotonic() - self._started_s, self._data.feed.version
        credit_s = min(self._credit_s + elapsed_s * _EARLY_SHARE, _MAX_CREDIT_S)
        has_news = (
            elapsed_s >= _SHARED_INTERVAL_S
            if version is None
            else version != self._version
        )
        if self._has_backlog or elapsed_s >= INTERVAL_S or (has_news and credit_s > 0):
            self._started_s, self._version = monotonic(), version
            await self._advance_despite_failure()
            credit_s -= monotonic() - self._started_s
            # The cost of a backlog delays no round beyond the next.
            self._credit_s = max(credit_s, -INTERVAL_S * _EARLY_SHARE)
        if self._has_backlog:
            return 0
        if self._publishing is None or self._publishing.done():
            self._publishing = asyncio.create_task(self._publish())
        return POLL_INTERVAL_S

    async def _publish(self) -> None:
        """Publish views until none is due, or the next round begins."""
        while self.publish_next and self._overdue_s == math.inf:
            if not await self.publish_next(self._ended_s):
                return

    async def _advance_despite_failure(self) -> None:
        """Advance, and raise a lasting failure again only when the others have caught up.

        The runner pauses after each failure, which would slow down their backlog.
        """
        while True:
            try:
                await self.advance()
            except StoreUnavailableError:
                if self._is_failure_reported and _can_progress(self._consumers):
                    continue
                self._is_failure_reported = True
                raise
            self._is_failure_reported = False
            return

    async def advance(self) -> None:
        """Apply the feed's changes to each kind of result, or a slice of its backlog.

        Raises:
            StoreUnavailableError: The round of a consumer failed.
        """
        self._overdue_s = monotonic() + _MAX_ROUND_S
        try:
            await self._advance_all()
        finally:
            self._overdue_s, self._ended_s = math.inf, self._data.now_s()

    async def _advance_all(self) -> None:
        await self._advance_first()
        for consumer in self._urgent[1:]:
            await self._advance_beside_first(consumer)
        self._wake_listeners()
        if _can_progress(self._urgent):
            advanced = self._urgent
            with self._data.reporting_damage():
                for consumer in self._deferred:
                    await consumer.release_memory()
        else:
            advanced = self._consumers
            for consumer in self._deferred:
                await self._advance_beside_first(consumer)
        self._has_backlog = any(each.backlog or each.owes_upkeep for each in advanced)
        for consumer in advanced:
            if problem := consumer.health.problem:
                raise StoreUnavailableError(problem)
        with self._data.reporting_damage():
            await self._data.feed.drop_empty(
                min(each.cursor for each in self._consumers)
            )

    async def _advance_first(self) -> None:
        await self._urgent[0].advance()
        self._first_due_s = monotonic() + INTERVAL_S
        if self._data.is_busy():
            # Otherwise notifications wait for the other urgent results, which follow shortly.
            self._wake_listeners()

    async def _advance_beside_first(self, consumer: Consumer) -> None:
        """Advance a consumer. However long that takes, the first one keeps its pace."""
        task = asyncio.create_task(consumer.advance())
        try:
            while True:
                await asyncio.wait([task], timeout=self._first_due_s - monotonic())
                if task.done():
                    return task.result()
                await self._advance_first()
        finally:
            task.cancel()

    def _wake_listeners(self) -> None:
        for listener in self._data.listeners:
            listener.set()

    async def erase_deleted(self) -> None:
        """Remove everything that was derived from deleted telemetry.

        Raises:
            ZeroStateError: A query or a write failed.
        """
        for consumer in self._consumers:
            await consumer.erase_deleted()
        await asyncio.to_thread(self._data.database.scrub)


def _can_progress(consumers: Sequence[Consumer]) -> bool:
    return any(each.backlog and not each.health.problem for each in consumers)
