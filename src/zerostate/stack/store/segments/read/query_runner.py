"""Execution of queries against a pinned version of the segment set."""

from collections.abc import Callable, Iterable
from operator import attrgetter
from threading import Event
from typing import Generic, TypeVar, final

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.context.repeatable_reads import read_once
from zerostate.stack.store.segments.engine import UnreadableError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.segment_set import SegmentSet

_Result = TypeVar("_Result")
_Snapshot = TypeVar("_Snapshot")


@final
class SegmentQueryRunner(Generic[_Snapshot]):
    """A query runner over all on-disk segments and memtables.

    If a segment turns out to be corrupt, it is excluded and the query is retried.
    """

    def __init__(
        self,
        segment_set: SegmentSet,
        files: SegmentFiles,
        closing: Event,
        make_snapshot: Callable[[tuple[Segment, ...]], _Snapshot],
    ) -> None:
        """`make_snapshot` wraps the segments for a query; `closing` rejects new queries."""
        self._segment_set = segment_set
        self._files = files
        self._closing = closing
        self._make_snapshot = make_snapshot

    def run(self, query: Callable[[_Snapshot], _Result]) -> _Result:
        return self.run_at_position(lambda snapshot, _position: query(snapshot))

    def run_at_position(self, query: Callable[[_Snapshot, int], _Result]) -> _Result:
        """Also pass the position after the snapshot's last record, in the order of arrival."""
        if self._closing.is_set():
            raise StoreUnavailableError("the store is closed")
        while True:
            with self._segment_set.pin() as version:
                in_memory: list[Segment] = []
                position = 0
                for memtable in version.memtables:
                    parts = read_once(memtable, Memtable.segments)
                    in_memory += parts
                    count = sum(part.span_count for part in parts)
                    position = memtable.first_position + count
                # In order of arrival, which breaks ties between copies of a span and
                # between log records.
                on_disk = sorted(version.segments, key=attrgetter("stored_ns"))
                try:
                    return query(self._make_snapshot((*on_disk, *in_memory)), position)
                except UnreadableError as error:
                    if not self._exclude_damaged(error.segments):
                        raise

    def _exclude_damaged(self, segments: Iterable[Segment]) -> bool:
        any_damaged = False
        for segment in segments:
            if segment.table is None:
                try:
                    self._files.read(segment)
                except StoreCorruptError as error:
                    self._segment_set.mark_damaged(segment, error)
                    any_damaged = True
        return any_damaged
