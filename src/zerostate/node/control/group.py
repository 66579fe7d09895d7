"""Control API methods for a private group's invites and members."""

from collections.abc import Mapping
from typing import Final, final

from zerostate.errors import InvalidQueryError
from zerostate.node.control.server import Method, Params, integer, number, text
from zerostate.node.group.roster import MAX_MEMBERS
from zerostate.node.group.service import Group
from zerostate.node.progress import Progress
from zerostate.p2p import PeerNode
from zerostate.p2p.address import parse_peer_address

MAX_INVITE_TTL_S: Final = 365 * 86_400.0


@final
class GroupCommands:
    def __init__(self, peers: PeerNode, group: Group | None) -> None:
        self._peers = peers
        self._optional_group = group

    def methods(self) -> dict[str, Method]:
        return {
            "group_invite": self.invite,
            "group_members": self.members,
            "group_revoke": self.revoke,
        }

    async def invite(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Create an invite that is valid for ``ttl_s``, and for ``uses`` peers or one.

        ``chain_url_problem`` is why the invited members need their own chain URL.
        """
        ttl_s = number(params, "ttl_s", maximum=MAX_INVITE_TTL_S)
        is_default = params.get("uses") is None
        uses = 1 if is_default else integer(params, "uses", 1, MAX_MEMBERS)
        invite = await self._group.invite(ttl_s, uses)
        roster = self._group.roster
        chain = roster.chain if roster.payment else None
        # An announced address is the first, and shows where members are expected.
        host = parse_peer_address(f"{invite.endpoints[0]}/p2p/{invite.owner}").ip
        return {
            "invite": invite.encode(),
            "id": invite.key.peer_id,
            "addresses": list(invite.endpoints),
            "expires_unix_s": invite.expires_unix_s,
            "uses_left": uses,
            "chain_url_problem": chain and chain.invite_problem(host),
        }

    async def members(
        self, _params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Return the roster; only the owner knows the invites."""
        roster, connected = self._group.roster, self._peers.connected()
        return {
            "peer_id": self._peers.peer_id,
            "owner": roster.owner,
            "payment": roster.payment,
            "members": [
                {"peer_id": peer_id, "name": name, "connected": peer_id in connected}
                for peer_id, name in roster.members.items()
            ],
            "invites": [
                {"id": invite_id, **invite.model_dump()}
                for invite_id, invite in self._group.invites.items()
            ],
        }

    async def revoke(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Revoke the member or invite ``target``; see `Group.revoke`."""
        member, invites = await self._group.revoke(text(params, "target").strip())
        return {"member": member, "invites": invites}

    @property
    def _group(self) -> Group:
        if self._optional_group is None:
            raise InvalidQueryError("this node is not in a group").with_hint(
                f'to make it the owner of a new group, set group = "{self._peers.peer_id}"'
                " and relay_service = true, and restart it; 'zerostate node init' writes"
                " such a configuration"
            )
        return self._optional_group
