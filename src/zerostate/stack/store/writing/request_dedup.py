"""Deduplication of retried export requests."""

from bisect import bisect_left
from functools import lru_cache
from typing import Final, final

import numpy as np

from zerostate.stack.store.model.records import Accepted

MAX_CACHED_REQUESTS: Final = 100_000
"""Default cache size, about 4 MB.

This covers eight minutes of 1,000 clients that export every five seconds, which is
longer than exporters retry.
"""

_BATCH_REQUESTS: Final = 8_192
"""The newest requests are in a dictionary, and are moved to sorted arrays in batches. As
objects, all would take four times the memory, and would keep the allocator from releasing
that of the queries between which they were created."""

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
        self._count = 0
        self._newest: dict[int, tuple[int, Accepted]] = {}
        """The serial number and the outcome of each request, by hash."""
        self._hashes = np.empty(0, np.int64).data
        """Sorted. A binary search of a view is fast and does not release the GIL."""
        self._numbers = np.empty(0, np.int64)
        self._outcomes = np.empty(0, object)

    def add(self, body: bytes, accepted: Accepted) -> None:
        """Record that `body` was stored. Requests without spans are ignored."""
        if not accepted.span_count:
            return
        if not (accepted.rejected_spans or accepted.rejected_because):
            accepted = _complete(accepted.span_count)
        self._count += 1
        self._newest[hash(body)] = self._count, accepted
        if len(self._newest) >= _BATCH_REQUESTS:
            self._move_newest()

    def find(self, body: bytes) -> Accepted | None:
        """Return the cached outcome for `body`, or None on a cache miss."""
        key = hash(body)
        if (entry := self._newest.get(key)) is None:
            at = bisect_left(self._hashes, key)
            if at == len(self._hashes) or self._hashes[at] != key:
                return None
            entry = self._numbers[at], self._outcomes[at]
        number, accepted = entry
        return accepted if number > self._count - self._max_size else None

    def _move_newest(self) -> None:
        is_kept = self._numbers > self._count - self._max_size
        hashes, keys = np.asarray(self._hashes)[is_kept], sorted(self._newest)
        numbers, outcomes = zip(*map(self._newest.__getitem__, keys), strict=True)
        # A repeated hash comes before its earlier entry, so that `find` sees it first.
        places = hashes.searchsorted(keys)
        self._hashes = np.insert(hashes, places, keys).data
        self._numbers = np.insert(self._numbers[is_kept], places, numbers)
        self._outcomes = np.insert(self._outcomes[is_kept], places, outcomes)
        self._newest = {}
