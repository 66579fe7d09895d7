"""Per-segment rollups, loaded from the catalog or computed on demand."""

from collections.abc import Callable, Iterator, Sequence
from threading import Lock
from typing import Final, TypeVar, final
from weakref import WeakKeyDictionary

import pyarrow as pa

from zerostate.errors import StoreCorruptError
from zerostate.stack.store.segments.engine import UnreadableError
from zerostate.stack.store.segments.format.parquet import from_parquet
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.rollups.rollup import Rollup
from zerostate.stack.store.segments.rollups.rollup_codec import (
    EncodedRollups,
    decode_rollup,
    decode_service_graph,
)
from zerostate.stack.store.segments.rollups.service_graph import ServiceGraph
from zerostate.stack.store.segments.write.catalog import Catalog, Resolution
from zerostate.stack.store.service_identity import plain_names
from zerostate.stack.store.span_metrics import MetricsQuery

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
        self._backfill_lock = Lock()
        self._memtable_spans: WeakKeyDictionary[Segment, Rollup] = WeakKeyDictionary()
        self._memtable_calls: WeakKeyDictionary[Segment, ServiceGraph] = (
            WeakKeyDictionary()
        )

    def spans(self, segments: Sequence[Segment], query: MetricsQuery) -> list[Rollup]:
        names = None if query.service is None else set(plain_names(query.service))
        relevant = [
            segment
            for segment in segments
            if names is None or names & _services(segment)
        ]

        present = names and names & set().union(*map(_services, relevant))

        def select(
            column: Resolution, numbers: list[int]
        ) -> Iterator[tuple[int, bytes]]:
            for name in [None] if present is None else present:
                yield from self._catalog.rollups(column, numbers, name)

        stored = {segment.number for segment in relevant if segment.table is None}
        rollups = []
        for column, numbers in _columns(relevant, query):
            for number, data in select(column, numbers):
                rollups.append(decode_rollup(data))
                stored.discard(number)

        def read(number: int) -> list[Rollup]:
            return [decode_rollup(data) for _, data in select("minutes", [number])]

        rollups += self._compute_missing(
            relevant, stored, self._memtable_spans, Rollup.of_spans, read
        )
        return rollups

    def calls(
        self, segments: Sequence[Segment], query: MetricsQuery
    ) -> list[ServiceGraph]:
        stored = {segment.number for segment in segments if segment.table is None}
        rollups = []
        for column, numbers in _columns(segments, query):
            for number, data, ends in self._catalog.calls(column, numbers):
                rollups.append(decode_service_graph(data, ends))
                stored.discard(number)

        def read(number: int) -> list[ServiceGraph]:
            rows = self._catalog.calls("minutes", [number])
            return [decode_service_graph(data, ends) for _, data, ends in rows]

        rollups += self._compute_missing(
            segments, stored, self._memtable_calls, ServiceGraph.of_spans, read
        )
        return rollups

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
            point = query.point_of(segment.first_start_ns)
            is_single_step = point is not None and point == query.point_of(
                segment.last_start_ns
            )
            numbers["whole" if is_single_step else "minutes"].append(segment.number)
    yield from numbers.items()


def _services(segment: Segment) -> set[str]:
    return {service for service, _ in segment.labels.operations.values}
