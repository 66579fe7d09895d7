"""How far the clocks of two peers are apart, also where they never met. Pure."""

import heapq
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import final


@dataclass(frozen=True, slots=True)
class Offset:
    """What one clock shows less what another does, in nanoseconds.

    Attributes:
        offset_ns: The difference.
        error_ns: The true one is within this many nanoseconds of it.
    """

    offset_ns: int
    error_ns: int


@final
class Clocks:
    """Offsets that peers measured to each other."""

    def __init__(self, measured: Iterable[tuple[str, str, Offset]]) -> None:
        """Take measurements: who measured, whose clock, and how far it is ahead."""
        self._known: defaultdict[str, dict[str, Offset]] = defaultdict(dict)
        for peer, other, offset in measured:
            self._note(peer, other, offset)
            self._note(other, peer, Offset(-offset.offset_ns, offset.error_ns))

    def offsets(self, peer: str) -> dict[str, Offset]:
        """Return how far the clocks of all others are ahead of that of `peer`.

        Where two peers did not compare their clocks, others between them did; of several
        ways, the one with the least error counts. A peer that nobody compared with is
        missing.
        """
        found: dict[str, Offset] = {}
        waiting = [(0, peer, 0)]
        while waiting:
            error_ns, reached, offset_ns = heapq.heappop(waiting)
            if reached in found:
                continue
            found[reached] = Offset(offset_ns, error_ns)
            for other, step in self._known[reached].items():
                if other not in found:
                    total_ns = offset_ns + step.offset_ns
                    heapq.heappush(waiting, (error_ns + step.error_ns, other, total_ns))
        return found

    def _note(self, peer: str, other: str, offset: Offset) -> None:
        known = self._known[peer].get(other)
        if known is None or offset.error_ns < known.error_ns:
            self._known[peer][other] = offset
