"""A cache of results that depend only on a few immutable segments.

An entry is valid while its segments are stored. Sealing, compaction and deletion create
new segments and late spans arrive in new ones, so nothing has to be invalidated.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate, islice, takewhile
from typing import Any, Final, NamedTuple, TypeVar, final
from weakref import ref

import numpy as np
import pyarrow as pa

from zerostate._base.caches import LruCache
from zerostate.stack.store.segments.format.segment import Segment

MAX_CACHED_BYTES: Final = 48 * 10**6

_ENTRY_BYTES: Final = 1_000
"""Overhead of an entry and its key."""

_BATCH_SEGMENTS: Final = 16
"""Segments per query. Planning a query costs as much as scanning several, but an entire
batch is queried again when one of its segments is removed."""

_FIRST_BATCH_SPANS: Final = 100_000

_Value = TypeVar("_Value")


class _Entry(NamedTuple):
    segments: tuple[ref[Segment], ...]
    value: Any


@final
class PartialCache:
    """An LRU cache. Thread-safe; concurrent misses may repeat a computation."""

    def __init__(self, max_bytes: int = MAX_CACHED_BYTES) -> None:
        self._entries: LruCache[Hashable, _Entry] = LruCache(max_bytes)
        self._orphans: deque[Hashable] = deque()
        """Keys of entries that have lost a segment. A finaliser must not take a lock."""

    def get(self, key: Hashable) -> tuple[list[Segment | None], Any] | None:
        """Return an entry's value, and its segments, with None for those that are gone."""
        if (entry := self._entries.get(key)) is None:
            return None
        return [segment() for segment in entry.segments], entry.value

    def put(
        self, key: Hashable, segments: Iterable[Segment], value: object, size_bytes: int
    ) -> None:
        def on_orphan(_reference: ref[Segment]) -> None:
            self._orphans.append(key)

        while self._orphans:
            with suppress(IndexError):  # Another thread may have taken the last one.
                self._entries.discard(self._orphans.popleft())
        references = tuple(ref(segment, on_orphan) for segment in segments)
        self._entries.put(key, _Entry(references, value), size_bytes + _ENTRY_BYTES)

    def tables(
        self,
        key: Hashable,
        stored: Sequence[Segment],
        is_wanted: Callable[[Segment], bool],
        compute: Callable[[tuple[Segment, ...]], pa.Table],
    ) -> Iterator[pa.Table]:
        """Yield results that cover each wanted segment once, newest first.

        A result may also cover other stored segments.
        """
        wanted = sorted(filter(is_wanted, stored), key=lambda s: -s.last_start_ns)
        uncovered = set(stored)
        # Hashed once, because it holds the syntax tree of a condition.
        name = frozenset([key])

        def cached(first: Segment) -> tuple[list[Any], pa.Table] | None:
            entry = self.get((name, ref(first)))
            return entry if entry and uncovered.issuperset(entry[0]) else None

        def can_join(first: Segment, segment: Segment) -> bool:
            # Those in memory are soon replaced, which would invalidate the batch.
            is_alike = (first.table is None) == (segment.table is None)
            return is_alike and segment in uncovered and not cached(segment)

        # A caller that needs only the newest results stops after the first batch of files.
        totals = accumulate(each.span_count for each in wanted if each.table is None)
        size = sum(
            each <= _FIRST_BATCH_SPANS for each in islice(totals, _BATCH_SEGMENTS)
        )
        for index, first in enumerate(wanted):
            if first not in uncovered:
                continue
            if (entry := cached(first)) is None:
                end = index + (size if first.table is None else _BATCH_SEGMENTS)
                others = takewhile(partial(can_join, first), wanted[index + 1 : end])
                batch = [first, *others]
                entry = batch, compute(tuple(batch))
                self.put((name, ref(first)), *entry, entry[1].nbytes)
            if first.table is None:
                size = _BATCH_SEGMENTS
            uncovered.difference_update(entry[0])
            yield entry[1]

    def of_traces(
        self,
        trace_ids: Sequence[bytes],
        segments: Sequence[Segment],
        compute: Callable[[Sequence[bytes]], dict[bytes, _Value]],
    ) -> dict[bytes, _Value]:
        """Return a small value per stored trace, computed again if its segments change."""
        # Unlike `trace_fingerprints`, in the order of the ids.
        numbers = np.frombuffer(b"".join(trace_ids), ">u4")[3::4].astype(np.uint32)
        containing: dict[bytes, list[Segment]] = {key: [] for key in trace_ids}
        for segment in segments:
            for index in segment.may_contain_traces(numbers).nonzero()[0].tolist():
                containing[trace_ids[index]].append(segment)
        values = {
            key: entry[1]
            for key, own in containing.items()
            if (entry := self.get(key)) and entry[0] == own
        }
        missing = [key for key, own in containing.items() if own and key not in values]
        new = compute(missing) if missing else {}
        for key, value in new.items():
            self.put(key, containing[key], value, 0)
        return values | new
