"""Token bucket rate limiters."""

from collections import OrderedDict
from typing import final

from zerostate.units import NS_PER_S


@final
class TokenBucket:
    """Token bucket that starts full, holds `burst` tokens and refills at `per_second`.

    Not thread-safe. `now_ns` arguments are monotonic clock readings.
    """

    __slots__ = ("_burst", "_filled_ns", "_per_ns", "_tokens")

    def __init__(self, per_second: float, burst: float, now_ns: int) -> None:
        self._per_ns = per_second / NS_PER_S
        self._burst = burst
        self._tokens = burst
        self._filled_ns = now_ns

    def has_token(self, now_ns: int) -> bool:
        """Return whether `take` would succeed now."""
        elapsed_ns = max(0, now_ns - self._filled_ns)
        self._filled_ns = now_ns
        self._tokens = min(self._burst, self._tokens + elapsed_ns * self._per_ns)
        return self._tokens >= 1.0

    def take(self, now_ns: int) -> bool:
        """Consume a token; return False if the bucket is empty."""
        if not self.has_token(now_ns):
            return False
        self._tokens -= 1.0
        return True


@final
class BucketTable:
    """LRU table of up to `max_buckets` token buckets, keyed by name. Not thread-safe.

    An evicted name returns with a full bucket, so names that are free to create also need a
    shared bucket.
    """

    def __init__(self, per_second: float, burst: float, max_buckets: int) -> None:
        self._per_second = per_second
        self._burst = burst
        self._max_buckets = max_buckets
        self._buckets: OrderedDict[str, TokenBucket] = OrderedDict()

    def __len__(self) -> int:
        return len(self._buckets)

    def has_token(self, name: str, now_ns: int) -> bool:
        """Return whether `take` would succeed now, without creating a bucket."""
        bucket = self._buckets.get(name)
        return self._burst >= 1.0 if bucket is None else bucket.has_token(now_ns)

    def take(self, name: str, now_ns: int) -> bool:
        """Consume a token from the bucket for `name`; return False if it is empty."""
        bucket = self._buckets.get(name)
        if bucket is None:
            bucket = TokenBucket(self._per_second, self._burst, now_ns)
            self._buckets[name] = bucket
            if len(self._buckets) > self._max_buckets:
                self._buckets.popitem(last=False)
        else:
            self._buckets.move_to_end(name)
        return bucket.take(now_ns)
