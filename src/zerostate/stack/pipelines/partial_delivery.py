"""Requests that were refused though some had taken them."""

from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

MAX_KNOWN: Final = 10_000
"""Requests remembered. Their senders try again within seconds."""


@final
class PartlyTaken:
    """Lets each of several takers have a request once.

    If one of them refuses it, its sender sends it again, to all. Those that had taken it
    must neither get nor count it a second time.
    """

    def __init__(self, most: int = MAX_KNOWN) -> None:
        self._most = most
        self._taken: OrderedDict[int, set[int]] = OrderedDict()

    @contextmanager
    def taking(self, request: bytes) -> Iterator[set[int]]:
        """Yield the numbers of those that have `request`, to which the caller adds others.

        They are remembered if this context ends with an error.
        """
        taken = self._taken.pop(hash(request), set()) if self._taken else set()
        try:
            yield taken
        except BaseException:
            if taken:
                self._taken[hash(request)] = taken
                if len(self._taken) > self._most:
                    self._taken.popitem(last=False)
            raise
