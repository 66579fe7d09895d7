"""Graph of linked traces, which are sampled together."""

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final, final

MAX_LINKED: Final = 1_000


@final
class TraceLinkGraph:
    """Undirected graph of trace links that evicts the oldest traces first."""

    def __init__(self, capacity: int) -> None:
        self._capacity: Final = capacity
        self._neighbours: OrderedDict[bytes, set[bytes]] = OrderedDict()

    def add(self, links: Iterable[tuple[bytes, bytes]]) -> None:
        for trace, other in links:
            if trace != other:
                self._add(trace, other)
                self._add(other, trace)

    def of(self, trace: bytes) -> Iterable[bytes]:
        return self._neighbours.get(trace, ())

    def share_probabilities(self, sampled: dict[bytes, float]) -> dict[bytes, float]:
        """Return each linked trace's effective sampling probability, given the per-trace values.

        A group of linked traces is kept if any member is sampled. Members that the policies
        dropped have probability 0, and are assumed to have had the same chance as the rest.
        """
        result: dict[bytes, float] = {}
        for first in sampled:
            if first in result or not self.of(first):
                continue
            group, frontier = {first}, [first]
            while frontier:
                new = {t for t in self.of(frontier.pop()) if t in sampled} - group
                group |= new
                frontier += new
            chance = max(sampled[trace] for trace in group) or 1.0
            result |= dict.fromkeys(group, 1 - (1 - chance) ** len(group))
        return result

    def forget(self, trace: bytes) -> None:
        """Remove the links from `trace`. Links from other traces to it remain."""
        self._neighbours.pop(trace, None)

    def __bool__(self) -> bool:
        return bool(self._neighbours)

    def _add(self, trace: bytes, other: bytes) -> None:
        linked = self._neighbours.setdefault(trace, set())
        if len(linked) < MAX_LINKED:
            linked.add(other)
        if len(self._neighbours) > self._capacity:
            self._neighbours.popitem(last=False)
