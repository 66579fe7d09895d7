"""The change feed: the minutes whose telemetry has arrived, expired or been deleted.

The embedded store reports its changes in journals. Changes that no journal has seen, because
the stack was down or shares a database, are found by comparing counts. No other module does so.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Final, NamedTuple, final

from zerostate.clock import Clock
from zerostate.errors import QueryDeadlineError
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.limits import MAX_UNSAMPLED_SPANS
from zerostate.stack.derived.sources import Sources
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.store import LogQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.journal import Events
from zerostate.units import NS_PER_S

RECENT_S: Final = 600
"""Logs and metrics of an import are awaited for this long after its spans."""

FIRST_SEQUENCE: Final = 1
"""The number of the changes that were summarised before the database had a feed."""

_RECOUNT_S: Final = 60
"""How often all log records are counted in a shared database, or after a timeout."""

_MAX_RECOUNT_S: Final = 3_600
_MAX_RECOUNT_SHARE: Final = 0.01
"""A large database is counted less often, so that this takes at most this share of the time."""

_MAX_EXPIRING_S: Final = 180
"""A busy minute expires in several segments. Its results would be computed again after each,
so its loss is reported only once it is complete, or after this time."""

_MAX_POLLS: Final = 32
"""A consumer that is further behind reads its minutes from their start."""

_ALL_MINUTES: Final = range(2**63 // MINUTE_NS)

_COUNTED_LOGS: Final = (
    LogQuery(severity_min=SEVERITY_NUMBERS["ERROR"]),
    LogQuery(has_exception=True),
)


class FeedEntry(NamedTuple):
    """The telemetry of a minute, and the sequence number of its last change of each kind.

    Attributes:
        errors: The log records of severity ERROR or higher.
        exceptions: The log records with an exception.
        arrived: The last arrival of spans.
        logged: The last arrival of errors or exceptions.
        changed_s: When either last arrived.
    """

    spans: int = 0
    errors: int = 0
    exceptions: int = 0
    arrived: int = 0
    logged: int = 0
    expired: int = 0
    deleted: int = 0
    changed_s: float = 0

    @property
    def sequence(self) -> int:
        return max(self.arrived, self.logged, self.expired, self.deleted)

    @property
    def is_empty(self) -> bool:
        return not (self.spans or self.errors or self.exceptions)


class FeedState(NamedTuple):
    """The feed after a poll. It is never modified, so a consumer sees one state throughout.

    Attributes:
        counts: The spans of each minute that has any.
        epoch: Changes when the database is rebuilt, which invalidates all cursors.
        arrivals: For the last polls, the earliest start of the new spans of each minute.
        expiring: The minutes whose loss of spans is not reported yet, and when it began.
    """

    entries: Mapping[int, FeedEntry]
    counts: Mapping[int, int]
    sequence: int
    epoch: int
    arrivals: tuple[Mapping[int, float], ...] = ()
    expiring: Mapping[int, float] = MappingProxyType({})

    def earliest_arrival_s(self, minute: int, cursor: int) -> float:
        """Return a time before which a minute has gained no spans since a sequence number."""
        count = self.sequence - cursor
        polls = self.arrivals[-count:] if 0 < count <= len(self.arrivals) else ()
        return min((e[minute] for e in polls if minute in e), default=minute * 60)

    def changes_since(self, cursor: int) -> dict[int, FeedEntry]:
        if cursor >= self.sequence:
            return {}
        return {n: each for n, each in self.entries.items() if each.sequence > cursor}


class UncountedLogsError(QueryDeadlineError):
    """The log records that remain after a deletion could not be counted."""


@final
class ChangeFeed:
    """The stored feed. Methods raise like `Database`, and like the queries of the store."""

    def __init__(
        self, database: Database, sources: Sources, clock: Clock, keep_s: float
    ) -> None:
        self._database, self._sources, self._clock = database, sources, clock
        self._keep_s = keep_s
        self._lock = asyncio.Lock()
        self._is_loaded = self._is_journaled = False
        self._quiet_s = self._next_recount_s = -math.inf
        self._has_uncounted_logs = False
        self._uncounted_deletions: set[int] = set()
        """The minutes whose log records could not be counted during a deletion."""
        self._log_failure = ""
        self._unapplied: set[int] = set()
        """The minutes of the arrivals that failed polls have taken from the journal."""
        self._unexplained: set[int] = set()
        """The minutes whose loss of spans the last poll counted, perhaps before its event."""
        self.state = FeedState({}, {}, FIRST_SEQUENCE, 0)
        self.is_deleting: Callable[[], bool] = lambda: False
        """Whether a deletion by this stack is under way."""

    @property
    def version(self) -> object:
        """A value that changes with the stored telemetry, or None if it is unknown."""
        journals = self._sources.journals
        return journals and tuple(each.version for each in journals)

    async def rebuild(self, replace_database: Callable[[], None]) -> None:
        """Call a blocking function that discards the feed and all cursors."""
        async with self._lock:
            self._is_loaded = self._is_journaled = False
            self.state = FeedState({}, {}, FIRST_SEQUENCE, self.state.epoch + 1)
            await asyncio.to_thread(replace_database)

    async def poll(self, *, follows_deletion: bool = False) -> FeedState:
        """Return a state that covers all acknowledged data.

        Raises:
            UncountedLogsError: With `follows_deletion`, `state` has advanced, but may not
                show which log records were deleted.
        """
        async with self._lock:
            if not self._is_loaded:
                await asyncio.to_thread(self._load)
            # A poll that fails has taken events from the journals, so the next one counts.
            was_journaled, self._is_journaled = self._is_journaled, False
            events = await asyncio.to_thread(self._take_events)
            self._unapplied.update(events[0].arrived if events else ())
            await self._update(
                events if was_journaled else None, follows_deletion=follows_deletion
            )
            self._is_journaled = True
            self._unapplied.clear()
            if follows_deletion and self._uncounted_deletions:
                raise UncountedLogsError(self._log_failure)
            return self.state

    async def drop_empty(self, cursor: int) -> None:
        """Forget the minutes without telemetry, whose changes all consumers have applied."""
        async with self._lock:
            entries = self.state.entries
            gone = {
                n for n, e in entries.items() if e.is_empty and e.sequence <= cursor
            }
            if gone:
                statement = "delete from feed where minute = ?"
                await asyncio.to_thread(self._database.write, statement, zip(gone))
                kept = {n: each for n, each in entries.items() if n not in gone}
                self.state = self.state._replace(entries=kept)

    def _load(self) -> None:
        rows = self._database.rows("select * from feed")
        entries = {minute: FeedEntry._make(fields) for minute, *fields in rows}
        sequence = self._database.records("cursors", int).get("feed", FIRST_SEQUENCE)
        counts = {n: each.spans for n, each in entries.items() if each.spans}
        self.state = FeedState(entries, counts, sequence, self.state.epoch)
        self._quiet_s = max((each.changed_s for each in entries.values()), default=0)
        self._next_recount_s, self._is_loaded = -math.inf, True

    def _take_events(self) -> tuple[Events, Events] | None:
        if (journals := self._sources.journals) is None:
            return None
        spans, logs = journals.spans.take(self), journals.logs.take(self)
        return (spans, logs) if spans and logs else None

    async def _update(
        self, events: tuple[Events, Events] | None, *, follows_deletion: bool
    ) -> None:
        now_s, old = self._clock.wall_ns() / NS_PER_S, self.state
        counts = await self._sources.samples.minute_counts()
        is_deleting = follows_deletion or self.is_deleting()
        is_deleting |= bool(self._uncounted_deletions)
        expiring = {}
        if events:
            events[0].expired.extend(range(n, n + 1) for n in old.expiring)
            expiring = {} if is_deleting else _expiring(old, counts, events[0], now_s)
        if expiring:
            counts = {**counts, **{n: old.counts[n] for n in expiring}}
        draft = _Draft(old, now_s)
        draft.count_spans(counts)
        if events:
            await self._apply_journals(draft, *events, is_deleting=is_deleting)
        else:
            draft.mark(self._unapplied, "arrived")
            draft.arrivals_s |= {n: n * 60 for n in self._unapplied}
            await self._compare_counts(draft, now_s, is_deleting=is_deleting)
            # A minute may have gained as many records as it lost. If every poll assumed so,
            # the consumers for which a deletion waits might never catch up.
            is_counted = follows_deletion and not self._uncounted_deletions
            if is_counted or (is_deleting and self._sources.journals):
                active = self._active_minutes(now_s)
                draft.mark([n for n in active if not old.entries[n].expired], "deleted")
        new = old._replace(counts=counts)
        if draft.changed:
            await asyncio.to_thread(self._save, draft)
            entries = {**old.entries, **draft.changed}
            arrivals = (*old.arrivals, draft.arrivals_s)[-_MAX_POLLS:]
            new = FeedState(entries, counts, draft.sequence, old.epoch, arrivals)
        self.state = new._replace(expiring=expiring)
        self._quiet_s = self._quiet_s if is_deleting else now_s

    async def _apply_journals(
        self, draft: "_Draft", spans: Events, logs: Events, *, is_deleting: bool
    ) -> None:
        draft.mark(spans.arrived, "arrived")
        # In whole seconds, because a float could round a time up.
        draft.arrivals_s |= {n: at // NS_PER_S for n, at in spans.arrived.items()}
        draft.mark(spans.deleted, "deleted")
        draft.shrunken |= _within(self._unexplained, spans.expired)
        draft.shrunken |= {n for n in self._unexplained if not draft[n].spans}
        # A count also falls when the copies of a span are merged.
        fewer = {n for n in draft.shrunken if draft[n].spans or is_deleting}
        self._unexplained = fewer - spans.deleted - _within(fewer, spans.expired)
        draft.shrunken -= self._unexplained
        # The last poll may have counted a deletion before its event.
        counted = {
            n
            for n in logs.deleted
            if self.state.sequence in (draft[n].logged, draft[n].expired)
        }
        deleted = logs.deleted | self._uncounted_deletions
        logged = draft.logged_minutes() if deleted or logs.expired else set()
        erased = logged & deleted
        minutes = logs.arrived.keys() | erased | _within(logged, logs.expired)
        minutes |= self._uncounted_deletions
        await self._count_minutes(draft, minutes, is_deleting=is_deleting)
        is_due = self._has_uncounted_logs and draft.now_s >= self._next_recount_s
        if is_due and not self._uncounted_deletions:
            await self._count_all_logs(draft)
        draft.mark(counted, "deleted")
        # New records may have replaced as many deleted ones.
        draft.mark(erased & (draft.shrunken | logs.arrived.keys()), "deleted")
        draft.mark(draft.shrunken - spans.deleted - erased, "expired")

    async def _compare_counts(
        self, draft: "_Draft", now_s: float, *, is_deleting: bool
    ) -> None:
        is_shared = self._sources.journals is None
        recent = range(int(now_s - RECENT_S) // 60, int(now_s) // 60 + 1)
        minutes = {*recent, *self._active_minutes(now_s), *draft.changed}
        is_recount_due = not is_shared or now_s >= self._next_recount_s
        if is_deleting or is_recount_due:
            minutes |= draft.logged_minutes() | self._uncounted_deletions
        if not (is_recount_due and await self._count_all_logs(draft)):
            await self._count_minutes(draft, minutes, is_deleting=is_deleting)
        deleted = set[int]()
        if is_deleting:
            deleted = draft.shrunken
        elif is_shared:
            # Another stack may have deleted them. The database expires only the oldest.
            oldest = (now_s - self._keep_s) / 60 + 1
            deleted = {each for each in draft.shrunken if each > oldest}
        draft.mark(deleted, "deleted")
        draft.mark(draft.shrunken - deleted, "expired")

    def _active_minutes(self, now_s: float) -> set[int]:
        since_s = min(self._quiet_s, now_s) - RECENT_S
        return {n for n, e in self.state.entries.items() if e.changed_s >= since_s}

    async def _count_all_logs(self, draft: "_Draft") -> bool:
        self._has_uncounted_logs = False
        start_ns = self._clock.wall_ns()
        is_finished = await self._count_logs(draft, [_ALL_MINUTES])
        time_s = (self._clock.wall_ns() - start_ns) / NS_PER_S
        interval_s = min(max(time_s / _MAX_RECOUNT_SHARE, _RECOUNT_S), _MAX_RECOUNT_S)
        self._next_recount_s = draft.now_s + interval_s
        return is_finished

    async def _count_minutes(
        self, draft: "_Draft", minutes: set[int], *, is_deleting: bool
    ) -> None:
        if not await self._count_logs(draft, _runs(minutes)) and is_deleting:
            # A later count must not take their loss for expiry.
            self._uncounted_deletions |= minutes

    async def _count_logs(self, draft: "_Draft", runs: Iterable[range]) -> bool:
        """Return whether all counts were finished. Slow logs must not hold up the spans."""
        try:
            for run in runs:
                errors, exceptions = [await self._volume(e, run) for e in _COUNTED_LOGS]
                draft.count_logs(run, errors, exceptions)
        except QueryDeadlineError as error:
            self._has_uncounted_logs, self._log_failure = True, str(error)
            return False
        self._uncounted_deletions.clear()
        return True

    async def _volume(self, query: LogQuery, minutes: range) -> Counter[int]:
        counts = Counter[int]()
        if logs := self._sources.logs:
            start_ns, end_ns = minutes.start * MINUTE_NS, minutes.stop * MINUTE_NS - 1
            query = replace(query, start_ns=start_ns, end_ns=end_ns)
            for steps in (await logs.volume(query, MINUTE_NS)).values():
                counts.update({minutes.start + at: n for at, n in steps.items()})
        return counts

    def _save(self, draft: "_Draft") -> None:
        with self._database.transaction():
            self._database.write(
                "replace into feed values (?, ?, ?, ?, ?, ?, ?, ?, ?)",
                [(minute, *each) for minute, each in draft.changed.items()],
            )
            self._database.update_records("cursors", {}, {"feed": draft.sequence})


@final
class _Draft:
    """The changes of one poll. The cause of a loss in the `shrunken` minutes is still open."""

    def __init__(self, old: FeedState, now_s: float) -> None:
        self._old, self.now_s = old, now_s
        self.sequence: Final = old.sequence + 1
        self.changed: Final[dict[int, FeedEntry]] = {}
        self.arrivals_s: dict[int, float] = {}
        self.shrunken: set[int] = set()

    def __getitem__(self, minute: int) -> FeedEntry:
        return self.changed.get(minute) or self._old.entries.get(minute, FeedEntry())

    def logged_minutes(self) -> set[int]:
        return {n for n, e in self._old.entries.items() if e.errors or e.exceptions}

    def mark(self, minutes: Iterable[int], cause: str) -> None:
        for minute in minutes:
            entry = self[minute]._replace(**{cause: self.sequence})
            if cause in ("arrived", "logged"):
                entry = entry._replace(changed_s=self.now_s)
            self.changed[minute] = entry

    def count_spans(self, counts: Mapping[int, int]) -> None:
        for minute in {n for n, _ in counts.items() ^ self._old.counts.items()}:
            old, count = self[minute], counts.get(minute, 0)
            self.changed[minute] = old._replace(spans=count)
            if count > old.spans:
                self.mark([minute], "arrived")
                self.arrivals_s[minute] = minute * 60
            else:
                self.shrunken.add(minute)

    def count_logs(
        self, minutes: range, errors: Counter[int], exceptions: Counter[int]
    ) -> None:
        for minute in {
            *errors,
            *exceptions,
            *_within(self.logged_minutes(), [minutes]),
        }:
            old = self[minute]
            new = old._replace(errors=errors[minute], exceptions=exceptions[minute])
            if new != old:
                self.changed[minute] = new
            if new.errors > old.errors or new.exceptions > old.exceptions:
                self.mark([minute], "logged")
            if new.errors < old.errors or new.exceptions < old.exceptions:
                self.shrunken.add(minute)


def _expiring(
    old: FeedState, counts: Mapping[int, int], spans: Events, now_s: float
) -> dict[int, float]:
    """Return `FeedState.expiring`. Only estimated results lag, and only behind retention."""
    if not spans.expired:
        return {}
    found = {}
    for minute in _within(counts, spans.expired) - spans.arrived.keys() - spans.deleted:
        since_s = old.expiring.get(minute, now_s)
        is_busy = old.counts.get(minute, 0) > max(counts[minute], MAX_UNSAMPLED_SPANS)
        if is_busy and now_s - since_s < _MAX_EXPIRING_S:
            found[minute] = since_s
    return found


def _within(minutes: Iterable[int], ranges: Collection[range]) -> set[int]:
    return {minute for minute in minutes if any(minute in each for each in ranges)}


def _runs(minutes: Iterable[int]) -> list[range]:
    """Cover minutes with a few ranges, newest first, which may grow longer with their age."""
    runs: list[range] = []
    for minute in sorted((n for n in minutes if n in _ALL_MINUTES), reverse=True):
        if runs and runs[-1].start - minute <= 60 * 4 ** (len(runs) - 1):
            runs[-1] = range(minute, runs[-1].stop)
        else:
            runs.append(range(minute, minute + 1))
    return runs
