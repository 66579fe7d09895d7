"""Clock offset estimation between peers, including peers that never connected directly."""

import heapq
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import final


@dataclass(frozen=True, slots=True)
class ClockOffset:
    """The difference between two clocks; the true value is `offset_ns` ± `error_ns`."""

    offset_ns: int
    error_ns: int


@final
class ClockOffsetGraph:
    """A graph of pairwise clock offset measurements."""

    def __init__(self, measured: Iterable[tuple[str, str, ClockOffset]]) -> None:
        """Build the graph from (measuring peer, measured peer, offset of the latter) tuples."""
        self._edges: defaultdict[str, dict[str, ClockOffset]] = defaultdict(dict)
        for peer, other, offset in measured:
            self._add_edge(peer, other, offset)
            self._add_edge(other, peer, ClockOffset(-offset.offset_ns, offset.error_ns))

    def offsets(self, peer: str) -> dict[str, ClockOffset]:
        """Return each reachable peer's clock offset relative to `peer`.

        Offsets are summed along the path with the smallest total error (Dijkstra's
        algorithm).
        """
        offsets: dict[str, ClockOffset] = {}
        heap = [(0, peer, 0)]
        while heap:
            error_ns, reached, offset_ns = heapq.heappop(heap)
            if reached in offsets:
                continue
            offsets[reached] = ClockOffset(offset_ns, error_ns)
            for other, step in self._edges[reached].items():
                if other not in offsets:
                    total_ns = offset_ns + step.offset_ns
                    heapq.heappush(heap, (error_ns + step.error_ns, other, total_ns))
        return offsets

    def _add_edge(self, peer: str, other: str, offset: ClockOffset) -> None:
        existing = self._edges[peer].get(other)
        if existing is None or offset.error_ns < existing.error_ns:
            self._edges[peer][other] = offset
