"""Per-peer resource limits: fair shares, slots and rate limiters."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import OverloadedError
from zerostate.ids import PeerId
from zerostate.p2p.config import P2PConfig
from zerostate.telemetry.sampling.token_bucket import BucketTable

MAX_RATED_PEERS: Final = 4096
"""Maximum forwarders, and maximum authors, with a token bucket; evicted in LRU order.

Identities are free, but a peer that invents authors is still limited as a forwarder.
"""

BURST_S: Final = 2.0
"""Burst size, expressed as seconds of the sustained rate."""


@final
class FairSharePool:
    """Pool of slots or bytes in which no peer may hold more than remains free.

    A single peer gets half, the next one half of the rest, and a peer that holds
    nothing can acquire as long as capacity remains (Choudhury and Hahne, "Dynamic Queue
    Length Thresholds for Shared-Memory Packet Switches", 1998, with factor 1).
    """

    def __init__(self, capacity: int) -> None:
        self._free = capacity
        self._held: Counter[PeerId] = Counter()
        self._returned = trio.lowlevel.ParkingLot()

    @property
    def free(self) -> int:
        return self._free

    def held_by(self, peer_id: PeerId) -> int:
        return self._held[peer_id]

    def take(self, peer_id: PeerId, amount: int = 1) -> bool:
        """Acquire `amount` for `peer_id`; return False if that would exceed its fair share."""
        if self._held[peer_id] + amount > self._free:
            return False
        self._free -= amount
        self._held[peer_id] += amount
        return True

    def take_handler(self, author: PeerId) -> None:
        """Acquire a handler slot for a message from `author`.

        Raises:
            OverloadedError: All slots are in use, or `author` has reached its share.
        """
        if not self.take(author):
            raise OverloadedError(
                f"handler limit reached for {author}: {self.held_by(author)} "
                f"running, {self._free} reserved for other peers"
            )

    async def wait_and_take(self, peer_id: PeerId, amount: int) -> None:
        """Acquire `amount` for `peer_id`, waiting until its fair share allows.

        Waits forever if `amount` exceeds the capacity; the caller sets the deadline.
        """
        while not self.take(peer_id, amount):
            await self._returned.park()

    def release(self, peer_id: PeerId, amount: int = 1) -> None:
        self._free += amount
        self._held[peer_id] -= amount
        if not self._held[peer_id]:
            del self._held[peer_id]
        self._returned.unpark_all()


@final
class PeerSlots:
    """A fixed number of slots for each peer, and optionally a `total` for all peers."""

    def __init__(self, per_peer: int, total: int | None = None) -> None:
        self._per_peer = per_peer
        self._total = total
        self._held: Counter[PeerId] = Counter()

    @contextmanager
    def take(self, peer_id: PeerId) -> Iterator[bool]:
        """Hold a slot for the duration of the block; yield whether one was acquired."""
        is_full = self._total is not None and self._held.total() >= self._total
        if is_full or self._held[peer_id] >= self._per_peer:
            yield False
            return
        self._held[peer_id] += 1
        try:
            yield True
        finally:
            self._held[peer_id] -= 1
            if not self._held[peer_id]:
                del self._held[peer_id]


@final
class BlockingTokenBucket:
    """Blocking token bucket with a FIFO queue of at most `max_waiting` callers."""

    def __init__(self, *, rate_per_s: float, burst: int, max_waiting: int) -> None:
        self._rate_per_s: Final = rate_per_s
        self._burst: Final = burst
        self._max_waiting: Final = max_waiting
        self._tokens = float(burst)
        self._refilled_at = 0.0
        self._queue = trio.Lock()

    async def turn(self) -> None:
        """Wait for a token.

        Raises:
            OverloadedError: `max_waiting` callers are waiting already.
        """
        if self._queue.statistics().tasks_waiting >= self._max_waiting:
            raise OverloadedError(
                f"publish queue is full ({self._max_waiting} messages)"
            )
        async with self._queue:
            self._refill()
            if self._tokens < 1:
                await trio.sleep((1 - self._tokens) / self._rate_per_s)
                self._refill()
            self._tokens = max(0.0, self._tokens - 1)

    def _refill(self) -> None:
        now = trio.current_time()
        earned = (now - self._refilled_at) * self._rate_per_s
        self._tokens = min(float(self._burst), self._tokens + earned)
        self._refilled_at = now


@final
class GossipRateLimiter:
    def __init__(self, config: P2PConfig, clock: Clock) -> None:
        self._clock = clock
        self._forwarders = _table(config.gossip_forwarder_rate_per_s)
        self._authors = _table(config.gossip_author_rate_per_s)

    def may_forward(self, forwarder: PeerId) -> bool:
        """Apply the per-forwarder rate limit; return whether the message is allowed."""
        return self._forwarders.take(forwarder, self._clock.monotonic_ns())

    def may_write(self, author: PeerId) -> bool:
        """Apply the per-author rate limit; return whether the message is allowed."""
        return self._authors.take(author, self._clock.monotonic_ns())


def _table(rate_per_s: float) -> BucketTable:
    return BucketTable(rate_per_s, max(1.0, rate_per_s * BURST_S), MAX_RATED_PEERS)
