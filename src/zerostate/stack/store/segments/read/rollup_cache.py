"""Per-segment rollups, loaded from the catalog or computed on demand."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from itertools import accumulate
from threading import Lock
from typing import Final, TypeVar, cast, final
from weakref import WeakKeyDictionary, ref

import numpy as np
import pyarrow as pa

from zerostate.errors import StoreCorruptError
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, MetricsQuery
from zerostate.stack.store.model.service_identity import plain_names
from zerostate.stack.store.segments.engine import UnreadableError
from zerostate.stack.store.segments.format.parquet import from_parquet
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.partial_cache import PartialCache
from zerostate.stack.store.segments.read.segment_cache import segment_columns
from zerostate.stack.store.segments.rollups.rollup import Numbers, Rollup
from zerostate.stack.store.segments.rollups.rollup_codec import (
    EncodedRollups,
    decode_rollup,
    decode_service_graph,
    decode_span_counts,
)
from zerostate.stack.store.segments.rollups.service_graph import ServiceGraph
from zerostate.stack.store.segments.rollups.service_graph import merged as merged_graph
from zerostate.stack.store.segments.rollups.span_columns import unique_inverse
from zerostate.stack.store.segments.write import block_table
from zerostate.stack.store.segments.write.catalog import Catalog, Resolution

_DECODED_BYTES: Final = 32 * 10**6
"""Memory for decoded rollups: those of about 20 million spans."""

_SERIES_BYTES: Final = 400

_MIN_MERGED_SEGMENTS: Final = 8
"""Fewer rollups are merged so quickly that the result is not worth caching."""

_MERGE_SEGMENTS: Final = 32

_Aggregate = TypeVar("_Aggregate")


@final
class RollupCache:
    """The source of rollups for metrics queries. Thread-safe.

    Results may cover more than the query selects. A whole-segment rollup is used only
    if the segment falls within one step of the query. Methods raise `UnreadableError`
    if a segment without stored rollups is corrupt, and `StoreUnavailableError` on I/O
    errors.
    """

    def __init__(self, catalog: Catalog, files: SegmentFiles) -> None:
        self._catalog: Final = catalog
        self._files: Final = files
        self.partials: Final = PartialCache()
        """Aggregates that are not in the catalog, and are computed on demand."""
        self._backfill_lock = Lock()
        self._decoded = PartialCache(_DECODED_BYTES)
        self._merge_lock = Lock()
        self._memtable_spans: WeakKeyDictionary[Segment, Rollup] = WeakKeyDictionary()
        self._memtable_calls: WeakKeyDictionary[Segment, ServiceGraph] = (
            WeakKeyDictionary()
        )

    def spans(self, segments: Sequence[Segment], query: MetricsQuery) -> list[Rollup]:
        on_disk = [segment for segment in segments if segment.table is None]
        if query.service is not None or len(on_disk) < _MIN_MERGED_SEGMENTS:
            return self._spans(segments, query)

        def merge(earlier: list[Rollup], new: list[Segment]) -> tuple[Rollup, int]:
            parts = [part.selected(query) for part in self._spans(new, query)]
            rollup = Rollup.union(earlier + parts)
            return rollup, _size_bytes(rollup)

        in_memory = [segment for segment in segments if segment.table is not None]
        name = "services" if query.merges_operations else "operations"
        merged = self._merged(name, query, dict.fromkeys(on_disk), merge)
        return [merged, *self._spans(in_memory, query)]

    def _merged(
        self,
        name: str,
        query: MetricsQuery,
        versions: Mapping[Segment, object],
        merge: Callable[[list[_Aggregate], list[Segment]], tuple[_Aggregate, int]],
    ) -> _Aggregate:
        """Return the aggregate of some files; `merge` extends one and returns its size.

        The requests of a live view arrive together, and repeat a query for a minute.
        """
        minutes = query.first_minute, query.last_minute
        key = name, query.step_minutes, query.environment, minutes[1] - minutes[0]
        with self._merge_lock:
            covered, earlier = {}, []
            if (entry := self._decoded.get(key)) and entry[1][0] == minutes:
                cached = dict(zip(entry[0], entry[1][1], strict=True))
                if cached.items() <= versions.items():
                    covered, earlier = cached, [entry[1][2]]
            if new := [segment for segment in versions if segment not in covered]:
                merged, size_bytes = merge(earlier, new)
                value = minutes, list(versions.values()), merged
                self._decoded.put(key, versions, value, size_bytes)
                return merged
            return cast("_Aggregate", earlier[0])

    def _blocks(
        self, kind: block_table.Kind, segments: Sequence[Segment], query: MetricsQuery
    ) -> Iterator[tuple[list[Segment], tuple[bytes, bytes]]]:
        """Yield the segments and the data of each block that can replace some `segments`."""
        on_disk = {each.number: each for each in segments if each.table is None}
        if not on_disk:
            return
        for numbers in self._catalog.read(partial(block_table.members, kind)).values():
            members = [on_disk[number] for number in numbers if number in on_disk]
            if (
                len(members) == len(numbers)
                and _in_one_step(members, query)
                and (
                    data := self._catalog.read(partial(block_table.load, kind, numbers))
                )
            ):
                yield members, data

    def _spans(self, segments: Sequence[Segment], query: MetricsQuery) -> list[Rollup]:
        rollups, covered = [], set()
        for members, (data, _) in self._blocks("spans", segments, query):
            rollups.append(decode_rollup(data).selected(query))
            covered.update(members)
        names = None if query.service is None else set(plain_names(query.service))
        relevant = [
            segment
            for segment in segments
            if segment not in covered and (names is None or names & _services(segment))
        ]

        present = names and names & set().union(*map(_services, relevant))

        def select(
            column: Resolution, numbers: list[int]
        ) -> Iterator[tuple[int, bytes]]:
            for name in [None] if present is None else present:
                yield from self._catalog.rollups(column, numbers, name)

        on_disk = {each.number: each for each in relevant if each.table is None}
        stored = set(on_disk)
        for column, numbers in _columns(relevant, query):
            for number, rollup in (
                self._of_all_services(column, [on_disk[n] for n in numbers])
                if names is None
                else ((n, decode_rollup(data)) for n, data in select(column, numbers))
            ):
                rollups.append(rollup)
                stored.discard(number)

        def read(number: int) -> list[Rollup]:
            return [decode_rollup(data) for _, data in select("minutes", [number])]

        rollups += self._compute_missing(
            relevant, stored, self._memtable_spans, Rollup.of_spans, read
        )
        return rollups

    def _of_all_services(
        self, column: Resolution, segments: Sequence[Segment]
    ) -> list[tuple[int, Rollup]]:
        rollups, missing, parts = [], {}, defaultdict(list)
        for segment in segments:
            if entry := self._decoded.get((column, ref(segment))):
                rollups.append((segment.number, entry[1]))
            else:
                missing[segment.number] = segment
        for number, data in (
            self._catalog.rollups(column, missing, None) if missing else ()
        ):
            parts[number].append(decode_rollup(data))
        while parts:
            number, services = parts.popitem()
            segment, rollup = missing[number], _joined(services)
            self._decoded.put(
                (column, ref(segment)), [segment], rollup, _size_bytes(rollup)
            )
            rollups.append((number, rollup))
        # In a fixed order, which decides ties for the slowest span.
        return sorted(rollups, key=lambda pair: pair[0])

    def calls(
        self, segments: Sequence[Segment], query: MetricsQuery
    ) -> list[ServiceGraph]:
        missing = {each.number: each for each in segments if each.table is None}
        # Finalisation rewrites the graph of a segment, or only its ends.
        encoded, versions = {}, {}
        for members, row in self._blocks("calls", segments, query):
            encoded[members[0]] = row
            versions.update({missing.pop(each.number): hash(row) for each in members})
        encoded |= {
            missing.pop(number): (data, ends)
            for column, numbers in _columns(list(missing.values()), query)
            for number, data, ends in self._catalog.calls(column, numbers)
        }

        def merge(
            earlier: list[ServiceGraph], new: list[Segment]
        ) -> tuple[ServiceGraph, int]:
            new = [segment for segment in new if segment in encoded]
            # A few at a time, which limits the temporary memory.
            for at in range(0, len(new), _MERGE_SEGMENTS):
                for segment in new[at : at + _MERGE_SEGMENTS]:
                    part = decode_service_graph(*encoded[segment])
                    everything = np.ones(len(part.rollup.series), bool)
                    selected = part.rollup.where(everything, query)
                    earlier.append(replace(part, rollup=selected))
                earlier = [merged_graph(earlier)]
            ends_bytes = sum(each.nbytes for each in earlier[0].ends.values())
            return earlier[0], _size_bytes(earlier[0].rollup) + ends_bytes

        versions |= {segment: hash(row) for segment, row in encoded.items()}
        rollups = [self._merged("calls", query, versions, merge)] if versions else []

        def read(number: int) -> list[ServiceGraph]:
            rows = self._catalog.calls("minutes", [number])
            return [decode_service_graph(data, ends) for _, data, ends in rows]

        rollups += self._compute_missing(
            segments, set(missing), self._memtable_calls, ServiceGraph.of_spans, read
        )
        return rollups

    def minute_counts(self, segment: Segment) -> Numbers:
        """Return two rows: the start minutes of a file's spans, and their number in each."""
        first = segment.first_start_ns // MINUTE_NS
        if first == segment.last_start_ns // MINUTE_NS:
            return np.array([[first], [segment.span_count]])
        stored = self._catalog.rollups("minutes", [segment.number], None)
        parts = [counts for _, data in stored if (counts := decode_span_counts(data))]
        if stored and len(parts) == len(stored):
            minutes, spans = map(np.concatenate, zip(*parts, strict=True))
        else:
            starts_ns = segment_columns(segment, self._files, ["start_ns"])[
                0
            ].to_numpy()
            minutes, spans = starts_ns // MINUTE_NS, None
        distinct, groups = unique_inverse(minutes)
        return np.array([distinct, np.bincount(groups, spans)], np.int64)

    def add(self, segment: Segment) -> pa.Table | None:
        """Backfill the rollups of a segment that was written by an earlier version.

        Returns:
            The segment's table, or None if its rollups already exist.

        Raises:
            StoreCorruptError: The segment is corrupt.
            StoreUnavailableError: An I/O error occurred.
        """
        # Serialised, so that concurrent queries do not repeat the work.
        with self._backfill_lock:
            if self._catalog.has_rollups(segment.number):
                return None
            table = from_parquet(self._files.read(segment))
            self._catalog.add_rollups(segment.number, EncodedRollups.of_spans(table))
            return table

    def _compute_missing(
        self,
        segments: Sequence[Segment],
        missing: set[int],
        cache: WeakKeyDictionary[Segment, _Aggregate],
        compute: Callable[[pa.Table], _Aggregate],
        read: Callable[[int], list[_Aggregate]],
    ) -> Iterator[_Aggregate]:
        """Yield the rollups of the segments that have none in the catalog."""
        for segment in segments:
            if segment.table is not None:
                sums = cache.get(segment)
                if sums is None:
                    sums = cache[segment] = compute(segment.table)
                yield sums
            elif segment.number in missing:
                try:
                    table = self.add(segment)
                except StoreCorruptError as error:
                    raise UnreadableError(str(error), [segment]) from error
                yield from read(segment.number) if table is None else [compute(table)]


