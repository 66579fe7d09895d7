"""Requests that were stored a short time ago, so that none is stored twice."""

from collections import OrderedDict
from typing import Final, final

from zerostate.stack.store.records import Accepted

MAX_KNOWN: Final = 100_000
"""Requests remembered: of 1,000 senders that export every five seconds, those of eight
minutes, in some 15 MB. Exporters give up sooner."""


@final
class KnownRequests:
    """Remembers the newest requests by a hash of 64 bits. Not safe for threads.

    A client that saw no answer sends the same bytes again. Other bytes count as the same
    once in 10**14 requests: the hash is Python's own, with a secret of this process.
    """

    def __init__(self, most: int = MAX_KNOWN) -> None:
        self._most = most
        self._accepted: OrderedDict[int, Accepted] = OrderedDict()

    def add(self, body: bytes, accepted: Accepted) -> None:
        """Remember that `body` was stored; one without spans does not matter."""
        if accepted.span_count:
            self._accepted[hash(body)] = accepted
            if len(self._accepted) > self._most:
                self._accepted.popitem(last=False)

    def find(self, body: bytes) -> Accepted | None:
        """Return what was answered when `body` was stored."""
        return self._accepted.get(hash(body))
