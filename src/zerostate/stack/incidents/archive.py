"""The stored summaries: those of each minute, and the coarser ones that are merged from them."""

import math
import sys
from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple, final

import numpy as np

from zerostate._base.caches import LruCache
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.records import decode_summary, encode_summary
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.measure.messages import (
    CONTEXT_MINUTES,
    with_queue_cells,
)
from zerostate.trace_analysis.incidents.measure.summaries import Summary
from zerostate.trace_analysis.incidents.shared.thresholds import (
    LOOKBACK_STEPS,
    RESOLUTIONS_S,
    STEP_S,
)

LOGS: Final = 0
RUNNING: Final = 1
"""In place of a step length, these mark the summaries of log records and of running spans,
which change independently of those of the stored spans."""

COARSE_S: Final = RESOLUTIONS_S[2]
"""The shortest step that old summaries keep, because holds learn from a week of them."""

_CACHE_BYTES: Final = 24 * 10**6
_MAX_SHARED_SERIES: Final = 50_000
_BLOCK_BYTES: Final = 500

_MIN_STORED_CELLS: Final = 200
"""Minutes with fewer cells are merged again when needed, which is cheaper than storing them."""

_BATCH_CELLS: Final = 200_000
_MIN_MINUTE_CELLS: Final = 100
"""The cells that are evaluated at a time. Even a quiet minute has some overhead."""


class Minute(NamedTuple):
    """What the summary of a minute was made from.

    Attributes:
        spans: The store's count of its spans; -1 if it has to be summarised again.
        logs: The number of its log records of severity ERROR or higher, or -1 likewise.
        running: A number that grows with its long-running requests and their time, or 0.
        cells: The cells of its finest summary; -1 if it was coarse and still awaits one.
        reach_s: The latest end of its requests, whose spans it also depends on.
        stored_s: When it was summarised.
        is_pruned: Whether its spans have expired, and with them its finest summary.
        is_coarse: Whether its steps below `COARSE_S` were dropped to save space.
    """

    spans: int = 0
    logs: int = 0
    running: int = 0
    cells: int = 0
    reach_s: float = 0
    stored_s: float = 0
    is_pruned: bool = False
    is_coarse: bool = False


