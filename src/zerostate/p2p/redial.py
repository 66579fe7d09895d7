"""Stays connected with chosen peers: dials them again after each loss."""

import logging
import random
from collections.abc import Awaitable, Callable
from typing import Final, final

import trio

from zerostate.errors import OverloadedError, P2PError
from zerostate.ids import PeerId
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.context import Parts

MAX_KEPT: Final = 256
"""Peers to stay connected with; one more is refused."""

MAX_CONCURRENT_REDIALS: Final = 4
"""Concurrent dials, so that a network that recovers is not flooded."""

STEADY_S: Final = 10.0
"""A session that lasts this long, in seconds, resets the pauses. A peer that accepts
and closes immediately (it is full, or refuses us) is dialled less and less often."""

_MAX_DOUBLINGS: Final = 16
"""2^16 times the first pause is above any cap; more would overflow a float."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Backoff:
    """Pauses between attempts: they double up to a cap, with random variation."""

    def __init__(self, config: P2PConfig) -> None:
        self._first_s = config.redial_after_s
        self._cap_s = config.redial_cap_s
        self._failures = 0

    def reset(self) -> None:
        """Begin with the shortest pause again."""
        self._failures = 0

    def next_s(self) -> float:
        """Count a failure and return the pause after it, in seconds."""
        doublings = min(self._failures, _MAX_DOUBLINGS)
        self._failures += 1
        full_s = min(self._cap_s, self._first_s * 2.0**doublings)
        # Not a secret: it only keeps many peers from dialling at the same moment.
        return full_s * random.uniform(0.5, 1.0)  # noqa: S311  # see above


@final
class Redial:
    """The peers to stay connected with, and a task for each.

    Args:
        parts: What the parts of this peer share.
        connect: Connects to the peer at an address.
    """

    def __init__(
        self, parts: Parts, connect: Callable[[str], Awaitable[PeerId]]
    ) -> None:
        self._parts = parts
        self._connect = connect
        self._slots = trio.CapacityLimiter(MAX_CONCURRENT_REDIALS)
        self._kept: dict[PeerId, str] = {}

    def keep(self, address: str) -> None:
        """Dial `address` now, and again after each loss, until this peer stops.

        A second address of the same peer replaces the first. Our own is ignored, so
        that all peers may have the same list.

        Raises:
            ValueError: It is not a peer address.
            OverloadedError: `MAX_KEPT` peers are kept already.
        """
        peer_id = parse_peer_address(address).peer_id
        if peer_id == self._parts.me:
            return
        is_new = peer_id not in self._kept
        if is_new and len(self._kept) >= MAX_KEPT:
            raise OverloadedError(f"{MAX_KEPT} peers are kept connected already")
        self._kept[peer_id] = address
        if is_new:
            self._parts.start(self._keep, peer_id)

    async def _keep(self, peer_id: PeerId) -> None:
        presence = self._parts.presence
        backoff = Backoff(self._parts.config)
        while True:
            if await self._dial(peer_id):
                connected_at = trio.current_time()
                await presence.wait_lost(peer_id)
                if trio.current_time() - connected_at >= STEADY_S:
                    backoff.reset()
                self._parts.counts["redial.losses"] += 1
            with trio.move_on_after(backoff.next_s()):
                # The peer may connect to us in the meantime.
                await presence.wait_here(peer_id)

    async def _dial(self, peer_id: PeerId) -> bool:
        async with self._slots:
            try:
                await self._connect(self._kept[peer_id])
            except P2PError as exc:
                self._parts.counts["redial.failed"] += 1
                _logger.info("kept peer %s: %s", peer_id, exc)
                return False
        return True
