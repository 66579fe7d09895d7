"""What the spans of a segment add up to, as columns of numbers."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from zerostate.stack.store.span_metrics import (
    BUCKETS_AN_OCTAVE,
    MAX_DURATION_NS,
    MINUTE_NS,
    OTHER_OPERATIONS,
    Durations,
    Exemplar,
    MetricsQuery,
    OperationMetrics,
)

Numbers: TypeAlias = npt.NDArray[Any]

Series: TypeAlias = tuple[str, str, int, int]
"""Service, operation, kind and status."""

_MANTISSA_BITS: Final = 52
_EXPONENT_OF_ONE: Final = 1023
_PLACE_BITS: Final = BUCKETS_AN_OCTAVE.bit_length() - 1
SLOWEST: Final = "V24"
"""How `Rollup.slowest` names a span: the id of its trace, and its own."""

_IDS: Final = {"trace_id": 16, "span_id": 8}

_MAX_SERIES: Final = 1_000
"""Series up to which each has rows of its own. Some senders put an id into each name."""

_DENSE: Final = 8
"""Up to so many possible keys for each given one, counting is faster than sorting."""

_RECURRING: Final = 10
"""Spans with which a series has rows all the same."""


@dataclass(frozen=True, slots=True, eq=False)
class Rollup:
    """A row for each minute and series, sorted by both, with a histogram each.

    Attributes:
        series: What the rows are about.
        of: The number of each row's series.
        minutes: The minute in which its spans started.
        totals_ns: How long they took together.
        slowest_ns: How long the slowest took.
        slowest: Which one that was.
        sizes: How many buckets of its histogram are not empty.
        buckets: The buckets, one row's after the other's.
        counts: How many spans are in each bucket.
    """

    series: tuple[Series, ...]
    of: Numbers
    minutes: Numbers
    totals_ns: Numbers
    slowest_ns: Numbers
    slowest: Numbers
    sizes: Numbers
    buckets: Numbers
    counts: Numbers

    @classmethod
    def of_spans(cls, table: pa.Table) -> "Rollup":
        """Return what the spans of a segment's table add up to."""
        of, series = _series_of_spans(table)
        ids = [_bytes(table[name], width) for name, width in _IDS.items()]
        return cls.of_durations(
            series,
            of,
            (table["start_ns"].to_numpy() // MINUTE_NS).astype(np.int64),
            # Where clocks disagree, a span may end before it begins.
            np.clip(table["duration_ns"].to_numpy(), 0, MAX_DURATION_NS),
            np.concatenate(ids, axis=1).view(SLOWEST)[:, 0],
        )

    @classmethod
    def of_durations(
        cls,
        series: tuple[Series, ...],
        of: Numbers,
        minutes: Numbers,
        durations_ns: Numbers,
        ids: Numbers | None = None,
    ) -> "Rollup":
        """Return what some durations add up to, given the series and minute of each."""
        one = np.ones(len(of), np.int64)
        return _added_up(
            cls(
                series=series,
                of=of,
                minutes=minutes,
                totals_ns=durations_ns,
                slowest_ns=durations_ns,
                slowest=np.zeros(len(of), SLOWEST) if ids is None else ids,
                sizes=one,
                buckets=_buckets_of(durations_ns),
                counts=one,
            )
        )

    @classmethod
    def union(cls, parts: Sequence["Rollup"]) -> "Rollup":
        """Return what the spans of all `parts` add up to."""
        numbers: dict[Series, int] = {}
        of = [
            np.array([numbers.setdefault(s, len(numbers)) for s in one.series], int)[
                one.of
            ]
            for one in parts
        ]
        joined = (
            np.concatenate([getattr(one, name) for one in parts])
            for name in _COLUMNS[1:]
        )
        return _added_up(cls(tuple(numbers), np.concatenate(of), *joined))

    def selected(self, query: MetricsQuery) -> "Rollup":
        """Return the rows that `query` asks for, each at its point in time."""
        among = np.array([query.service in (None, s[0]) for s in self.series], bool)
        fitting = (
            (self.minutes >= query.first_minute)
            & (self.minutes <= query.last_minute)
            & among[self.of]
        )
        # Mostly it is all of them, which need no copy.
        rows: Numbers | slice = slice(None)
        cells: Numbers | slice = slice(None)
        if not fitting.all():
            rows, cells = fitting, np.repeat(fitting, self.sizes)
        step, points = query.step_minutes, self.minutes[rows]
        if step is None:
            points = np.full(len(points), query.first_minute)
        else:
            points = points - (points - query.first_minute) % step
        return Rollup(
            self.series,
            self.of[rows],
            points,
            *(getattr(self, name)[rows] for name in _COLUMNS[2:6]),
            *(getattr(self, name)[cells] for name in _COLUMNS[6:]),
        )

    def metrics(self) -> Iterator[OperationMetrics]:
        """Yield the rows as others see them."""
        ends = np.cumsum(self.sizes).tolist()
        buckets, counts = self.buckets.tolist(), self.counts.tolist()
        begin = 0
        for row, (of, minute, total_ns, slowest_ns, end) in enumerate(
            zip(
                self.of.tolist(),
                self.minutes.tolist(),
                self.totals_ns.tolist(),
                self.slowest_ns.tolist(),
                ends,
                strict=True,
            )
        ):
            service, operation, kind, status = self.series[of]
            ids = self.slowest[row].tobytes()
            yield OperationMetrics(
                minute=minute,
                service=service,
                operation=operation,
                kind=kind,
                status=status,
                durations=Durations(
                    total_ns, tuple(buckets[begin:end]), tuple(counts[begin:end])
                ),
                slowest=Exemplar(slowest_ns, ids[:16], ids[16:]),
            )
            begin = end


_COLUMNS: Final = (
    "of",
    "minutes",
    "totals_ns",
    "slowest_ns",
    "slowest",
    "sizes",
    "buckets",
    "counts",
)


def _added_up(given: Rollup) -> Rollup:
    """Return `given` with one row for each minute and series."""
    if not len(given.of):
        return given
    minutes, minute_of = np.unique(given.minutes, return_inverse=True)
    keys = given.of.astype(np.int64) * len(minutes) + minute_of
    order = np.argsort(keys, kind="stable")
    begins = np.flatnonzero(np.diff(keys[order], prepend=-1))
    row_of = np.empty(len(keys), np.int64)
    row_of[order] = np.repeat(np.arange(len(begins)), np.diff(begins, append=len(keys)))
    found = keys[order][begins]

    slowest_ns = np.maximum.reduceat(given.slowest_ns[order], begins)
    slowest_at = np.empty(len(begins), np.int64)
    candidates = np.flatnonzero(given.slowest_ns == slowest_ns[row_of])
    slowest_at[row_of[candidates]] = candidates

    # Few of all buckets are in use, and a narrow table of them stays in the cache.
    lowest = int(given.buckets.min())
    width = int(given.buckets.max()) - lowest + 1
    cells = np.repeat(row_of * width - lowest, given.sizes)
    cells += given.buckets
    cell_keys, counts = _sums(cells, given.counts, len(begins) * width)
    cell_rows, places = np.divmod(cell_keys, width)
    return Rollup(
        series=given.series,
        of=found // len(minutes),
        minutes=minutes[found % len(minutes)],
        totals_ns=np.add.reduceat(given.totals_ns[order], begins),
        slowest_ns=slowest_ns,
        slowest=given.slowest[slowest_at],
        sizes=np.bincount(cell_rows, minlength=len(begins)),
        buckets=places + lowest,
        counts=counts,
    )


def _sums(keys: Numbers, counts: Numbers, end: int) -> tuple[Numbers, Numbers]:
    """Return the different keys below `end`, sorted, and the sum of each one's counts."""
    if end <= _DENSE * len(keys):
        sums = np.bincount(keys, counts)
        found = np.flatnonzero(sums)
        return found, sums[found].astype(np.int64)
    order = np.argsort(keys)
    begins = np.flatnonzero(np.diff(keys[order], prepend=-1))
    return keys[order][begins], np.add.reduceat(counts[order], begins)


def _buckets_of(durations_ns: Numbers) -> Numbers:
    """Return what `span_metrics.bucket_of` does, read off the numbers as floats."""
    floats = np.maximum(durations_ns, 1).astype(np.float64)
    places = floats.view(np.int64) >> (_MANTISSA_BITS - _PLACE_BITS)
    return places - _EXPONENT_OF_ONE * BUCKETS_AN_OCTAVE


def _series_of_spans(table: pa.Table) -> tuple[Numbers, tuple[Series, ...]]:
    """Return the number of each span's series, and the series."""
    parts = []
    for name in ("service", "operation", "kind", "status"):
        values = table[name].unify_dictionaries().combine_chunks()
        if not pa.types.is_dictionary(values.type):
            values = values.dictionary_encode()
        parts.append((values.indices.to_numpy(), values.dictionary.to_pylist()))
    keys = np.zeros(len(table), np.int64)
    for numbers, values in parts:
        keys = keys * len(values) + numbers
    found, of = np.unique(keys, return_inverse=True)
    columns: list[list[Any]] = []
    for _, values in reversed(parts):
        columns.append([values[one] for one in (found % len(values)).tolist()])
        found //= len(values)
    series = list(zip(*reversed(columns), strict=True))
    if len(series) > _MAX_SERIES:
        for rare in _to_add_up(series, np.bincount(of)):
            service, _, *rest = series[rare]
            series[rare] = (service, OTHER_OPERATIONS, *rest)
        numbers = {one: number for number, one in enumerate(dict.fromkeys(series))}
        of = np.array([numbers[one] for one in series])[of]
        series = list(numbers)
    return of, tuple(series)


def _to_add_up(series: Sequence[Series], span_counts: Numbers) -> Iterator[int]:
    """Yield the numbers of rare series, of as few services as leave `_MAX_SERIES`.

    One service that puts ids into names must not hide the rare operations of the others.
    """
    rare: defaultdict[str, list[int]] = defaultdict(list)
    for number in np.flatnonzero(span_counts < _RECURRING).tolist():
        rare[series[number][0]].append(number)
    left = len(series)
    for numbers in sorted(rare.values(), key=len, reverse=True):
        if left <= _MAX_SERIES:
            return
        yield from numbers
        left -= len(numbers)


def _bytes(ids: pa.ChunkedArray, width: int) -> Numbers:
    data = b"".join(
        chunk.buffers()[1][chunk.offset * width : (chunk.offset + len(chunk)) * width]
        for chunk in ids.chunks
    )
    return np.frombuffer(data, np.uint8).reshape(-1, width)


def metrics_of(
    rollups: Iterable[Rollup], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    """Return the answer to `query` over `rollups`."""
    parts = [one.selected(query) for one in rollups]
    if not parts:
        return ()
    found = Rollup.union(parts).metrics()
    return tuple(sorted(found, key=lambda one: one.key))
