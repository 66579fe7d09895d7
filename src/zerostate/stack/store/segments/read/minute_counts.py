"""The number of spans per start minute, from segment metadata and decoded requests."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias, final
from weakref import WeakKeyDictionary, ref

import numpy as np

from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.trace_analysis.reading.columns.spans import Array

if TYPE_CHECKING:
    from zerostate.stack.store.segments.format.segment import Segment

_Run: TypeAlias = Callable[[Callable[[Any], None]], Awaitable[Any]]


@final
class MinuteCounts:
    """Counts each file and each request once.

    A query would convert the memtables to tables, so one is run only for new files.
    """

    def __init__(self, run: _Run, segment_set: SegmentSet) -> None:
        self._run = run
        self._segment_set = segment_set
        self._lock = asyncio.Lock()
        self._files: WeakKeyDictionary[Segment, Array] = WeakKeyDictionary()
        self._memtables: WeakKeyDictionary[Memtable, tuple[int, Counter[int]]] = (
            WeakKeyDictionary()
        )
        """The number of decoded parts that have been counted, and their counts."""
        self._state: tuple[object, list[int]] = None, []
        self._on_disk: dict[int, int] = {}
        self._counts: dict[int, int] = {}

    async def current(self) -> Mapping[int, int]:
        async with self._lock:
            version = self._segment_set.current
            if ref(version) != self._state[0]:
                while not self._are_counted(version.segments):
                    await self._run(self._count_files)
                    # Chasing the newest version would not end while seals outpace the query.
                    if not self._are_counted(version.segments):
                        version = self._segment_set.current
                files = [self._files[each] for each in version.segments]
                self._on_disk, self._state = _totals(files), (ref(version), [])
            sizes = [each.span_count for each in version.memtables]
            if sizes != self._state[1]:
                counts = Counter(self._on_disk)
                if any(sizes):
                    unsealed = await asyncio.to_thread(
                        self._in_memory, version.memtables
                    )
                    counts.update(unsealed)
                if self._counts != (changed := dict(counts)):
                    self._counts = changed
                self._state = ref(version), sizes
            return self._counts

    def _are_counted(self, segments: Iterable["Segment"]) -> bool:
        return all(each in self._files for each in segments)

    def _count_files(self, snapshot: Snapshot) -> None:
        for segment in snapshot.segments:
            if segment.table is None and segment not in self._files:
                self._files[segment] = snapshot.rollups.minute_counts(segment)

    def _in_memory(self, memtables: Iterable[Memtable]) -> Counter[int]:
        totals: Counter[int] = Counter()
        for memtable in memtables:
            counted, counts = self._memtables.get(memtable, (0, Counter()))
            if parts := memtable.published[counted:]:
                starts_ns = np.concatenate([part.starts() for part in parts])
                minutes, spans = np.unique(starts_ns // MINUTE_NS, return_counts=True)
                counts = counts + Counter(
                    dict(zip(minutes.tolist(), spans.tolist(), strict=True))
                )
                self._memtables[memtable] = counted + len(parts), counts
            totals.update(counts)
        return totals


def _totals(parts: list[Array]) -> dict[int, int]:
    if not parts:
        return {}
    minutes, spans = np.concatenate(parts, axis=1)
    distinct, groups = np.unique(minutes, return_inverse=True)
    totals = np.bincount(groups, spans).astype(np.int64)
    return dict(zip(distinct.tolist(), totals.tolist(), strict=True))
