"""Persistent connections to selected peers, redialled with backoff."""

import logging
from collections.abc import Awaitable, Callable
from typing import Final, final

import trio

from zerostate._base.backoff import Backoff
from zerostate.errors import OverloadedError, P2PError
from zerostate.ids import PeerId
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.context import PeerContext
from zerostate.p2p.interfaces import local_interfaces

MAX_PERSISTENT_PEERS: Final = 256
"""Maximum peers to stay connected to; further ones are rejected."""

MAX_CONCURRENT_REDIALS: Final = 4
"""Maximum concurrent redials, so that a recovering network is not flooded."""

STABLE_SESSION_S: Final = 10.0
"""Session duration that resets the backoff.

A peer that accepts and closes immediately (because it is full or denies this peer) is
dialled with increasing backoff.
"""

INTERFACE_POLL_S: Final = 1.0
"""Interval at which a waiting redial checks whether this host's addresses have changed."""

_logger: Final = logging.getLogger("zerostate.p2p")


def redial_backoff(config: P2PConfig) -> Backoff:
    return Backoff(config.redial_after_s, config.redial_cap_s, jitter=(0.5, 1.0))


@final
class Redialler:
    def __init__(
        self, context: PeerContext, connect: Callable[[str], Awaitable[PeerId]]
    ) -> None:
        self._context = context
        self._connect = connect
        self._slots = trio.CapacityLimiter(MAX_CONCURRENT_REDIALS)
        self._addresses: dict[PeerId, str] = {}

    def keep(self, address: str) -> None:
        """Maintain a connection to `address`, redialling after each disconnect.

        A second address for the same peer replaces the first. This peer's own address
        is ignored, so that all peers can share one list.

        Raises:
            ValueError: It is not a peer address.
            OverloadedError: The limit of `MAX_PERSISTENT_PEERS` peers is reached.
        """
        peer_id = parse_peer_address(address).peer_id
        if peer_id == self._context.me:
            return
        is_new = peer_id not in self._addresses
        if is_new and len(self._addresses) >= MAX_PERSISTENT_PEERS:
            raise OverloadedError(
                f"limit of {MAX_PERSISTENT_PEERS} persistent connections reached"
            )
        self._addresses[peer_id] = address
        if is_new:
            self._context.start(self._redial_loop, peer_id)

    async def _redial_loop(self, peer_id: PeerId) -> None:
        presence = self._context.presence
        backoff = redial_backoff(self._context.config)
        interfaces = local_interfaces()
        while True:
            if await self._dial(peer_id):
                connected_at = trio.current_time()
                await presence.wait_lost(peer_id)
                if trio.current_time() - connected_at >= STABLE_SESSION_S:
                    backoff.reset()
                self._context.counts["redial.losses"] += 1
            until_s = trio.current_time() + backoff.next_s()
            while trio.current_time() < until_s:
                if interfaces != (interfaces := local_interfaces()):
                    backoff.reset()  # the failures occurred on another network
                    break
                with trio.move_on_at(
                    min(until_s, trio.current_time() + INTERFACE_POLL_S)
                ):
                    # The peer may connect to us in the meantime.
                    await presence.wait_here(peer_id)
                    break

    async def _dial(self, peer_id: PeerId) -> bool:
        async with self._slots:
            try:
                await self._connect(self._addresses[peer_id])
            except P2PError as exc:
                self._context.counts["redial.failed"] += 1
                _logger.info("cannot redial %s: %s", peer_id, exc)
                return False
        return True
