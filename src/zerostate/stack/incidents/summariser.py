"""The upkeep of the summaries as telemetry arrives, expires or is deleted."""

import asyncio
import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from time import monotonic
from typing import Final, final

import numpy as np

from zerostate.stack.incidents.archive import LOGS, RUNNING, Minute, SummaryArchive
from zerostate.stack.incidents.database import Database
from zerostate.stack.incidents.error_logs import error_counts, summarise_errors
from zerostate.stack.incidents.hanging_requests import HangingRequests
from zerostate.stack.incidents.presence import Presence
from zerostate.stack.incidents.sources import Sources
from zerostate.stack.incidents.span_reader import MARGIN_S, SpanReader, batches
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import LogQuery
from zerostate.trace_analysis.changes.detector.replay import Position
from zerostate.trace_analysis.changes.isolation import Problems
from zerostate.trace_analysis.changes.measure.charges import Charges
from zerostate.trace_analysis.changes.measure.summaries import Summary, summarise
from zerostate.trace_analysis.changes.thresholds import MAX_REQUEST_S
from zerostate.units import NS_PER_S

RECENT_S: Final = 600
"""Logs and metrics of an import are awaited for this long after its spans."""

SLICE_S: Final = 5
"""A backlog is summarised for this long, and then evaluated, so that new data does not wait."""

LIVE_S: Final = 240
"""Telemetry of at most this age does not count against the slice. Steady traffic changes it
in every round, so a busy stack would never get to the backlog."""

_STALE: Final = -1


