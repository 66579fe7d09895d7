"""The upkeep of the summaries as telemetry arrives, expires or is deleted."""

import asyncio
import math
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from time import monotonic
from typing import Final, TypeAlias, final

import numpy as np

from zerostate.errors import QueryDeadlineError
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.feed import FIRST_SEQUENCE, FeedEntry, FeedState
from zerostate.stack.derived.limits import LIVE_S, SLICE_S
from zerostate.stack.derived.presence import Presence
from zerostate.stack.derived.rate_tracker import RateTracker
from zerostate.stack.derived.sources import Sources
from zerostate.stack.derived.span_reader import Reading, SpanReader, batches
from zerostate.stack.incidents.archive import LOGS, RUNNING, Minute, SummaryArchive
from zerostate.stack.incidents.error_logs import summarise_errors
from zerostate.stack.incidents.hanging_requests import HangingRequests
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.context.cancellation import SLOW_READ_ERRORS
from zerostate.trace_analysis.incidents.detector.replay import Position
from zerostate.trace_analysis.incidents.measure.charges import Charges
from zerostate.trace_analysis.incidents.measure.messages import CONTEXT_MINUTES
from zerostate.trace_analysis.incidents.measure.summaries import Summary, summarise
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.reading.columns.spans import (
    MARGIN_S,
    MAX_REQUEST_S,
    Spans,
)

_STALE: Final = -1

_REVISION: Final = 7
"""Raise it if the operations or outcomes of the same requests change."""

_REACH_MINUTES: Final = 2 + MAX_REQUEST_S // 60
"""The spans of a request start within this many minutes after its own."""

_MAX_REFRESH_S: Final = 20
"""After this time, even live minutes wait, so that a slow store delays detection by one read."""

Offer: TypeAlias = Callable[[Sequence[int], Reading, FeedState], None]
"""Receives the minutes that have been read, so that no other consumer reads them again."""


