"""What the spans of segments add up to: kept in the catalog, and computed where it is not."""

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
    KeptSums,
    calls_from,
    rollup_from,
)
from zerostate.stack.store.segments.rollups.service_graph import Calls
from zerostate.stack.store.segments.write.catalog import Catalog, TimeSpan
from zerostate.stack.store.span_metrics import MetricsQuery

_Sums = TypeVar("_Sums")


@final
class Rollups:
    """Adds up segments for a query. Safe for threads.

    More may be in its answers than a query asks for. All of a segment is one point in time
    only if it is one for the query too. Its methods raise UnreadableError if a segment of
    an earlier version is damaged, and StoreUnavailableError if something cannot be read now.
    """

    def __init__(self, catalog: Catalog, files: SegmentFiles) -> None:
        self._catalog: Final = catalog
        self._files: Final = files
        self._adding = Lock()
        self._young_spans: WeakKeyDictionary[Segment, Rollup] = WeakKeyDictionary()
        self._young_calls: WeakKeyDictionary[Segment, Calls] = WeakKeyDictionary()

    def spans(self, segments: Sequence[Segment], query: MetricsQuery) -> list[Rollup]:
        """Return what the spans of the query's service add up to."""
        service = query.service
        having = [one for one in segments if service in {None, *_services(one)}]
        stored = {one.number for one in having if one.table is None}
        found = []
        for column, numbers in _columns(having, query):
            for number, data in self._catalog.rollups(column, numbers, service):
                found.append(rollup_from(data))
                stored.discard(number)

        def read(number: int) -> list[Rollup]:
            kept = self._catalog.rollups("minutes", [number], service)
            return [rollup_from(data) for _, data in kept]

        found += self._others(having, stored, self._young_spans, Rollup.of_spans, read)
        return found

    def calls(self, segments: Sequence[Segment], query: MetricsQuery) -> list[Calls]:
        """Return what calls between services add up to."""
        stored = {one.number for one in segments if one.table is None}
        found = []
        for column, numbers in _columns(segments, query):
            for number, data, ends in self._catalog.calls(column, numbers):
                found.append(calls_from(data, ends))
                stored.discard(number)

        def read(number: int) -> list[Calls]:
            kept = self._catalog.calls("minutes", [number])
            return [calls_from(data, ends) for _, data, ends in kept]

        found += self._others(segments, stored, self._young_calls, Calls.of_spans, read)
        return found

    def add(self, segment: Segment) -> pa.Table | None:
        """Keep what the spans of a segment of an earlier version add up to.

        Returns:
            The spans; None if their sums are kept already.

        Raises:
            StoreCorruptError: The segment is damaged.
            StoreUnavailableError: The disk refused.
        """
        # Whoever else needs the same would work as long.
        with self._adding:
            if self._catalog.has_sums(segment.number):
                return None
            table = from_parquet(self._files.read(segment))
            self._catalog.add_sums(segment.number, KeptSums.of_spans(table))
            return table

    def _others(
        self,
        segments: Sequence[Segment],
        missing: set[int],
        known: WeakKeyDictionary[Segment, _Sums],
        compute: Callable[[pa.Table], _Sums],
        read: Callable[[int], list[_Sums]],
    ) -> Iterator[_Sums]:
        """Yield the sums of segments that the catalog had none of."""
        for one in segments:
            if one.table is not None:
                sums = known.get(one)
                if sums is None:
                    sums = known[one] = compute(one.table)
                yield sums
            elif one.number in missing:
                try:
                    table = self.add(one)
                except StoreCorruptError as error:
                    raise UnreadableError(str(error), [one]) from error
                yield from read(one.number) if table is None else [compute(table)]


def _columns(
    segments: Sequence[Segment], query: MetricsQuery
) -> Iterator[tuple[TimeSpan, list[int]]]:
    """Yield what to read of which segments on disk."""
    numbers: dict[TimeSpan, list[int]] = {"whole": [], "minutes": []}
    for one in segments:
        if one.table is None:
            point = query.point_of(one.first_start_ns)
            is_one = point is not None and point == query.point_of(one.last_start_ns)
            numbers["whole" if is_one else "minutes"].append(one.number)
    yield from numbers.items()


def _services(segment: Segment) -> set[str]:
    return {service for service, _ in segment.labels.operations.values}