@final
class Summariser:
    """The summaries of a stack, and the position of detection in them.

    Both change in the same transactions, so a crash leaves no summary unevaluated.

    Attributes:
        counts: The spans of each minute, as last reported by the store.
        backlog: The spans that remain to be summarised.
    """

    def __init__(
        self, database: Database, sources: Sources, problems: Problems
    ) -> None:
        """Load the stored state. Blocks."""
        self._database, self._sources = database, sources
        self._problems = problems
        self.archive: Final = SummaryArchive(database)
        self.presence: Final = Presence(database)
        self.reader: Final = SpanReader(sources.samples, problems)
        self.position = database.facts("position", Position).get("", Position())
        self.counts: Mapping[int, int] = {}
        self.backlog = 0
        self.hanging = HangingRequests(sources.running)
        self._pending: set[int] | None = None
        self._arrivals: object = object()
        self._oldest_log_s = 0.0

    def is_pending(self, first_s: float, last_s: float) -> bool:
        """Return whether spans of a range have yet to be summarised."""
        minutes = range(int(first_s // 60), int(last_s // 60) + 1)
        return any(each in minutes for each in self._pending or ())

    def save_position(self) -> None:
        self._database.update_facts("position", {}, {"": self.position})

    async def refresh(self, now_s: float) -> bool:
        """Summarise what has changed, newest first. Return whether anything has."""
        counts = await self._sources.samples.minute_counts()
        if counts is not self.counts or self._pending is None:
            earlier, self.counts = self.counts, counts
            self._pending = await asyncio.to_thread(self._mark_stale, earlier)
        # A minute from a clock that is ahead waits until its time has come.
        due = {each for each in self._pending if each * 60 <= now_s}
        self.backlog = sum(counts.get(each, 0) for each in due)
        has_changed, deadline_s = bool(due), math.inf
        while due and monotonic() < deadline_s:
            batch = next(batches(due, counts))
            if batch[0] * 60 < now_s - LIVE_S:
                deadline_s = min(deadline_s, monotonic() + SLICE_S)
            charges = await self.reader.read(batch, counts)
            later = await asyncio.to_thread(self._store, batch, charges, now_s)
            self._pending = (self._pending | later).difference(batch)
            due = (due | {each for each in later if each * 60 <= now_s}).difference(
                batch
            )
            self.backlog = sum(counts.get(each, 0) for each in due)
        arrivals = self._sources.arrivals()
        if has_changed or arrivals is None or arrivals != self._arrivals:
            self._arrivals = arrivals
            with self._problems.isolate("the summary of log records"):
                minutes = self._recent_minutes(now_s)
                has_changed |= await self._refresh_logs(minutes, now_s)
        return await self._refresh_running(now_s) or has_changed

    def _mark_stale(self, earlier: Mapping[int, int]) -> set[int]:
        """Return the minutes to summarise, including those whose requests have new spans."""
        minutes, counts = self.archive.minutes, self.counts
        # A count also falls when copies are merged, so it need not reach the summarised one.
        grown = [
            number
            for number, count in counts.items()
            if number not in minutes
            or count > min(minutes[number].spans, earlier.get(number, count))
            if minutes.get(number, Minute()).spans != _STALE
            or count > earlier.get(number, 0)
        ]
        # A few late spans must not replace the summary of a minute whose spans have expired.
        grown = [
            n
            for n in grown
            if n not in minutes
            or not minutes[n].is_pruned
            or 2 * counts[n] >= minutes[n].spans
        ]
        self.invalidate([*grown, *self._dependants(grown)])
        return {*grown, *(n for n, each in minutes.items() if each.spans == _STALE)}

    def _dependants(self, changed: Collection[int]) -> set[int]:
        """Return the other minutes whose requests may have parents or children in `changed`."""
        minutes, found = self.archive.minutes, set()
        for number in changed:
            earlier = range(number - 2 - MAX_REQUEST_S // 60, number)
            found |= {
                each
                for each in earlier
                if each in minutes and minutes[each].reach_s + MARGIN_S >= number * 60
            }
        return found.difference(changed)

    def invalidate(self, numbers: Iterable[int]) -> None:
        """Have minutes summarised again, unless their spans have expired. Blocks."""
        minutes = self.archive.minutes
        stale = {
            number: minutes[number]._replace(spans=_STALE)
            for number in numbers
            if number in minutes and minutes[number].spans != _STALE
            if not minutes[number].is_pruned
        }
        if stale:
            with self._database.transaction():
                self.archive.update(stale)

    def _store(self, batch: Sequence[int], charges: Charges, now_s: float) -> set[int]:
        """Store the summaries of a batch, and return the later minutes that it outdates."""
        summaries = dict.fromkeys(batch, Summary())
        with CPU_LIMITER, self._problems.isolate("the summary of some minutes"):
            summaries |= dict(summarise(charges).split(60))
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
            self.presence.remove(batch)
            self.presence.add(charges)
            with CPU_LIMITER:
                changed = self.archive.replace_spans(
                    {n: summaries[n] for n in batch}, now_s
                )
            self._outdate(changed)
        return {each for each in later if self.archive.minutes[each].spans == _STALE}

    def _outdate(self, minutes: Iterable[int]) -> None:
        self.position.invalidate((each * 60, each * 60 + 60) for each in minutes)
        self.save_position()

    def _recent_minutes(self, now_s: float) -> tuple[int, int]:
        """Return the range of the last minutes, and of those that were just summarised."""
        recent = (
            n for n, e in self.archive.minutes.items() if e.stored_s > now_s - RECENT_S
        )
        return min([int(now_s - RECENT_S) // 60, *recent]), int(now_s) // 60

    async def _refresh_logs(
        self,
        minutes: tuple[int, int],
        now_s: float,
        differs: Callable[[int, int], bool] = int.__gt__,
    ) -> bool:
        logs = self._sources.logs
        if logs is None:
            return False
        counts, known = await error_counts(logs, *minutes), self.archive.minutes
        numbers = {
            *counts,
            *self.archive.numbers(minutes[0] * 60, minutes[1] * 60 + 60),
        }
        old = {number: known.get(number, Minute(stored_s=now_s)) for number in numbers}
        changed = sorted(n for n in numbers if differs(counts[n], old[n].logs))
        if not changed:
            return False
        summaries = await summarise_errors(logs, changed, counts)
        new = {number: old[number]._replace(logs=counts[number]) for number in changed}
        await asyncio.to_thread(self._store_events, LOGS, new, summaries)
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
            self.archive.replace_events(kind, summaries)
            self._outdate(minutes)

    async def note_expired_logs(self, now_s: float) -> None:
        """Remember where the log records begin, so that a deletion can tell them from its own."""
        if self._sources.logs and any(
            each.logs for each in self.archive.minutes.values()
        ):
            page = await self._sources.logs.find(LogQuery(oldest_first=True, limit=1))
            if not page.is_partial:
                times_s = (each.record.time_ns / NS_PER_S for each in page.logs)
                self._oldest_log_s = min(times_s, default=now_s)

    def drop_expired(self) -> None:
        """Drop the summaries of expired telemetry, which a deletion cannot search. Blocks."""
        minutes = self.archive.minutes
        pruned = [number for number, each in minutes.items() if each.is_pruned]
        unlogged = {
            number: each._replace(logs=0)
            for number, each in minutes.items()
            if each.logs
            and not each.is_pruned
            and (number + 1) * 60 <= self._oldest_log_s
        }
        with self._database.transaction():
            self.archive.update(unlogged)
            self.archive.replace_events(
                LOGS, dict.fromkeys([*unlogged, *pruned], Summary())
            )
            self.archive.remove(pruned)
            self.presence.remove(pruned)

    async def shrunken(self) -> list[int]:
        """Return the minutes that have lost spans or log records since they were summarised."""
        counts, minutes = (
            await self._sources.samples.minute_counts(),
            self.archive.minutes,
        )
        found = {
            n
            for n, e in minutes.items()
            if counts.get(n, 0) < e.spans and not e.is_pruned
        }
        logged = [number for number, each in minutes.items() if each.logs]
        if logged and self._sources.logs:
            logs = await error_counts(self._sources.logs, min(logged), max(logged))
            found |= {
                number for number in logged if logs[number] < minutes[number].logs
            }
        return sorted(found)

    async def forget(self, numbers: Sequence[int], now_s: float) -> None:
        """Summarise minutes again from the telemetry that a deletion has left."""
        stale = {*numbers, *self._dependants(numbers), *(each + 1 for each in numbers)}
        await asyncio.to_thread(self.invalidate, stale)
        self._pending = None
        await self._refresh_logs((numbers[0], numbers[-1]), now_s, int.__ne__)

    def expire(self, oldest_s: float) -> bool:
        """Coarsen the minutes whose spans are gone, and drop the old ones among them. Blocks."""
        minutes = self.archive.minutes
        gone = [
            n for n, e in minutes.items() if n not in self.counts and e.spans != _STALE
        ]
        old = {n for n in gone if min(n * 60 + 60, minutes[n].stored_s) < oldest_s}
        pruned = [
            n
            for n in gone
            if n not in old and minutes[n].spans and not minutes[n].is_pruned
        ]
        if old or pruned:
            with self._database.transaction():
                self.archive.prune(pruned)
                self.archive.remove(old)
                self.presence.remove(old)
        return bool(old or pruned)


def _reaches_s(charges: Charges, batch: Sequence[int]) -> dict[int, float]:
    """Return the latest end of the requests of each minute that can have children."""
    rows = charges.rows
    times_s = np.where(
        rows["request_time_s"] > MAX_REQUEST_S, 0, rows["request_time_s"]
    )
    reaches_s = np.zeros(batch[-1] - batch[0] + 1)
    at = (rows["request_start_s"] // 60).astype(int) - batch[0]
    np.maximum.at(reaches_s, at, rows["request_start_s"] + times_s)
    return {number: float(reaches_s[number - batch[0]]) for number in batch}
