"""The inputs, the database and the change feed that all kinds of derived data share."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import StoreError
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.feed import ChangeFeed
from zerostate.stack.derived.limits import MAX_UNSAMPLED_SPANS, Retention
from zerostate.stack.derived.optional_logs import OptionalLogs
from zerostate.stack.derived.presence import Presence
from zerostate.stack.derived.records import DamagedError
from zerostate.stack.derived.sources import Sources
from zerostate.stack.server.overload import MAX_REJECTION_PERIODS
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.units import NS_PER_S


@final
class DerivedData:
    """The shared state of the consumers of one change feed.

    Attributes:
        is_scheduled: Whether a `Scheduler` runs rounds. Without one, every read starts its own.
        is_stopping: Whether long computations should give up.
        damage: Damage that a user of the database has found, which the next round repairs.
    """

    def __init__(
        self,
        sources: Sources,
        clock: Clock,
        database: Database | None = None,
        retention: Retention | None = None,
    ) -> None:
        self._logs = OptionalLogs(sources.logs, clock) if sources.logs else None
        self.sources: Final = replace(sources, logs=self._logs)
        self.clock: Final = clock
        self.database: Final = database or Database(None)
        self.retention: Final = retention or Retention()
        self.presence: Final = Presence(self.database)
        self.problems: Final = Problems()
        self.feed: Final = ChangeFeed(
            self.database, self.sources, clock, self.retention.keep_s
        )
        self.started_s: Final = self.now_s()
        self.listeners: Final[list[asyncio.Event]] = []
        self.is_scheduled = False
        self.is_stopping = False
        self.damage: DamagedError | None = None

    @property
    def log_problem(self) -> str:
        """Why log records could not be read recently, or an empty string."""
        return self._logs.problem if self._logs else ""

    def now_s(self) -> float:
        return self.clock.wall_ns() / NS_PER_S

    def is_busy(self) -> bool:
        """Return whether spans arrive so fast that they are evaluated as a sample."""
        counts, current = self.feed.state.counts, int(self.now_s() // 60)
        minutes = range(current - 2, current + 1)
        return any(counts.get(each, 0) > MAX_UNSAMPLED_SPANS for each in minutes)

    def subscribe(self) -> asyncio.Event:
        """Return an event that the scheduler sets when there may be something to notify."""
        event = asyncio.Event()
        self.listeners.append(event)
        return event

    def progress(self, backlog_spans: int) -> float:
        """Return the share of the stored spans that an unfinished evaluation has covered."""
        total = sum(self.feed.state.counts.values())
        return min(max(0, 1 - backlog_spans / total), 0.99) if total else 0

    @contextmanager
    def reporting_damage(self) -> Iterator[None]:
        """Suppress a `DamagedError` of the database, and have the next round repair it."""
        try:
            yield
        except DamagedError as error:
            self.damage = error

    def sync_rejections(self) -> None:
        """Store the periods of overload, and prepend those of earlier processes. Blocks."""
        periods_s = self.sources.rejections_s
        stored_s = self.database.records("rejections", float)
        known = {str(first_s) for first_s, _ in periods_s}
        earlier_s = ((float(key), s) for key, s in stored_s.items() if key not in known)
        # In place, because the limit on exports may append to the list concurrently.
        periods_s[:0] = sorted(earlier_s)
        del periods_s[:-MAX_REJECTION_PERIODS]
        ends_s = {str(first_s): last_s for first_s, last_s in periods_s.copy()}
        self.database.update_records("rejections", stored_s, ends_s)

    def close(self) -> None:
        self.is_stopping = True
        if self.sources.rejections_s:
            # The rounds report a database that fails.
            with suppress(StoreError):
                self.sync_rejections()
        self.database.close()
