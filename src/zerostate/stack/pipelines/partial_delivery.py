"""Deduplication of retried requests that some consumers already accepted."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

from cachetools import FIFOCache

MAX_TRACKED: Final = 10_000
"""Maximum number of tracked requests. Clients retry within seconds."""


@final
class DeliveryTracker:
    """Tracker of which consumers in a fan-out have accepted a request.

    If one consumer fails, the client retries the whole request. The consumers that
    already accepted it must not receive or count it again.
    """

    def __init__(self, max_size: int = MAX_TRACKED) -> None:
        self._delivered = FIFOCache[int, set[int]](max_size)

    @contextmanager
    def track(self, request: bytes) -> Iterator[set[int]]:
        """Yield the mutable set of indices of the consumers that have accepted `request`.

        If the block raises, the set is retained for the retry.
        """
        delivered = (
            self._delivered.pop(hash(request), set()) if self._delivered else set()
        )
        try:
            yield delivered
        except BaseException:
            if delivered:
                self._delivered[hash(request)] = delivered
            raise