def _columns(
    segments: Sequence[Segment], query: MetricsQuery
) -> Iterator[tuple[Resolution, list[int]]]:
    """Group on-disk segments by the rollup resolution that `query` needs."""
    numbers: dict[Resolution, list[int]] = {"whole": [], "minutes": []}
    for segment in segments:
        if segment.table is None:
            is_single_step = _in_one_step([segment], query)
            numbers["whole" if is_single_step else "minutes"].append(segment.number)
    yield from numbers.items()


def _in_one_step(segments: Sequence[Segment], query: MetricsQuery) -> bool:
    first = query.point_of(min(each.first_start_ns for each in segments))
    last = query.point_of(max(each.last_start_ns for each in segments))
    return first is not None and first == last


def _joined(parts: Sequence[Rollup]) -> Rollup:
    """Concatenate the rollups of different services."""
    series = tuple(key for part in parts for key in part.series)
    offsets = accumulate((len(part.series) for part in parts), initial=0)
    indices = [p.series_index + at for p, at in zip(parts, offsets, strict=False)]
    columns = [np.concatenate(indices)] + [
        np.concatenate([getattr(part, field.name) for part in parts])
        for field in fields(Rollup)[2:]
    ]
    return Rollup(series, *columns)


def _size_bytes(rollup: Rollup) -> int:
    columns = (getattr(rollup, field.name) for field in fields(Rollup)[1:])
    return len(rollup.series) * _SERIES_BYTES + sum(
        int(each.nbytes) for each in columns
    )


def _services(segment: Segment) -> set[str]:
    return {service for service, _ in segment.labels.operations.values}
