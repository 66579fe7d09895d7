"""Rollups: per-minute span counts and duration histograms in columnar form."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from zerostate.stack.store.aggregates.span_metrics import (
    BUCKETS_PER_OCTAVE,
    MAX_DURATION_NS,
    MINUTE_NS,
    OTHER_OPERATIONS,
    Durations,
    Exemplar,
    MetricsQuery,
    OperationMetrics,
    sorted_metrics,
)
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.segments.format.arrays import ids_of
from zerostate.stack.store.segments.rollups.span_columns import (
    DENSE,
    encoded,
    services_of,
    unique_inverse,
    weights_of,
)

Numbers: TypeAlias = npt.NDArray[Any]

Series: TypeAlias = tuple[Any, ...]
"""A key of strings and integers.

For spans: service name, operation, kind, status, namespace and environment.
"""

_MANTISSA_BITS: Final = 52
_EXPONENT_OF_ONE: Final = 1023
_SUB_BUCKET_BITS: Final = BUCKETS_PER_OCTAVE.bit_length() - 1
SLOWEST: Final = "V24"
"""The dtype of `Rollup.slowest`: a trace id followed by a span id."""

_IDS: Final = {"trace_id": "V16", "span_id": "V8"}

_MAX_SERIES: Final = 1_000
"""Cardinality limit per segment. Some clients put ids in span names."""

_MIN_FREQUENT_SPANS: Final = 10
"""Minimum span count for a series to be exempt from the cardinality limit."""


@dataclass(frozen=True, slots=True, eq=False)
class Rollup:
    """A table with one row and histogram per series and minute, sorted in that order.

    Attributes:
        series: The distinct series.
        series_index: Each row's index into `series`.
        minutes: The minute in which the row's spans started.
        totals_ns: The weighted sum of their durations.
        slowest_ns: The maximum duration.
        slowest: The ids of the slowest span.
        estimated: Whether any of the spans has a sampling weight other than 1.
        sizes: The number of non-empty buckets in the row's histogram.
        buckets: The bucket indices of all rows, concatenated.
        counts: The total weight of each bucket. Like `totals_ns`, it holds integers
            unless spans were sampled.
    """

    series: tuple[Series, ...]
    series_index: Numbers
    minutes: Numbers
    totals_ns: Numbers
    slowest_ns: Numbers
    slowest: Numbers
    estimated: Numbers
    sizes: Numbers
    buckets: Numbers
    counts: Numbers

    @classmethod
    def of_spans(cls, table: pa.Table) -> "Rollup":
        series_index, series = _series_of_spans(table)
        ids = np.empty(len(table), [*_IDS.items()])
        for name, kind in _IDS.items():
            ids[name] = ids_of(table[name], kind)
        return cls.of_durations(
            series,
            series_index,
            (table["start_ns"].to_numpy() // MINUTE_NS).astype(np.int64),
            # Clock skew can make a duration negative.
            np.clip(table["duration_ns"].to_numpy(), 0, MAX_DURATION_NS),
            ids.view(SLOWEST),
            weights=weights_of(table),
        )

    @classmethod
    def of_durations(
        cls,
        series: tuple[Series, ...],
        series_index: Numbers,
        minutes: Numbers,
        durations_ns: Numbers,
        ids: Numbers | None = None,
        *,
        weights: Numbers | None = None,
    ) -> "Rollup":
        """Aggregate durations, given the series index, minute and weight of each."""
        ones = np.ones(len(series_index), np.int64)
        counts = ones if weights is None or (weights == 1).all() else weights
        return _aggregate(
            cls(
                series=series,
                series_index=series_index,
                minutes=minutes,
                totals_ns=durations_ns * counts,
                slowest_ns=durations_ns,
                slowest=np.zeros(len(series_index), SLOWEST) if ids is None else ids,
                estimated=counts != 1,
                sizes=ones,
                buckets=_buckets_of(durations_ns),
                counts=counts,
            )
        )

    @classmethod
    def union(cls, parts: Sequence["Rollup"]) -> "Rollup":
        """Merge rollups, combining rows with the same series and minute."""
        index_of: dict[Series, int] = {}
        series_index = [
            np.array([index_of.setdefault(s, len(index_of)) for s in part.series], int)[
                part.series_index
            ]
            for part in parts
        ]
        joined = (
            np.concatenate([getattr(part, name) for part in parts])
            for name in _COLUMNS[1:]
        )
        return _aggregate(cls(tuple(index_of), np.concatenate(series_index), *joined))

    def selected(self, query: MetricsQuery) -> "Rollup":
        """Return the rows that match `query`, with minutes aligned to its steps."""
        series_mask = np.ones(len(self.series), bool)
        if query.service is not None or query.environment is not None:
            series_mask[:] = [query.selects(_service(key)) for key in self.series]
        rollup = self.where(series_mask, query)
        if query.merges_operations:
            # `union` combines the rows of equal series.
            series = tuple((key[0], "", *key[2:]) for key in self.series)
            return replace(rollup, series=series)
        return rollup

    def where(self, series_mask: Numbers, query: MetricsQuery) -> "Rollup":
        """Like `selected`, but choose the series by a mask instead of by service."""
        mask = (
            (self.minutes >= query.first_minute)
            & (self.minutes <= query.last_minute)
            & series_mask[self.series_index]
        )
        # Usually all rows match, and a slice avoids the copy.
        rows: Numbers | slice = slice(None)
        cells: Numbers | slice = slice(None)
        if not mask.all():
            rows, cells = mask, np.repeat(mask, self.sizes)
        step, points = query.step_minutes, self.minutes[rows]
        if step is None:
            points = np.full(len(points), query.first_minute)
        else:
            points = points - (points - query.first_minute) % step
        return Rollup(
            self.series,
            self.series_index[rows],
            points,
            *(getattr(self, name)[rows] for name in _COLUMNS[2:7]),
            *(getattr(self, name)[cells] for name in _COLUMNS[7:]),
        )

    def rows(self) -> Iterator[tuple[Series, int, Durations, Exemplar]]:
        """Yield the series, minute, histogram and slowest span of each row."""
        buckets, counts = self.buckets.tolist(), self.counts.tolist()
        start = 0
        for index, minute, total_ns, slowest_ns, ids, is_estimate, size in zip(
            *(getattr(self, name).tolist() for name in _COLUMNS[:7]), strict=True
        ):
            cells = slice(start, start := start + size)
            durations = Durations(
                round(total_ns),
                tuple(buckets[cells]),
                tuple(counts[cells]),
                is_estimate,
            )
            slowest = Exemplar(slowest_ns, ids[:16], ids[16:])
            yield self.series[index], minute, durations, slowest

    def metrics(self) -> Iterator[OperationMetrics]:
        for series, minute, durations, slowest in self.rows():
            service = _service(series)
            yield OperationMetrics(
                minute=minute,
                service=service.name,
                namespace=service.namespace,
                environment=service.environment,
                operation=series[1],
                kind=series[2],
                status=series[3],
                durations=durations,
                slowest=slowest,
            )


def _service(series: Series) -> Service:
    return Service(series[0], *series[4:6])


_COLUMNS: Final = (
    "series_index",
    "minutes",
    "totals_ns",
    "slowest_ns",
    "slowest",
    "estimated",
    "sizes",
    "buckets",
    "counts",
)


def _aggregate(rollup: Rollup) -> Rollup:
    """Combine the rows of `rollup` that have the same series and minute."""
    if not len(rollup.series_index):
        return rollup
    minutes, minute_of = unique_inverse(rollup.minutes)
    keys = rollup.series_index.astype(np.int64) * len(minutes) + minute_of
    row_keys, row_of = unique_inverse(keys)
    size = len(row_keys)

    totals_ns = np.zeros(size, rollup.totals_ns.dtype)
    np.add.at(totals_ns, row_of, rollup.totals_ns)
    slowest_ns = np.zeros(size, rollup.slowest_ns.dtype)
    np.maximum.at(slowest_ns, row_of, rollup.slowest_ns)
    slowest_at = np.empty(size, np.int64)
    candidates = np.flatnonzero(rollup.slowest_ns == slowest_ns.take(row_of))
    slowest_at[row_of[candidates]] = candidates
    estimated = np.zeros(size, bool)
    estimated[row_of[rollup.estimated]] = True

    # Few buckets are in use, and a narrow table stays in the CPU cache.
    lowest = int(rollup.buckets.min())
    width = int(rollup.buckets.max()) - lowest + 1
    cells = row_of * width - lowest
    if len(cells) < len(rollup.buckets):
        cells = np.repeat(cells, rollup.sizes)
    cells += rollup.buckets
    cell_keys, counts = _sum_by_key(cells, rollup.counts, size * width)
    cell_rows, bucket_offsets = np.divmod(cell_keys, width)
    return Rollup(
        series=rollup.series,
        series_index=row_keys // len(minutes),
        minutes=minutes[row_keys % len(minutes)],
        totals_ns=totals_ns,
        slowest_ns=slowest_ns,
        slowest=rollup.slowest[slowest_at],
        estimated=estimated,
        sizes=np.bincount(cell_rows, minlength=size),
        buckets=bucket_offsets + lowest,
        counts=counts,
    )


def _sum_by_key(keys: Numbers, counts: Numbers, end: int) -> tuple[Numbers, Numbers]:
    """Return the sorted distinct keys, all below `end`, and the total count of each."""
    if end <= DENSE * len(keys):
        sums = np.bincount(keys, counts)
        distinct = np.flatnonzero(sums != 0)
        return distinct, sums[distinct].astype(np.result_type(counts, np.int64))
    if counts.dtype == np.int64 and (counts == 1).all():
        # Sorting is several times as fast as `argsort`, especially for narrow integers.
        narrow = keys.astype(np.int32) if end < 2**31 else keys
        distinct, sums = np.unique(narrow, return_counts=True)
        return distinct.astype(np.int64), sums
    order = np.argsort(keys)
    starts = np.flatnonzero(np.diff(keys[order], prepend=-1))
    return keys[order][starts], np.add.reduceat(counts[order], starts)


def _buckets_of(durations_ns: Numbers) -> Numbers:
    """Vectorised `span_metrics.bucket_of`, computed from the floats' bit patterns."""
    floats = np.maximum(durations_ns, 1).astype(np.float64)
    high_bits = floats.view(np.int64) >> (_MANTISSA_BITS - _SUB_BUCKET_BITS)
    return high_bits - _EXPONENT_OF_ONE * BUCKETS_PER_OCTAVE


