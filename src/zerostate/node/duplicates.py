"""Reports of identities that several running peers use, as after copying a data directory.

If the copy replaces the original, it receives the latest state of its payment channels.
It rejects a payment for a task or on a channel that only the original knows.
"""

import logging
from typing import Final, final

import trio

from zerostate.ids import PeerId
from zerostate.node.group.service import Group
from zerostate.p2p import PeerNode

POLL_INTERVAL_S: Final = 3.0

_logger: Final = logging.getLogger("zerostate.node")


@final
class DuplicateIdentities:
    """The duplicates that this peer or its group's owner sees.

    Behind a relay, only the owner is connected to both processes.
    """

    def __init__(self, peers: PeerNode, group: Group | None) -> None:
        self._peers: Final = peers
        self._group: Final = group
        self._current = frozenset[PeerId]()

    def warnings(self) -> list[str]:
        return [self._describe(peer_id) for peer_id in sorted(self._current)]

    async def run(self) -> None:
        """Log each new duplicate and report it in health checks, until cancelled."""
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            found = frozenset(filter(self._is_duplicated, self._peers.connected()))
            if self._group is not None and self._group.is_owner:
                await self._group.announce_duplicated(found)
            elif self._group and self._group.roster.owner in self._peers.connected():
                found |= self._group.roster.duplicated
            for peer_id in found - self._current:
                _logger.warning("%s", self._describe(peer_id))
            self._current = found
            self._peers.health.set_duplicated(found)

    def _is_duplicated(self, peer_id: PeerId) -> bool:
        path = self._peers.path(peer_id)
        return path is not None and path.is_duplicated

    def _describe(self, peer_id: PeerId) -> str:
        name = self._group.name_of(peer_id) if self._group else None
        subject = f"{name} ({peer_id})" if name else peer_id
        return (
            f"two running peers have the identity of {subject}; stop one, and set it up"
            " again with an empty data directory"
        )
