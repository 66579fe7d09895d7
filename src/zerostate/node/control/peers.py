"""Control API methods for listing and banning peers."""

import math
from collections.abc import Callable, Mapping
from typing import Final, final

from zerostate.errors import InvalidQueryError
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import PeerId
from zerostate.node.control.server import Method, Params, identifier, number
from zerostate.node.duplicates import DuplicateIdentities
from zerostate.node.progress import Progress
from zerostate.node.storage.bans import Bans
from zerostate.p2p import PeerNode

MAX_BAN_S: Final = 10 * 365 * 86_400.0
"""Maximum duration of a temporary ban: ten years."""

MAX_LISTED_PEERS: Final = 1000
"""Maximum number of connected peers in a response (about 300 KB)."""


@final
class PeerCommands:
    def __init__(
        self,
        peers: PeerNode,
        bans: Bans,
        names: Callable[[], Mapping[PeerId, str]],
        duplicates: DuplicateIdentities,
    ) -> None:
        self._peers = peers
        self._bans = bans
        self._names = names
        self._duplicates = duplicates

    def methods(self) -> dict[str, Method]:
        return {
            "peer_list": self.list,
            "peer_ban": self.ban,
            "peer_unban": self.unban,
        }

    async def list(self, _params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return connected peers with their connection details, and active bans."""
        connected = sorted(self._peers.connected())
        return {
            "count": len(connected),
            "peers": [self._peer(peer_id) for peer_id in connected[:MAX_LISTED_PEERS]],
            "peer_names": self._names(),
            "warnings": self._duplicates.warnings(),
            "bans": [
                {"peer_id": peer_id, "until_unix_ns": until_unix_ns}
                for peer_id, until_unix_ns in self._bans.ends().items()
            ],
        }

    async def ban(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Ban a peer for ``for_s`` seconds, or permanently by default.

        The ban takes effect immediately. ``unkept`` is the error, if any, from
        persisting it.
        """
        peer_id = _peer_id(params)
        for_s = (
            math.inf
            if params.get("for_s") is None
            else number(params, "for_s", maximum=MAX_BAN_S)
        )
        try:
            persist_error = await self._bans.ban(peer_id, for_s)
        except ValueError as exc:
            raise InvalidQueryError(str(exc)) from exc
        until_unix_ns = self._bans.ends().get(peer_id)
        return {
            "peer_id": peer_id,
            "until_unix_ns": until_unix_ns,
            "unkept": persist_error,
        }

    async def unban(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Lift a ban; ``was_banned`` indicates whether one existed."""
        peer_id = _peer_id(params)
        was_banned, persist_error = await self._bans.unban(peer_id)
        return {"peer_id": peer_id, "was_banned": was_banned, "unkept": persist_error}

    def _peer(self, peer_id: PeerId) -> Mapping[str, object]:
        path = self._peers.path(peer_id)
        report = self._peers.health.reports().get(peer_id)
        return {
            "peer_id": peer_id,
            "address": None if path is None else path.address,
            "relay": None if path is None else path.relay,
            "dialled": None if path is None else path.dialled,
            "round_trip_s": None if report is None else report.round_trip_s,
            "clock_offset_ns": None if report is None else report.clock_offset_ns,
        }


def _peer_id(params: Params) -> PeerId:
    return identifier(params, "peer_id", parse_peer_id)
