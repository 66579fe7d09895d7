"""Cache of sampling decisions, for spans that arrive late."""

from collections.abc import Iterable
from itertools import islice
from typing import Final, final


@final
class DecisionIdCache:
    """Approximate LRU set that holds between `capacity` and ``2 * capacity`` trace ids."""

    def __init__(self, capacity: int) -> None:
        self._capacity: Final = capacity
        self._new: set[bytes] = set()
        self._old: set[bytes] = set()

    def add(self, ids: Iterable[bytes]) -> None:
        remaining = iter(ids)
        while chunk := set(islice(remaining, self._capacity - len(self._new))):
            self._new |= chunk
            if len(self._new) >= self._capacity:
                # Sets are unordered, so evict a whole generation at a time.
                self._old, self._new = self._new, set()

    def lookup(self, ids: Iterable[bytes]) -> set[bytes]:
        """Return the cached subset of `ids` and mark it as recently used."""
        requested = set(ids)
        older = (requested & self._old) - self._new
        cached = (requested & self._new) | older
        self.add(older)
        return cached
