"""Copy-on-write versions of a store's segment list, so that readers never block."""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from threading import Condition
from time import time_ns
from typing import Final, final

from zerostate.errors import StoreCorruptError
from zerostate.stack.store.capabilities.journal import Journal
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.memtable import Memtable

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, eq=False, weakref_slot=True)
class SegmentSetVersion:
    """An immutable version of a store's contents.

    Attributes:
        segments: The readable segments on disk.
        memtables: The memtables; the last one is active.
        damaged: The unreadable segments on disk.
    """

    segments: tuple[Segment, ...]
    memtables: tuple[Memtable, ...]
    damaged: tuple[Segment, ...] = ()

    @property
    def readable(self) -> tuple[Segment | Memtable, ...]:
        return (*self.segments, *self.memtables)


@final
class SegmentSet:
    """Thread-safe holder of the current and pinned versions of the segment list."""

    def __init__(self, version: SegmentSetVersion) -> None:
        self.current = version
        self._pinned: list[SegmentSetVersion] = []
        self._changed = Condition()
        self.journal = Journal()
        self.start_position: Final = time_ns()
        """The number of the first record to arrive. Those of an earlier run are lower."""
        for active in version.memtables[-1:]:
            active.first_position = self.start_position - active.span_count

    def attach(self, journal: Journal) -> Journal:
        """Report all later changes of the records in `journal`, and return it."""
        self.journal = self.current.memtables[-1].journal = journal
        journal.flush = self._decode_deferred
        return journal

    def _decode_deferred(self) -> None:
        for memtable in self.current.memtables:
            memtable.decode_deferred()

    @contextmanager
    def pin(self) -> Iterator[SegmentSetVersion]:
        """Pin the current version, so that its files are not deleted during the block."""
        with self._changed:
            version = self.current
            self._pinned.append(version)
        try:
            yield version
        finally:
            with self._changed:
                self._pinned.remove(version)

    def pinned(self) -> set[int]:
        with self._changed:
            return {
                segment.number
                for version in self._pinned
                for segment in version.segments
            }

    def add_memtable(self, memtable: Memtable, full: Memtable) -> None:
        """Activate `memtable`, and atomically replace the active one with `full`."""
        memtable.journal = self.journal
        memtable.first_position = full.first_position + full.span_count
        with self._changed:
            earlier = self.current.memtables[:-1]
            self.current = replace(self.current, memtables=(*earlier, full, memtable))

    def replace(
        self, old: Sequence[Segment | Memtable], new: Segment | None = None
    ) -> None:
        """Atomically remove `old` and add `new`."""
        removed = frozenset(old)
        added = () if new is None else (new,)
        with self._changed:
            version = self.current
            self.current = SegmentSetVersion(
                (
                    *(
                        segment
                        for segment in version.segments
                        if segment not in removed
                    ),
                    *added,
                ),
                tuple(
                    memtable
                    for memtable in version.memtables
                    if memtable not in removed
                ),
                tuple(segment for segment in version.damaged if segment not in removed),
            )
            self._changed.notify_all()

    def mark_damaged(self, damaged: Segment, error: StoreCorruptError) -> None:
        """Exclude a corrupt segment from later versions."""
        with self._changed:
            version = self.current
            if damaged not in version.segments:
                return
            self.current = replace(
                version,
                segments=tuple(
                    segment for segment in version.segments if segment is not damaged
                ),
                damaged=(*version.damaged, damaged),
            )
        _log.error(
            "%s; results are partial, without its %d records, until the file is restored "
            "or `zerostate repair` is run",
            error,
            damaged.span_count,
        )

    def reinstate(self, segment: Segment) -> None:
        """Undo `mark_damaged` for a segment whose file is intact again."""
        with self._changed:
            if segment not in self.current.damaged:
                return
            self.replace([segment], segment)
        _log.warning("segment %d is intact again", segment.number)

    def wait_for_capacity(self, max_memtables: int, timeout_s: float) -> bool:
        """Wait until there are fewer than `max_memtables` memtables; False on timeout."""
        with self._changed:
            return self._changed.wait_for(
                lambda: len(self.current.memtables) < max_memtables, timeout_s
            )
