"""The spans of a minute that a query covers only in part, so that no rollup serves it."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final
from weakref import ref

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import StoreCorruptError
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.segments.engine import UnreadableError
from zerostate.stack.store.segments.format.parquet import from_parquet
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.partial_cache import PartialCache
from zerostate.stack.store.segments.rollups.rollup import Rollup
from zerostate.stack.store.segments.rollups.service_graph import ServiceGraph

_MAX_NEIGHBOURS: Final = 8
"""The nearest files in which the other span of a call is sought: half a million spans."""


@dataclass(frozen=True, slots=True)
class MinuteSpans:
    """A reader for `starts_ns`, which lie within one minute, in the `segments` of that minute.

    The spans of the whole minute are cached, because a live range moves through it.
    """

    files: SegmentFiles
    cache: PartialCache
    segments: Sequence[Segment]
    starts_ns: range

    def rollups(self) -> list[Rollup]:
        tables = (_started(each, self.starts_ns) for each in self._of_minute())
        return [Rollup.of_spans(each) for each in tables if len(each)]

    def graphs(self, neighbours: Iterable[Segment]) -> list[ServiceGraph]:
        """Return the calls, given the other segments that may share their traces."""
        ids = {
            key
            for each in self._of_minute()
            for key in each["trace_id"].unique().to_pylist()
        }
        wanted = pa.array(ids, pa.binary())
        nearest = sorted(
            neighbours, key=lambda each: abs(each.first_start_ns - self.starts_ns.start)
        )
        files = [each for each in nearest if each.table is None][:_MAX_NEIGHBOURS]
        in_memory = [each for each in nearest if each.table is not None]
        tables = self._selected(
            [*self.segments, *files, *in_memory],
            ("traces of a minute", hash(frozenset(ids))),
            lambda table: table.filter(pc.is_in(table["trace_id"], wanted)),
        )
        return [ServiceGraph.of_spans(each, self.starts_ns) for each in tables]

    def _of_minute(self) -> list[pa.Table]:
        first_ns = self.starts_ns.start // MINUTE_NS * MINUTE_NS
        minute_ns = range(first_ns, first_ns + MINUTE_NS)
        return self._selected(
            self.segments,
            ("spans of a minute", first_ns),
            lambda table: _started(table, minute_ns),
        )

    def _selected(
        self,
        segments: Iterable[Segment],
        name: Hashable,
        select: Callable[[pa.Table], pa.Table],
    ) -> list[pa.Table]:
        tables = []
        for segment in segments:
            key = name, ref(segment)
            if segment.table is not None:
                table = select(segment.table)
            elif entry := self.cache.get(key):
                table = entry[1]
            else:
                table = select(self._decoded(segment))
                self.cache.put(key, [segment], table, table.nbytes)
            if len(table):
                tables.append(table)
        return tables

    def _decoded(self, segment: Segment) -> pa.Table:
        try:
            return from_parquet(self.files.read(segment))
        except (StoreCorruptError, pa.ArrowException) as error:
            raise UnreadableError(str(error), [segment]) from error


def _started(table: pa.Table, times_ns: range) -> pa.Table:
    starts_ns = table["start_ns"].to_numpy()
    return table.filter((starts_ns >= times_ns.start) & (starts_ns < times_ns.stop))
