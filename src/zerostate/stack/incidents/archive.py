"""The stored summaries: those of each minute, and the coarser ones that are merged from them."""

import math
import sys
from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple, final

from zerostate._base.caches import LruCache
from zerostate.stack.incidents.database import Database
from zerostate.stack.incidents.records import decode_summary, encode_summary
from zerostate.trace_analysis.changes.detector.records import Change
from zerostate.trace_analysis.changes.measure.charges import Series
from zerostate.trace_analysis.changes.measure.messages import (
    CONTEXT_MINUTES,
    with_queue_cells,
)
from zerostate.trace_analysis.changes.measure.summaries import Summary
from zerostate.trace_analysis.changes.thresholds import RESOLUTIONS_S, STEP_S

LOGS: Final = 0
RUNNING: Final = 1
"""In place of a step length, these mark the summaries of log records and of running spans,
which change independently of those of the stored spans."""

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
        logs: The number of its log records of severity ERROR or higher.
        running: A number that grows with its long-running requests and their time, or 0.
        reach_s: The latest end of its requests, whose spans it also depends on.
        stored_s: When it was summarised.
        is_pruned: Whether its spans have expired, and with them its finest summary.
    """

    spans: int = 0
    logs: int = 0
    running: int = 0
    cells: int = 0
    reach_s: float = 0
    stored_s: float = 0
    is_pruned: bool = False


@final
class SummaryArchive:
    """A block holds one step of a coarse resolution, or a minute of the finest. Methods block."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.minutes = {
            number: Minute._make(fields)
            for number, *fields in database.rows("select * from minutes")
        }
        self._numbers: list[int] = []
        self._cache = LruCache[tuple[int, int], Summary](_CACHE_BYTES)
        self._known = dict[Series, Series]()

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

    def can_replay(self, change: Change) -> bool:
        return not change.is_expired and self.has_spans(change.start_s)

    def has_spans(self, at_s: float) -> bool:
        """Return whether the finest summary of a time exists."""
        minute = self.minutes.get(int(at_s // 60))
        return minute is not None and not minute.is_pruned

    def batch_end_s(self, step_s: int, first_s: float) -> float:
        # A coarse step has more cells than a fine one, but far fewer than its fine ones together.
        budget = _BATCH_CELLS * math.sqrt(step_s / STEP_S)
        for number in self.numbers(first_s):
            budget -= max(self.minutes[number].cells, _MIN_MINUTE_CELLS)
            if budget < 0:
                return number * 60
        return math.inf

    def summary(self, step_s: int, first_s: float, end_s: float) -> Summary:
        minutes = self.numbers(first_s, end_s)
        if step_s == STEP_S:
            logged = [each for each in minutes if self.minutes[each].logs]
            running = [each for each in minutes if self.minutes[each].running]
            kinds = (STEP_S, minutes), (LOGS, logged), (RUNNING, running)
            return Summary.join(
                [e for kind in kinds for e in self._blocks(*kind).values()]
            )
        own = [self.minutes[each] for each in minutes]
        is_sparse = sum(each.cells for each in own) < _MIN_STORED_CELLS * len(own)
        if (
            step_s == RESOLUTIONS_S[1]
            and is_sparse
            and not any(e.is_pruned for e in own)
        ):
            return self.summary(STEP_S, first_s, end_s).coarsened(step_s)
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
            built = dict.fromkeys(run, Summary()) | dict(
                finer.coarsened(step_s).split(step_s)
            )
            with self._database.transaction():
                self._put(step_s, built)
            found |= built
            missing = missing[len(run) :]
        return Summary.join([found[each] for each in numbers])

    def update(self, minutes: Mapping[int, Minute]) -> None:
        self.minutes |= minutes
        rows = [(number, *minute) for number, minute in minutes.items()]
        self._database.write(
            "replace into minutes values (?, ?, ?, ?, ?, ?, ?, ?)", rows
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
            for step_s in RESOLUTIONS_S[1:]:
                self._merged(step_s, self.numbers(hour * 3_600, (hour + 1) * 3_600))
        self._delete([(STEP_S, each) for each in numbers])
        self.update({n: self.minutes[n]._replace(is_pruned=True) for n in numbers})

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
        self._delete(
            {(s, each * 60 // s) for each in minutes for s in RESOLUTIONS_S[1:]}
        )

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
