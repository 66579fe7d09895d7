"""Deduplication of retried export requests."""

from collections import deque
from functools import lru_cache
from typing import Final, final

from zerostate.stack.store.model.records import Accepted

MAX_CACHED_REQUESTS: Final = 100_000
"""Default cache size, about 15 MB.

This covers eight minutes of 1,000 clients that export every five seconds, which is
longer than exporters retry.
"""

_complete: Final = lru_cache(maxsize=1_024)(Accepted)
"""The outcome of a request without rejected spans, shared by all of the same size."""


@final
class RequestCache:
    """A FIFO cache of recently stored requests, keyed by 64-bit hash. Not thread-safe.

    A client that receives no response resends the same bytes. The hash is Python's
    built-in one, with a per-process secret; about one request in 10**14 collides.
    """

    def __init__(self, max_size: int = MAX_CACHED_REQUESTS) -> None:
        self._max_size = max_size
        # An `OrderedDict` would take much more memory.
        self._accepted: dict[int, Accepted] = {}
        self._order: deque[int] = deque()

    def add(self, body: bytes, accepted: Accepted) -> None:
        """Record that `body` was stored. Requests without spans are ignored."""
        if not accepted.span_count:
            return
        key = hash(body)
        if key not in self._accepted:
            self._order.append(key)
        is_complete = not (accepted.rejected_spans or accepted.rejected_because)
        self._accepted[key] = (
            _complete(accepted.span_count) if is_complete else accepted
        )
        if len(self._order) > self._max_size:
            del self._accepted[self._order.popleft()]

    def find(self, body: bytes) -> Accepted | None:
        """Return the cached outcome for `body`, or None on a cache miss."""
        return self._accepted.get(hash(body))