@final
class Summariser:
    """The maintainer of the step summaries, and of the record of which ones detection has evaluated.

    Both change in the same transactions, so a crash leaves no summary unevaluated.

    Attributes:
        counts: The spans of each minute, as last reported by the store.
        cursor: The sequence number up to which the changes of the feed are marked.
        is_outpaced: Whether the store was so slow that the last `refresh` ran out of time.
    """

    def __init__(
        self, database: Database, sources: Sources, problems: Problems, offer: Offer
    ) -> None:
        """Load the stored state. Blocks."""
        self._database, self._sources = database, sources
        self._problems, self._offer = problems, offer
        self.archive: Final = SummaryArchive(database)
        self.presence: Final = Presence(database)
        self.presence.upgrade()
        self.reader: Final = SpanReader(
            sources.samples, problems, extends=True, rates=sources.rates
        )
        self._rates = RateTracker(database, sources.rates)
        self.position = database.records("position", Position).get("", Position())
        self.counts: Mapping[int, int] = {}
        self.cursor = database.records("cursors", int).get("summaries", FIRST_SEQUENCE)
        self.hanging = HangingRequests(sources.running)
        self._feed = FeedState({}, {}, 0, 0)
        self._pending: set[int] = set()
        self._pending_logs: set[int] = set()
        self._revised: set[int] = set()
        """The pending minutes whose spans are unchanged. Their incidents stay as reported."""
        self._not_replayed: set[int] = set()
        """The revised minutes, once stored. Their summaries may include spans that the feed
        reports later, which then change nothing and would never be evaluated."""
        self._reweighted: set[int] = set()
        """The pending minutes whose spans are unchanged, but have another inferred weight."""
        self.is_outpaced = False
        self._due_spans = 0
        self._max_minutes = sys.maxsize
        """The limit of a batch since the last timeout. It doubles after each quick read."""

    @property
    def backlog(self) -> int:
        """The spans that remain to be summarised."""
        return self._due_spans + sum(self.counts.get(n, 1) for n in self.archive.wanted)

    def is_pending(self, first_s: float, last_s: float) -> bool:
        """Return whether spans of a range have yet to be summarised."""
        minutes = range(int(first_s // 60), int(last_s // 60) + 1)
        # A copy, because a round may change the set in another thread.
        return any(each in minutes for each in list(self._pending))

    def save_position(self) -> None:
        self._database.update_records("position", {}, {"": self.position})

    def follow(self, feed: FeedState) -> None:
        """Schedule new summaries for the minutes whose telemetry has changed according to `feed`. Blocks."""
        minutes, cursor, is_first = (
            self.archive.minutes,
            self.cursor,
            not self._feed.sequence,
        )
        self._feed, self.counts = feed, feed.counts
        if is_first:
            self._revise()
        changes = feed.changes_since(0 if is_first else cursor)
        grown = {
            number: feed.earliest_arrival_s(number, cursor)
            for number, each in changes.items()
            if each.spans and _has_grown(minutes.get(number), each, cursor)
        }
        # A new request may be the parent of any span in the minutes after it.
        for later in {n + each for n in grown for each in range(1, _REACH_MINUTES + 1)}:
            self.reader.outdate(later, 0)
        if changes:
            with self._database.transaction():
                self._prune_coarse(changes)
                affected = self._with_dependants(grown)
                self.invalidate(affected, affected)
                if late := self._not_replayed.intersection(grown):
                    self._outdate(late)
                    self._not_replayed -= late
                self.forget([n for n, each in changes.items() if each.deleted > cursor])
                self._database.update_records(
                    "cursors", {}, {"summaries": feed.sequence}
                )
        self.cursor = feed.sequence
        self._pending.update(grown)
        self._pending_logs.update(
            n
            for n, each in changes.items()
            if each.errors > minutes.get(n, Minute()).logs
        )
        if is_first:
            self._pending.update(n for n, e in minutes.items() if e.spans == _STALE)
            self._pending_logs.update(n for n, e in minutes.items() if e.logs == _STALE)

    def _revise(self) -> None:
        """Schedule the rebuilding of summaries that were computed under another `_REVISION`.

        They may count failures differently, so as a baseline they would make old failures seem new.
        Those whose spans have expired are marked as obsolete instead.
        """
        if self._database.records("cursors", int).get("revision") == _REVISION:
            return
        minutes = self.archive.minutes
        intact = {
            number
            for number, each in minutes.items()
            if not each.is_pruned and 0 < each.spans <= self.counts.get(number, 0)
        }
        obsolete = {n for n, each in minutes.items() if each.spans > 0} - intact
        with self._database.transaction():
            self.archive.mark_obsolete(obsolete)
            self.invalidate(intact)
            # Detection waits for the minutes whose cells are stale.
            self.archive.update({n: minutes[n]._replace(cells=_STALE) for n in intact})
            self._database.update_records("cursors", {}, {"revision": _REVISION})
        self._revised = intact

    def _prune_coarse(self, changes: Mapping[int, FeedEntry]) -> None:
        """Mark downsampled minutes as soon as their spans expire.

        Only their summaries of 10 minutes remain, and finer ones cannot be rebuilt without the spans.
        """
        expired = [
            number
            for number, each in changes.items()
            if not each.spans and each.deleted <= self.cursor < each.expired
            if (own := self.archive.minutes.get(number)) and own.is_coarse and own.spans
        ]
        self.archive.prune(expired)
        self.archive.wanted = self.archive.wanted.difference(expired)

    async def refresh(self, now_s: float) -> bool:
        """Summarise what has changed, newest first. Return whether anything has.

        After a timeout, the remaining minutes are a backlog, which is read in smaller batches.

        Raises:
            QueryDeadlineError: Not even the first batch could be read.
            StoreOverloadedError: Likewise.
        """
        has_changed = False
        deadline_s = slow_s = monotonic() + _MAX_REFRESH_S
        try:
            while (due := self._due(now_s)) and monotonic() < deadline_s:
                whole = self.reader.next_batch(due, self.counts)
                batch, start_s = whole[-self._max_minutes :], monotonic()
                if batch != whole or batch[0] * 60 < now_s - LIVE_S:
                    deadline_s = min(deadline_s, start_s + SLICE_S)
                await self._summarise(batch, now_s)
                # The first batch may be quick only because it extends a minute in memory.
                if has_changed and batch != whole and monotonic() < start_s + SLICE_S:
                    self._max_minutes *= 2
                has_changed = True
            await self._restore(now_s, min(deadline_s, monotonic() + SLICE_S))
        except SLOW_READ_ERRORS:
            self._max_minutes = 1
            if not has_changed:
                raise
        with self._problems.isolate("the summary of log records"):
            has_changed |= await self._refresh_logs(now_s)
        has_changed |= await self._refresh_running(now_s)
        self.is_outpaced = bool(self._due(now_s)) and monotonic() >= slow_s
        return has_changed

    async def _summarise(self, batch: Sequence[int], now_s: float) -> None:
        # Examining the same traces again could revise their weights without end.
        observe = None if self._reweighted.issuperset(batch) else self._observe
        reading = await self.reader.read(batch, self.counts, observe)
        await asyncio.to_thread(self._offer, batch, reading, self._feed)
        await asyncio.to_thread(self._store, batch, reading.charges, now_s)

    async def _observe(self, spans: Spans, times_s: range) -> None:
        def infer() -> None:
            with CPU_LIMITER:
                self._rates.observe(spans, times_s)

        with self._problems.isolate("the inference of sampling rates"):
            await asyncio.to_thread(infer)
            await self._rates.publish(self._sources.metrics)

    def _due(self, now_s: float) -> list[int]:
        """Return the minutes that await summarising, except future ones, and update the backlog."""
        due = [each for each in self._pending if each * 60 <= now_s]
        self._due_spans = sum(self.counts.get(each, 1) for each in due)
        return due

    async def _restore(self, now_s: float, deadline_s: float) -> None:
        archive = self.archive
        archive.wanted = {
            n for n in archive.wanted if archive.minutes.get(n, Minute()).is_coarse
        }
        while archive.wanted and monotonic() < deadline_s:
            batch = next(batches(archive.wanted, self.counts))
            charges = (await self.reader.read(batch, self.counts)).charges
            summaries = await asyncio.to_thread(self._summaries, batch, charges)
            await asyncio.to_thread(archive.restore, summaries, now_s)

    def _with_dependants(self, changed_s: Mapping[int, float]) -> dict[int, float]:
        """Extend the changed minutes with nearby ones whose summaries depend on the changed spans.

        For example, a request that began a minute earlier may have gained a child span. Both
        mappings give the earliest changed time for each minute.
        """
        minutes, found = self.archive.minutes, dict(changed_s)
        for number, since_s in changed_s.items():
            for each in range(number - _REACH_MINUTES, number):
                if each in minutes and minutes[each].reach_s + MARGIN_S >= since_s:
                    found[each] = min(since_s, found.get(each, since_s))
        # `replace_spans` corrects the cells of queues nearby, but not those of coarse steps.
        for number in changed_s:
            for each in range(number - CONTEXT_MINUTES, number + CONTEXT_MINUTES + 1):
                if (own := minutes.get(each)) and own.is_coarse and not own.is_pruned:
                    found[each] = 0
        return found

    def invalidate(
        self, numbers: Iterable[int], since_s: Mapping[int, float] | None = None
    ) -> None:
        """Have minutes summarised again, unless their spans have expired. Blocks.

        `since_s` has the time before which the spans of a minute are unchanged.
        """
        minutes, numbers = self.archive.minutes, set(numbers)
        for number in numbers:
            self.reader.outdate(number, since_s[number] if since_s else 0)
        self._revised -= numbers
        self._reweighted -= numbers
        # A coarse step cannot be corrected in part.
        coarse = self._coarse_siblings(numbers)
        refined = {n: minutes[n]._replace(is_coarse=False) for n in coarse}
        stale = {
            number: minutes[number]._replace(
                spans=_STALE,
                cells=_STALE if number in coarse else minutes[number].cells,
                is_coarse=False,
            )
            for number in numbers | coarse
            if number in minutes and minutes[number].spans != _STALE
            if not minutes[number].is_pruned
        }
        if stale or refined:
            with self._database.transaction():
                self.archive.update(refined | stale)
        self._pending.update(stale)

    def _coarse_siblings(self, numbers: Iterable[int]) -> set[int]:
        archive = self.archive
        siblings = {each for number in numbers for each in archive.siblings(number)}
        return {each for each in siblings if archive.minutes[each].is_coarse}

    def _summaries(self, batch: Sequence[int], charges: Charges) -> dict[int, Summary]:
        found = {}
        with CPU_LIMITER, self._problems.isolate("the summary of some minutes"):
            found = dict(summarise(charges).split(60))
        return {number: found.get(number, Summary()) for number in batch}

    def _store(self, batch: Sequence[int], charges: Charges, now_s: float) -> None:
        """Store the summaries of some minutes, and invalidate later minutes that their requests reach."""
        summaries = self._summaries(batch, charges)
        reaches_s = _reaches_s(charges, batch)
        old = {number: self.archive.minutes.get(number, Minute()) for number in batch}
        new = {
            number: old[number]._replace(
                spans=self.counts.get(number, 0),
                cells=len(summaries[number].cells),
                reach_s=reaches_s[number],
                stored_s=now_s,
                is_pruned=False,
            )
            for number in batch
        }
        # The spans of a long request were taken for requests while it had not ended.
        later = {
            each
            for number in batch
            if old[number].reach_s != reaches_s[number] or old[number].spans >= 0
            for each in range(number + 1, int(reaches_s[number] + MARGIN_S) // 60 + 1)
            if each not in new
            and self.archive.minutes.get(each, Minute(stored_s=now_s)).stored_s != now_s
        }
        with self._database.transaction():
            self.archive.update(new)
            self.invalidate(later)
            self.presence.replace(batch, charges)
            with CPU_LIMITER:
                changed = self.archive.replace_spans(summaries, now_s)
            if not self._revised.issuperset(batch):
                self._outdate(each for each in changed if each not in self._revised)
            reweighted = self._rates.save(self.counts) & self.archive.minutes.keys()
            self._pending.difference_update(batch)
            self._reweighted.difference_update(batch)
            self._reweight(reweighted - self._pending)
        self._not_replayed |= self._revised.intersection(batch)
        self._revised.difference_update(batch)

    def _reweight(self, minutes: set[int]) -> None:
        self.invalidate(minutes)
        self._reweighted |= minutes

    def _outdate(self, minutes: Iterable[int]) -> None:
        self.position.invalidate((each * 60, each * 60 + 60) for each in minutes)
        self.save_position()

    async def _refresh_logs(self, now_s: float) -> bool:
        # Those of a backlog are summarised with its spans.
        due = sorted(n for n in self._pending_logs - self._pending if n * 60 <= now_s)
        if not (due and (logs := self._sources.logs)):
            return False
        entries, known = self._feed.entries.items(), self.archive.minutes
        counts = {
            n: e.errors for n, e in entries if e.errors and due[0] <= n <= due[-1]
        }
        try:
            summaries = await summarise_errors(logs, due, counts)
        except QueryDeadlineError:
            # They remain pending, and `DerivedData.log_problem` reports the cause.
            return False
        old = {number: known.get(number, Minute(stored_s=now_s)) for number in due}
        new = {n: each._replace(logs=counts.get(n, 0)) for n, each in old.items()}
        await asyncio.to_thread(self._store_events, LOGS, new, summaries)
        self._pending_logs.difference_update(due)
        return True

    async def _refresh_running(self, now_s: float) -> bool:
        with self._problems.isolate("the summary of running requests"):
            await self.hanging.refresh()
        found, known = self.hanging.summaries, self.archive.minutes
        new = {}
        for number in {*found, *(n for n, each in known.items() if each.running)}:
            old = known.get(number, Minute(stored_s=now_s))
            cells = found.get(number, Summary()).cells
            total_s = round(float((cells["count"] * (1 + cells["time_s"])).sum()))
            if total_s != old.running:
                new[number] = old._replace(running=total_s)
        if new:
            summaries = {number: found.get(number, Summary()) for number in new}
            await asyncio.to_thread(self._store_events, RUNNING, new, summaries)
        return bool(new)

    def _store_events(
        self, kind: int, minutes: Mapping[int, Minute], summaries: Mapping[int, Summary]
    ) -> None:
        with self._database.transaction():
            self.archive.update(minutes)
            self.invalidate(self._coarse_siblings(minutes))
            self.archive.replace_events(kind, summaries)
            self._outdate(minutes)

    def drop_expired(self) -> None:
        """Drop the summaries of expired telemetry, which a deletion cannot search. Blocks."""
        self.expire(-math.inf)
        minutes, entries = self.archive.minutes, self._feed.entries
        pruned = [number for number, each in minutes.items() if each.is_pruned]
        unlogged = {
            number: each._replace(logs=0)
            for number, each in minutes.items()
            if each.logs > 0
            and not each.is_pruned
            and not entries.get(number, FeedEntry()).errors
        }
        with self._database.transaction():
            self.archive.update(unlogged)
            self.invalidate(self._coarse_siblings([*unlogged, *pruned]))
            self.archive.replace_events(
                LOGS, dict.fromkeys([*unlogged, *pruned], Summary())
            )
            self._remove(pruned)

    def _remove(self, numbers: Collection[int]) -> None:
        self.archive.remove(numbers)
        # A recovery keeps the presence of entire hours, also of minutes that it has dropped.
        hours = {each // 60 for each in numbers}
        minutes = {hour * 60 + offset for hour in hours for offset in range(60)}
        self.presence.remove(minutes - self.archive.minutes.keys())

    def partly_expired(self) -> list[int]:
        """Return the minutes whose summaries describe both stored and expired telemetry."""
        return [
            number
            for number, each in self._feed.entries.items()
            if each.expired and (own := self.archive.minutes.get(number))
            if each.spans < own.spans or each.errors < own.logs
        ]

    def forget(self, numbers: Collection[int]) -> None:
        """Have minutes summarised again from the telemetry that a deletion has left. Blocks."""
        minutes = self.archive.minutes
        logged = [each for each in numbers if each in minutes and minutes[each].logs]
        with self._database.transaction():
            affected = self._with_dependants({each: each * 60 for each in numbers})
            self.invalidate([*affected, *(each + 1 for each in numbers)])
            self.archive.update({n: minutes[n]._replace(logs=_STALE) for n in logged})
        self._pending_logs.update(logged)

    def expire(self, oldest_s: float, affordable_s: float = 0) -> bool:
        """Shrink the summaries of minutes whose spans have expired, and delete the old ones. Blocks."""
        minutes = self.archive.minutes
        gone = [
            n for n, e in minutes.items() if n not in self.counts and e.spans != _STALE
        ]
        old = {n for n in gone if min(n * 60 + 60, minutes[n].stored_s) < oldest_s}
        old.update(each for each in gone if each * 60 < affordable_s)
        pruned = [
            n
            for n in gone
            if n not in old and minutes[n].spans and not minutes[n].is_pruned
        ]
        for number in (*old, *pruned):
            self.reader.outdate(number, 0)
        if old or pruned:
            with self._database.transaction():
                self.archive.prune(pruned)
                self._remove(old)
                self._rates.expire(min([*minutes, *self.counts], default=0))
        return bool(old or pruned)


def _has_grown(summarised: Minute | None, entry: FeedEntry, cursor: int) -> bool:
    if summarised is None:
        return True
    # A few late spans must not replace the summary of a minute whose spans have expired.
    if summarised.is_pruned:
        return 2 * entry.spans >= summarised.spans
    return entry.arrived > cursor


def _reaches_s(charges: Charges, batch: Sequence[int]) -> dict[int, float]:
    """Return, for each minute, the latest end of the requests that started in it.

    A request that is longer than `MAX_REQUEST_S` counts only with its start.
    """
    rows = charges.rows
    times_s = np.where(
        rows["request_time_s"] > MAX_REQUEST_S, 0, rows["request_time_s"]
    )
    reaches_s = np.zeros(batch[-1] - batch[0] + 1)
    at = (rows["request_start_s"] // 60).astype(int) - batch[0]
    np.maximum.at(reaches_s, at, rows["request_start_s"] + times_s)
    return {number: float(reaches_s[number - batch[0]]) for number in batch}
