"""What was decided about traces, for spans that come late."""

from collections.abc import Iterable
from itertools import islice
from typing import Final, final


@final
class RememberedIds:
    """The last ids that were added or found: `most` of them, and up to twice as many."""

    def __init__(self, most: int) -> None:
        """Remember nothing yet."""
        self._most: Final = most
        self._new: set[bytes] = set()
        self._old: set[bytes] = set()

    def add(self, ids: Iterable[bytes]) -> None:
        """Remember some ids."""
        rest = iter(ids)
        while some := set(islice(rest, self._most - len(self._new))):
            self._new |= some
            if len(self._new) >= self._most:
                # One by one they could not be forgotten in the order in which they came.
                self._old, self._new = self._new, set()

    def among(self, ids: Iterable[bytes]) -> set[bytes]:
        """Return those of some ids that are known, and remember them for longer."""
        asked = set(ids)
        older = (asked & self._old) - self._new
        known = (asked & self._new) | older
        self.add(older)
        return known