@final
class SummaryArchive:
    """A block holds one step of a coarse resolution, or a minute of the finest. Methods block."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.minutes = {
            number: Minute._make(fields)
            for number, *fields in database.rows("select * from minutes")
        }
        self.wanted: set[int] = set()
        """The coarse minutes that a replay is waiting for."""
        self._restored_s: dict[int, float] = {}
        self._numbers: list[int] = []
        self._cache = LruCache[tuple[int, int], Summary](_CACHE_BYTES)
        self._known = dict[Series, Series]()
        cursors = database.records("cursors", int)
        self._obsolete_end_s = cursors.get("obsolete_end_s", 0)
        self._obsolete_stored_s = cursors.get("obsolete_stored_s", 0)

    def numbers(self, first_s: float = 0, end_s: float = math.inf) -> list[int]:
        """Return the summarised minutes that overlap a range, in ascending order."""
        if len(self._numbers) != len(self.minutes):
            self._numbers = sorted(self.minutes)
        first, end = (
            bisect_left(self._numbers, s / 60) for s in (first_s - 59.999, end_s)
        )
        return self._numbers[first:end]

    def version(self, first_s: float, end_s: float) -> int:
        """Return a number that grows with the telemetry of a range, and falls as that expires."""
        minutes = map(self.minutes.__getitem__, self.numbers(first_s, end_s))
        return sum(each.spans + each.logs for each in minutes if not each.is_pruned)

    def minute_at(self, at_s: float) -> Minute | None:
        """Return the minute that tells what remains of the summaries of a time, if any do.

        A loss of traffic often starts in a minute without telemetry, which has no entry.
        The preceding minute stands for it. That one may outlive it, so use `has_spans`
        before anything is discarded.
        """
        number = int(at_s // 60)
        return self.minutes.get(number) or self.minutes.get(number - 1)

    def mark_obsolete(self, numbers: Collection[int]) -> None:
        """Record the minutes that keep a summary made by the rules of another version.

        Two upper bounds identify them, because all others are summarised again later.
        """
        if not numbers:
            return
        stored_s = max(self.minutes[each].stored_s for each in numbers)
        self._obsolete_end_s = (max(numbers) + 1) * 60
        self._obsolete_stored_s = math.ceil(stored_s)
        cursors = {
            "obsolete_end_s": self._obsolete_end_s,
            "obsolete_stored_s": self._obsolete_stored_s,
        }
        self._database.update_records("cursors", {}, cursors)

    def obsolete_steps(self, step_s: int, first_s: float, end_s: float) -> list[int]:
        steps = set[int]()
        for number in self.numbers(first_s, min(end_s, self._obsolete_end_s)):
            minute = self.minutes[number]
            if minute.spans > 0 and minute.stored_s <= self._obsolete_stored_s:
                starts_s = range(number * 60, number * 60 + 60, step_s)
                steps.update(each // step_s for each in starts_s)
        return sorted(steps)

    def can_replay(self, change: Change) -> bool:
        return not change.is_expired and self.has_spans(change.start_s)

    def has_spans(self, at_s: float) -> bool:
        """Return whether the finest summary of a time exists, or can be restored."""
        minute = self.minutes.get(int(at_s // 60))
        return minute is not None and not minute.is_pruned

    def batch_end_s(self, step_s: int, first_s: float) -> float:
        # A coarse step has more cells than a fine one, but far fewer than its fine ones together.
        budget = MEMORY.scaled(_BATCH_CELLS) * math.sqrt(step_s / STEP_S)
        for number in self.numbers(first_s):
            budget -= max(self.minutes[number].cells, _MIN_MINUTE_CELLS)
            if budget < 0:
                return number * 60
        return math.inf

    def require(self, step_s: int, first_s: float, end_s: float) -> bool:
        # Detection would take a minute that awaits its summary for one without requests.
        is_summarised = all(
            self.minutes[n].cells >= 0 for n in self.numbers(first_s, end_s)
        )
        if step_s >= COARSE_S:
            return is_summarised
        # The cells of queues depend on the minutes around them.
        margin_s = 2 * 60 * CONTEXT_MINUTES
        first, last = (first_s - margin_s) // COARSE_S, (end_s + margin_s) // COARSE_S
        missing = self._restorable(
            self.numbers(first * COARSE_S, (last + 1) * COARSE_S)
        )
        self.wanted = self.wanted.union(missing)
        return is_summarised and not missing

    def _restorable(self, numbers: Iterable[int]) -> list[int]:
        minutes = self.minutes
        return [n for n in numbers if minutes[n].is_coarse and not minutes[n].is_pruned]

    def summary(self, step_s: int, first_s: float, end_s: float) -> Summary:
        """Return the steps of a range. Coarse minutes have only steps of `COARSE_S` or more."""
        minutes = self.numbers(first_s, end_s)
        if step_s >= COARSE_S:
            return self._merged(step_s, minutes)
        fine = self._fine(step_s, [n for n in minutes if not self.minutes[n].is_coarse])
        if not (coarse := self._restorable(minutes)):
            return fine
        steps = sorted({each * 60 // COARSE_S for each in coarse})
        others = Summary.join(list(self._blocks(COARSE_S, steps).values()))
        is_wanted = np.isin(others.cells["start_s"] // 60, coarse)
        return Summary.join([others._replace(cells=others.cells[is_wanted]), fine])

    def _fine(self, step_s: int, minutes: Sequence[int]) -> Summary:
        if step_s == STEP_S:
            logged = [each for each in minutes if self.minutes[each].logs]
            running = [each for each in minutes if self.minutes[each].running]
            kinds = (STEP_S, minutes), (LOGS, logged), (RUNNING, running)
            return Summary.join(
                [e for kind in kinds for e in self._blocks(*kind).values()]
            )
        own = [self.minutes[each] for each in minutes]
        is_sparse = sum(each.cells for each in own) < _MIN_STORED_CELLS * len(own)
        if is_sparse and not any(each.is_pruned for each in own):
            return self._fine(STEP_S, minutes).coarsened(step_s)
        return self._merged(step_s, minutes)

    def _merged(self, step_s: int, minutes: Sequence[int]) -> Summary:
        """Return the coarse steps of minutes, and store those that had not been merged yet."""
        numbers = sorted({each * 60 // step_s for each in minutes})
        found = self._blocks(step_s, numbers)
        finer_s = RESOLUTIONS_S[RESOLUTIONS_S.index(step_s) - 1]
        missing = [each for each in numbers if each not in found]
        while missing:
            limit_s = self.batch_end_s(finer_s, missing[0] * step_s)
            run = missing[:1]
            for number in missing[1:]:
                previous = numbers[bisect_left(numbers, number) - 1]
                if previous != run[-1] or number * step_s >= limit_s:
                    break
                run.append(number)
            finer = self.summary(finer_s, run[0] * step_s, (run[-1] + 1) * step_s)
            parts = dict(finer.coarsened(step_s).split(step_s))
            built = {number: parts.get(number, Summary()) for number in run}
            for number in run if step_s > COARSE_S else ():
                own = self.numbers(number * step_s, (number + 1) * step_s)
                if all(self.minutes[each].is_coarse for each in own):
                    built[number] = built[number].rounded()
            with self._database.transaction():
                self._put(step_s, built)
            found |= built
            missing = missing[len(run) :]
        return Summary.join(found.pop(each) for each in numbers)

    def update(self, minutes: Mapping[int, Minute]) -> None:
        self.minutes |= minutes
        rows = [(number, *minute) for number, minute in minutes.items()]
        self._database.write(
            "replace into minutes values (?, ?, ?, ?, ?, ?, ?, ?, ?)", rows
        )

    def replace_events(self, kind: int, summaries: Mapping[int, Summary]) -> None:
        """Store summaries of `LOGS` or `RUNNING`."""
        self._put(kind, summaries)
        self._invalidate(summaries)

    def replace_spans(
        self, summaries: Mapping[int, Summary], now_s: float
    ) -> list[int]:
        """Store the summaries of minutes, and return the minutes whose cells have changed.

        These include others, whose messages were consumed in the given minutes.
        """
        first, last = min(summaries), max(summaries)

        def around(minutes: int) -> list[int]:
            return self.numbers((first - minutes) * 60, (last + 1 + minutes) * 60)

        old = self._blocks(STEP_S, around(CONTEXT_MINUTES))
        new = dict(summaries)
        if any(len(each.messages) for each in (*old.values(), *new.values())):
            context = self._blocks(STEP_S, around(2 * CONTEXT_MINUTES)) | new
            for number, queues in with_queue_cells(context, now_s).items():
                if number in new or number in old:
                    new[number] = queues
        changed = {n: each for n, each in new.items() if not _is_same(each, old.get(n))}
        self._put(STEP_S, changed)
        self._invalidate(changed)
        return sorted(changed)

    def prune(self, numbers: Collection[int]) -> None:
        """Drop the finest summaries of minutes, after merging them into the coarser ones."""
        for _, run in groupby(sorted(numbers), lambda each: each // 60):
            hour = next(run) // 60
            own = self.numbers(hour * 3_600, (hour + 1) * 3_600)
            self._merged(60, [n for n in own if not self.minutes[n].is_coarse])
            for step_s in RESOLUTIONS_S[2:]:
                self._merged(step_s, own)
        self._delete([(STEP_S, each) for each in numbers])
        self.update({n: self.minutes[n]._replace(is_pruned=True) for n in numbers})

    def block_sizes(self) -> list[tuple[int, int, int]]:
        """Return the step length, the start and the bytes of each block of spans."""
        return self._database.rows(
            "select step_s, number * max(step_s, 60), length(content) from summaries"
            " where step_s >= ?",
            STEP_S,
        )

    def siblings(self, minute: int) -> list[int]:
        """Return the summarised minutes in the same step of `COARSE_S`."""
        start_s = minute * 60 // COARSE_S * COARSE_S
        return self.numbers(start_s, start_s + COARSE_S)

    def coarsen(self, step: int) -> None:
        """Round a step of `COARSE_S`, and drop the finer summaries within it."""
        own = self.siblings(step * COARSE_S // 60)
        with self._database.transaction():
            self._put(COARSE_S, {step: self._merged(COARSE_S, own).rounded()})
            self._delete([(step_s, n) for step_s in RESOLUTIONS_S[:2] for n in own])
            self._delete(
                [(each, step * COARSE_S // each) for each in RESOLUTIONS_S[3:]]
            )
            self.update({n: self.minutes[n]._replace(is_coarse=True) for n in own})

    def drop_long_steps(self, now_s: float) -> None:
        """Drop the steps above `COARSE_S` that detection has passed. They can be merged again."""
        statement = "select step_s, number from summaries where step_s > ? and number < ? / step_s - ?"
        self._delete(
            self._database.rows(statement, COARSE_S, now_s, LOOKBACK_STEPS + 2)
        )

    def restore(self, summaries: Mapping[int, Summary], now_s: float) -> None:
        """Store the summaries of coarse minutes whose spans have not changed."""
        with self._database.transaction():
            self.replace_spans(summaries, now_s)
            self.update(
                {n: self.minutes[n]._replace(is_coarse=False) for n in summaries}
            )
        self._restored_s |= {each * 60 // COARSE_S: now_s for each in summaries}
        self.wanted = self.wanted.difference(summaries)

    def restored_since(self, first_s: float) -> set[int]:
        """Return the steps of `COARSE_S` that were restored since a time, and forget others."""
        self._restored_s = {n: s for n, s in self._restored_s.items() if s >= first_s}
        return set(self._restored_s)

    def remove(self, numbers: Collection[int]) -> None:
        """Drop minutes, and the coarse steps that have no others."""
        self._database.write("delete from minutes where minute = ?", zip(numbers))
        for number in numbers:
            del self.minutes[number]
        self._numbers = []
        keys = [(kind, each) for kind in (LOGS, RUNNING, STEP_S) for each in numbers]
        for step_s in RESOLUTIONS_S[1:]:
            steps = {each * 60 // step_s for each in numbers}
            keys += [
                (step_s, n)
                for n in steps
                if not self.numbers(n * step_s, (n + 1) * step_s)
            ]
        self._delete(keys)

    def _invalidate(self, minutes: Iterable[int]) -> None:
        keys = set[tuple[int, int]]()
        for minute in minutes:
            # A step that is being restored could not be merged again.
            is_whole = not any(self.minutes[n].is_coarse for n in self.siblings(minute))
            lengths_s = RESOLUTIONS_S[1:] if is_whole else RESOLUTIONS_S[1:2]
            keys.update((each, minute * 60 // each) for each in lengths_s)
        self._delete(keys)

    def _delete(self, keys: Collection[tuple[int, int]]) -> None:
        self._database.write(
            "delete from summaries where step_s = ? and number = ?", keys
        )
        for key in keys:
            self._cache.discard(key)

    def _put(self, step_s: int, summaries: Mapping[int, Summary]) -> None:
        rows = [(step_s, n, encode_summary(each)) for n, each in summaries.items()]
        self._database.write("replace into summaries values (?, ?, ?)", rows)
        for number, summary in summaries.items():
            self._remember(step_s, number, summary)

    def _blocks(self, step_s: int, numbers: Sequence[int]) -> dict[int, Summary]:
        cached = {number: self._cache.get((step_s, number)) for number in numbers}
        if missing := [number for number, each in cached.items() if each is None]:
            for number, content in self._database.rows(
                "select number, content from summaries where step_s = ? and number between ? and ?",
                *(step_s, missing[0], missing[-1]),
            ):
                if cached.get(number, Summary()) is None:
                    summary = decode_summary(content)
                    cached[number] = self._remember(step_s, number, summary)
        return {number: each for number, each in cached.items() if each is not None}

    def _remember(self, step_s: int, number: int, summary: Summary) -> Summary:
        """Cache a block. Blocks share their series, whose names take more than their cells."""
        if len(self._known) > _MAX_SHARED_SERIES:
            self._known.clear()
        known = len(self._known)
        series = [self._known.setdefault(each, each) for each in summary.series]
        summary = Summary(series, summary.cells.copy(), summary.messages.copy())
        size_bytes = (
            summary.cells.nbytes + summary.messages.nbytes + sys.getsizeof(series)
        )
        size_bytes += _BLOCK_BYTES * (1 + len(self._known) - known)
        self._cache.put((step_s, number), summary, size_bytes)
        return summary


def _is_same(one: Summary, other: Summary | None) -> bool:
    return (
        other is not None
        and list(one.series) == list(other.series)
        and one.cells.tobytes() == other.cells.tobytes()
        and one.messages.tobytes() == other.messages.tobytes()
    )
