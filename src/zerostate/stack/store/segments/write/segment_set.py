"""Copy-on-write versions of a store's segment list, so that readers never block."""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from threading import Condition
from typing import Final, final

from zerostate.errors import StoreCorruptError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.memtable import Recent

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, eq=False)
class Held:
    """An immutable version of a store's contents.

    Attributes:
        segments: The readable segments on disk.
        unsealed: The memtables; the last one is active.
        damaged: The unreadable segments on disk.
    """

    segments: tuple[Segment, ...]
    unsealed: tuple[Recent, ...]
    damaged: tuple[Segment, ...] = ()

    @property
    def readable(self) -> tuple[Segment | Recent, ...]:
        """All readable segments and memtables."""
        return (*self.segments, *self.unsealed)


@final
class Holdings:
    """The current version of the segment list, and the pinned ones. Thread-safe."""

    def __init__(self, held: Held) -> None:
        self.now = held
        self._pinned: list[Held] = []
        self._changed = Condition()

    @contextmanager
    def look(self) -> Iterator[Held]:
        """Pin the current version, so that its files are not deleted during the block."""
        with self._changed:
            held = self.now
            self._pinned.append(held)
        try:
            yield held
        finally:
            with self._changed:
                self._pinned.remove(held)

    def pinned(self) -> set[int]:
        """Return the numbers of the segments in pinned versions."""
        with self._changed:
            return {
                segment.number for held in self._pinned for segment in held.segments
            }

    def begin(self, memtable: Recent) -> None:
        """Add `memtable` as the active memtable."""
        with self._changed:
            self.now = replace(self.now, unsealed=(*self.now.unsealed, memtable))

    def replace(
        self, old: Sequence[Segment | Recent], new: Segment | None = None
    ) -> None:
        """Atomically remove `old` and add `new`."""
        removed = frozenset(old)
        added = () if new is None else (new,)
        with self._changed:
            held = self.now
            self.now = Held(
                (
                    *(segment for segment in held.segments if segment not in removed),
                    *added,
                ),
                tuple(
                    memtable for memtable in held.unsealed if memtable not in removed
                ),
                tuple(segment for segment in held.damaged if segment not in removed),
            )
            self._changed.notify_all()

    def set_aside(self, damaged: Segment, error: StoreCorruptError) -> None:
        """Exclude a corrupt segment from later versions."""
        with self._changed:
            held = self.now
            if damaged not in held.segments:
                return
            self.now = replace(
                held,
                segments=tuple(
                    segment for segment in held.segments if segment is not damaged
                ),
                damaged=(*held.damaged, damaged),
            )
        _log.error(
            "%s; results are partial, without its %d records, until the file is restored "
            "or `zerostate repair` is run",
            error,
            damaged.span_count,
        )

    def reinstate(self, segment: Segment) -> None:
        """Undo `set_aside` for a segment whose file is intact again."""
        with self._changed:
            if segment not in self.now.damaged:
                return
            self.replace([segment], segment)
        _log.warning("segment %d is intact again", segment.number)

    def wait_for_room(self, max_unsealed: int, timeout_s: float) -> bool:
        """Wait until there are fewer than `max_unsealed` memtables; False on timeout."""
        with self._changed:
            return self._changed.wait_for(
                lambda: len(self.now.unsealed) < max_unsealed, timeout_s
            )
