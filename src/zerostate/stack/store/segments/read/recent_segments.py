"""The tables of segments that have just been sealed, which the evaluation has yet to read.

Sealing would otherwise have every span decoded from its file moments later, and would
invalidate the cached results of these tables.
"""

from collections.abc import Sequence
from threading import Lock
from time import monotonic
from typing import Final, NamedTuple, final
from weakref import WeakKeyDictionary

from typing_extensions import override

from zerostate._base.caches import Cache
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.segments.format.segment import Segment

_MAX_AGE_S: Final = 120
"""The evaluation returns to older spans only for a long request or an incident. It then
decodes the file, whose table takes a third of the memory of these."""

_MAX_BYTES: Final = 96 * 10**6


class _Entry(NamedTuple):
    parts: Sequence[Segment]
    size_bytes: int
    expires_s: float


@final
class RecentSegments(Cache):
    """The segments in memory from which each file was written. Thread-safe.

    Deletion and compaction replace a segment, which removes its entry.
    """

    def __init__(self) -> None:
        self._entries = WeakKeyDictionary[Segment, _Entry]()
        """Oldest first."""
        self._lock = Lock()
        super().__init__()

    @property
    @override
    def used_bytes(self) -> int:
        with self._lock:
            return sum(each.size_bytes for each in self._entries.values())

    @override
    def shrink(self, max_bytes: int) -> None:
        with self._lock:
            for segment, entry in reversed(list(self._entries.items())):
                max_bytes -= entry.size_bytes
                if max_bytes < 0 or entry.expires_s < monotonic():
                    del self._entries[segment]

    def expire(self) -> None:
        room_bytes = self.used_bytes + MEMORY.spare_bytes()
        self.shrink(min(MEMORY.scaled(_MAX_BYTES), room_bytes))

    def keep(self, sealed: Segment, parts: Sequence[Segment]) -> None:
        size_bytes = sum(each.table.nbytes for each in parts if each.table is not None)
        with self._lock:
            self._entries[sealed] = _Entry(parts, size_bytes, monotonic() + _MAX_AGE_S)
        self.expire()

    def substituted(self, segments: Sequence[Segment]) -> tuple[Segment, ...]:
        """Return the segments in their order, with the parts of each recent one in its place."""
        # Expired tables would add to the peak of the read that follows.
        self.shrink(_MAX_BYTES)
        with self._lock:
            parts = {segment: each.parts for segment, each in self._entries.items()}
        return tuple(part for each in segments for part in parts.get(each, (each,)))