def _series_of_spans(table: pa.Table) -> tuple[Numbers, tuple[Series, ...]]:
    """Return the series index of each span, and the distinct series."""
    parts: list[tuple[Numbers, list[Any]]] = [services_of(table)]
    parts += (encoded(table[name]) for name in ("operation", "kind", "status"))
    keys = np.zeros(len(table), np.int64)
    for numbers, values in parts:
        keys = keys * len(values) + numbers
    distinct, series_index = unique_inverse(keys)
    columns: list[list[Any]] = []
    for _, values in reversed(parts):
        columns.append([values[code] for code in (distinct % len(values)).tolist()])
        distinct //= len(values)
    series: list[Series] = [
        (service.name, operation, kind, status, service.namespace, service.environment)
        for status, kind, operation, service in zip(*columns, strict=True)
    ]
    if len(series) > _MAX_SERIES:
        for rare in _series_to_collapse(series, np.bincount(series_index)):
            service, _, *rest = series[rare]
            series[rare] = (service, OTHER_OPERATIONS, *rest)
        merged = {key: number for number, key in enumerate(dict.fromkeys(series))}
        series_index = np.array([merged[key] for key in series])[series_index]
        series = list(merged)
    return series_index, tuple(series)


def _series_to_collapse(
    series: Sequence[Series], span_counts: Numbers
) -> Iterator[int]:
    """Yield the indices of rare series to collapse in order to reach `_MAX_SERIES`.

    As few services as possible are affected, so that one service with ids in its span
    names does not hide the rare operations of the others.
    """
    rare: defaultdict[Service, list[int]] = defaultdict(list)
    for number in np.flatnonzero(span_counts < _MIN_FREQUENT_SPANS).tolist():
        rare[_service(series[number])].append(number)
    remaining = len(series)
    for numbers in sorted(rare.values(), key=len, reverse=True):
        if remaining <= _MAX_SERIES:
            return
        yield from numbers
        remaining -= len(numbers)


def metrics_of(
    rollups: Iterable[Rollup], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    parts = [rollup.selected(query) for rollup in rollups]
    if not parts:
        return ()
    return sorted_metrics(Rollup.union(parts).metrics())
