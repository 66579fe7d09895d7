"""What a store holds, as one value that readers look at without waiting for writers."""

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
    """All that is stored, at one moment.

    Attributes:
        segments: On disk.
        unsealed: In memory and in the log; the last of them is being added to.
        damaged: On disk, but not readable.
    """

    segments: tuple[Segment, ...]
    unsealed: tuple[Recent, ...]
    damaged: tuple[Segment, ...] = ()

    @property
    def readable(self) -> tuple[Segment | Recent, ...]:
        """Whatever spans can be read from."""
        return (*self.segments, *self.unsealed)


@final
class Holdings:
    """Holds the present `Held`. Safe for threads."""

    def __init__(self, held: Held) -> None:
        self.now = held
        self._looks: list[Held] = []
        self._changed = Condition()

    @contextmanager
    def look(self) -> Iterator[Held]:
        """Give what is held now. Its files stay where they are until the look ends."""
        with self._changed:
            held = self.now
            self._looks.append(held)
        try:
            yield held
        finally:
            with self._changed:
                self._looks.remove(held)

    def looked_at(self) -> set[int]:
        """Return the numbers of segments that somebody may be reading."""
        with self._changed:
            return {one.number for held in self._looks for one in held.segments}

    def begin(self, recent: Recent) -> None:
        """Let `recent` take the spans that come."""
        with self._changed:
            self.now = replace(self.now, unsealed=(*self.now.unsealed, recent))

    def replace(
        self, old: Sequence[Segment | Recent], new: Segment | None = None
    ) -> None:
        """Let `new` take the place of `old`."""
        gone = frozenset(old)
        added = () if new is None else (new,)
        with self._changed:
            held = self.now
            self.now = Held(
                (*(one for one in held.segments if one not in gone), *added),
                tuple(one for one in held.unsealed if one not in gone),
                tuple(one for one in held.damaged if one not in gone),
            )
            self._changed.notify_all()

    def set_aside(self, damaged: Segment, why: StoreCorruptError) -> None:
        """Leave a segment out of all later looks."""
        with self._changed:
            held = self.now
            if damaged not in held.segments:
                return
            self.now = replace(
                held,
                segments=tuple(one for one in held.segments if one is not damaged),
                damaged=(*held.damaged, damaged),
            )
        _log.error(
            "%s; results are partial, without its %d records, until the file is restored "
            "or `zerostate repair` is run",
            why,
            damaged.span_count,
        )

    def reinstate(self, segment: Segment) -> None:
        """Undo `set_aside` for a segment whose file is intact again."""
        with self._changed:
            if segment not in self.now.damaged:
                return
            self.replace([segment], segment)
        _log.warning("segment %d is intact again", segment.number)

    def wait_for_room(self, most_unsealed: int, timeout_s: float) -> bool:
        """Wait until fewer than that are unsealed; return whether it came to that."""
        with self._changed:
            return self._changed.wait_for(
                lambda: len(self.now.unsealed) < most_unsealed, timeout_s
            )
