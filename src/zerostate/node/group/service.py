"""A running node's group: the owner maintains the roster, and members follow it.

The roster needs no signature, because members accept it only on a stream that they
opened to the owner.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import (
    InvalidQueryError,
    P2PError,
    StoreUnavailableError,
    WireError,
)
from zerostate.evidence.identity import Identity
from zerostate.ids import PeerId
from zerostate.node.group.invite import MAX_ENDPOINTS, Invite
from zerostate.node.group.joining import (
    CLOSURE_REASONS,
    EXCHANGE_TIMEOUT_S,
    MAX_REQUEST_BYTES,
    parse_join_request,
    rejection,
)
from zerostate.node.group.roster import (
    MAX_INVITES,
    MAX_MEMBERS,
    MAX_ROSTER_BYTES,
    Closure,
    GroupSettings,
    OpenInvite,
    Roster,
)
from zerostate.node.storage.disk import replace_file
from zerostate.p2p import PeerNode
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.host import Stream
from zerostate.p2p.limits import PeerSlots
from zerostate.p2p.messages.frames import read_frame, write_frame
from zerostate.units import NS_PER_S

RESUBSCRIBE_S: Final = 2.0
"""Delay before a member reopens a broken roster stream."""

MAX_STREAMS_PER_PEER: Final = 2

_logger: Final = logging.getLogger("zerostate.node")


@final
class Group:
    """Applies the roster to the access list, from construction on.

    Attributes:
        roster: The current roster; on a member, the last one received.
    """

    def __init__(
        self,
        peers: PeerNode,
        owner: PeerId,
        path: Path,
        clock: Clock,
        *,
        name: str,
        settings: GroupSettings,
    ) -> None:
        """Load the roster synchronously; the keyword arguments apply only on the owner.

        Raises:
            StoreCorruptError: The stored roster is invalid.
        """
        self._peers = peers
        self._path = path
        self._clock = clock
        self._lock = trio.Lock()
        self._changed = trio.Event()
        self._streams = PeerSlots(MAX_STREAMS_PER_PEER)
        self.is_owner: Final = owner == peers.peer_id
        self.roster = Roster.load(path, owner)
        if self.is_owner:
            members = {**self.roster.members, owner: name}
            self.roster = self._with(members=members, **dict(settings))
            peers.access.is_invitee = self._is_invite
            peers.serve_group(self._serve)
        peers.access.set_members(self.roster.members)

    @property
    def invites(self) -> Mapping[PeerId, OpenInvite]:
        """The invites that have not expired."""
        now_s = self._clock.wall_ns() / NS_PER_S
        return {
            invite_id: invite
            for invite_id, invite in self.roster.invites.items()
            if now_s < invite.expires_unix_s
        }

    def name_of(self, peer_id: PeerId) -> str | None:
        return self.roster.members.get(peer_id)

    async def announce_duplicated(self, peer_ids: frozenset[PeerId]) -> None:
        """On the owner, send the members whose identity several running peers use."""
        async with self._lock:
            members = peer_ids.intersection(self.roster.members)
            if members != self.roster.duplicated:
                self._apply(self._with(duplicated=members))

    async def invite(self, ttl_s: float, uses: int) -> Invite:
        """Create and persist an invite for `uses` peers.

        Raises:
            InvalidQueryError: This peer is not the owner, has no direct address, or has
                too many invites.
            StoreUnavailableError: The roster cannot be written; nothing is changed.
        """
        self._require_owner("invite peers")
        addresses = map(parse_peer_address, self._peers.addresses)
        endpoints = tuple(a.endpoint for a in addresses if a.relay is None)
        if not endpoints:
            raise InvalidQueryError("the owner must accept connections; set listen")
        expires_unix_s = round(self._clock.wall_ns() / NS_PER_S + ttl_s)
        key = Identity.generate()
        async with self._lock:
            if len(self.invites) >= MAX_INVITES:
                raise InvalidQueryError(
                    f"limit of {MAX_INVITES} invites reached; revoke some"
                )
            record = OpenInvite(expires_unix_s=expires_unix_s, uses_left=uses)
            await self._commit(
                self._with_invites({**self.invites, key.peer_id: record})
            )
        return Invite(key, self.roster.owner, endpoints[:MAX_ENDPOINTS], expires_unix_s)

    async def revoke(self, target: str) -> tuple[PeerId | None, int]:
        """Revoke an invite by id, or remove a member by peer id or name.

        Removing a member revokes all invites, because it could use any that it has seen
        to join under a new identity.

        Returns:
            The removed member, if any, and the number of revoked invites.

        Raises:
            InvalidQueryError: This peer is not the owner, or `target` is not unique.
            StoreUnavailableError: The roster cannot be written; nothing is changed.
        """
        self._require_owner("revoke members and invites")
        async with self._lock:
            invites, members = dict(self.invites), dict(self.roster.members)
            if invites.pop(PeerId(target), None) is not None:
                await self._commit(self._with_invites(invites))
                return None, 1
            peer_id = self._find_member(target)
            del members[peer_id]
            await self._commit(self._with_invites({}, members=members))
            return peer_id, len(invites)

    async def follow(self) -> None:
        """On a member, apply each roster that the owner sends, until cancelled."""
        owner = self.roster.owner
        while True:
            await self._peers.wait_here(owner)
            try:
                await self._receive_rosters()
            except (P2PError, WireError) as exc:
                _logger.info("roster stream ended: %s", exc)
            await trio.sleep(RESUBSCRIBE_S)

    async def _receive_rosters(self) -> None:
        stream = await self._peers.open_group_stream()
        try:
            while True:
                data = await read_frame(stream, max_bytes=MAX_ROSTER_BYTES)
                roster = Roster.from_wire(data, self.roster.owner)
                if roster == self.roster:
                    continue
                # A revocation must take effect even if the disk is full.
                self._apply(roster)
                try:
                    await self._persist(roster)
                except StoreUnavailableError as exc:
                    _logger.warning("cannot store the group's roster: %s", exc)
        finally:
            await stream.aclose()

    async def _serve(self, stream: Stream) -> None:
        with self._streams.take(stream.remote) as is_free:
            try:
                if is_free and stream.remote in self.roster.members:
                    await self._send_rosters(stream)
                elif is_free:
                    with trio.move_on_after(EXCHANGE_TIMEOUT_S):
                        await self._serve_join(stream)
            except (P2PError, WireError) as exc:
                _logger.debug("group stream of %s ended: %s", stream.remote, exc)

    async def _send_rosters(self, stream: Stream) -> None:
        async def send() -> None:
            with suppress(P2PError):
                while stream.remote in self.roster.members:
                    changed, data = self._changed, self.roster.to_wire()
                    await write_frame(stream, data, max_bytes=MAX_ROSTER_BYTES)
                    await changed.wait()
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await _wait_closed(stream)
            nursery.cancel_scope.cancel()

    async def _serve_join(self, stream: Stream) -> None:
        request = await read_frame(stream, max_bytes=MAX_REQUEST_BYTES)
        try:
            await self._admit(
                stream.remote, *parse_join_request(request, stream.remote)
            )
            response = self.roster.to_wire()
        except WireError as exc:
            _logger.info("rejected a join with invite %s: %s", stream.remote, exc)
            response = rejection(str(exc))
        except StoreUnavailableError as exc:
            _logger.warning("cannot store the group's roster: %s", exc)
            response = rejection("it cannot store the roster; see its log")
        await write_frame(stream, response, max_bytes=MAX_ROSTER_BYTES)
        # Closing resets the stream, which could overtake the response.
        await _wait_closed(stream)

    async def _admit(self, invite_id: PeerId, peer_id: PeerId, name: str) -> None:
        async with self._lock:
            # A repeated request succeeds even if the first one used up the invite.
            if peer_id in self.roster.members:
                return
            invites = dict(self.invites)
            invite = invites.pop(invite_id, None)
            if invite is None:
                closure = self.roster.closed_invites.get(invite_id, "expired")
                raise WireError(CLOSURE_REASONS[closure])
            if self._is_invite(peer_id):
                raise WireError("an invite's key cannot be a member")
            if len(self.roster.members) >= MAX_MEMBERS:
                raise WireError(
                    f"the group has reached its limit of {MAX_MEMBERS} members"
                )
            if invite.uses_left != 1:
                uses_left = invite.uses_left and invite.uses_left - 1
                invites[invite_id] = invite.model_copy(update={"uses_left": uses_left})
            members = {**self.roster.members, peer_id: name}
            await self._commit(self._with_invites(invites, "used_up", members=members))
        _logger.info(
            "%s (%s) joined the group with invite %s", peer_id, name, invite_id
        )

    def _is_invite(self, peer_id: PeerId) -> bool:
        return peer_id in self.roster.invites or peer_id in self.roster.closed_invites

    def _find_member(self, target: str) -> PeerId:
        members = self.roster.members
        # A peer id takes precedence, because a member could choose one as its name.
        matches = [peer_id for peer_id in members if peer_id == target] or [
            peer_id for peer_id, name in members.items() if name == target
        ]
        if len(matches) != 1:
            problem = "several members are named" if matches else "no member or invite"
            raise InvalidQueryError(
                f"{problem} {target[:128]!r}; use an id from 'zerostate node members'"
            )
        if matches[0] == self.roster.owner:
            raise InvalidQueryError("the owner cannot be removed from its group")
        return matches[0]

    def _require_owner(self, action: str) -> None:
        if not self.is_owner:
            raise InvalidQueryError(
                f"only the group's owner, {self.roster.owner}, can {action}"
            )

    def _with(self, **changes: object) -> Roster:
        return self.roster.model_copy(update=changes)

    def _with_invites(
        self,
        invites: Mapping[PeerId, OpenInvite],
        closure: Closure = "revoked",
        **changes: object,
    ) -> Roster:
        """Return a roster with only `invites` open, and the cause for each dropped one."""
        closed, unexpired = dict(self.roster.closed_invites), self.invites
        for invite_id in self.roster.invites:
            if invite_id not in invites:
                closed[invite_id] = closure if invite_id in unexpired else "expired"
        latest = dict(list(closed.items())[-MAX_INVITES:])
        return self._with(invites=invites, closed_invites=latest, **changes)

    async def _commit(self, roster: Roster) -> None:
        await self._persist(roster)
        self._apply(roster)

    async def _persist(self, roster: Roster) -> None:
        data = roster.model_dump_json(exclude={"duplicated"}).encode()
        await trio.to_thread.run_sync(replace_file, self._path, data)

    def _apply(self, roster: Roster) -> None:
        self.roster = roster
        self._peers.access.set_members(roster.members)
        self._changed.set()
        self._changed = trio.Event()


async def _wait_closed(stream: Stream) -> None:
    with suppress(P2PError):
        await stream.read_exactly(1)
