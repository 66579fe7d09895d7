"""Member side of the guild protocol: joining announced guilds and leaving them."""

import logging
from typing import TYPE_CHECKING, Final, final

import trio

from zerostate.errors import (
    GuildError,
    GuildRoleError,
    PeerUnreachableError,
    ZeroStateError,
)
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.config import MAX_TTL_S
from zerostate.guild.context import (
    LOST_RACE_CODES,
    MIN_HEARTBEAT_INTERVAL_S,
    GuildContext,
    RequestLimiter,
    parse,
    parse_id,
    topic_of,
)
from zerostate.guild.heartbeat import HeartbeatLoop
from zerostate.guild.keys import MemberKey, new_member_key, unwrap_key
from zerostate.guild.log import GuildLog
from zerostate.guild.membership import JoinRequest, sign_join, sign_leave
from zerostate.guild.registry import Guild
from zerostate.guild.tracing import outside_trace
from zerostate.ids import GuildId, PeerId
from zerostate.p2p import Message
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_DIALS: Final = 2
"""Maximum announced addresses to dial if the creator is not connected."""

ANNOUNCEMENT_FRESH_S: Final = 60
"""Maximum age of an announcement whose addresses are dialled; older ones may be stale."""

DIAL_RATE_PER_S: Final = 0.1
"""Sustained rate limit for dials triggered by one announcing peer."""

DIAL_BURST: Final = 4.0

IDLE_S: Final = 60.0
"""Idle time after which a joined guild may be left to free a slot for another.

Otherwise two untrusted peers could occupy all slots with long-lived idle guilds. Work
is normally offered within seconds of formation.
"""

LEAVE_TIMEOUT_S: Final = 1.0
"""Timeout for notifying the creator when leaving an idle guild.

If the request is lost, the creator evicts this peer after two missed heartbeats.
"""

BUSY_JOIN_DELAY_S: Final = 0.5
"""Delay before a busy peer joins, so that idle peers (which take under 0.5 s) join first."""

MAX_CLOCK_SKEW_S: Final = 120.0
"""Clock skew by which a guild's lifetime may exceed `MAX_TTL_S`; the same as for joins."""

_logger: Final = logging.getLogger("zerostate.guild")


@final
class Joiner:
    def __init__(self, context: GuildContext, heartbeat: HeartbeatLoop) -> None:
        self._context = context
        self._heartbeat = heartbeat
        self._me = context.identity.peer_id
        self.is_busy: Callable[[], bool] = lambda: False
        self._dials = RequestLimiter(
            context.clock, "dials", rate_per_s=DIAL_RATE_PER_S, burst=DIAL_BURST
        )
        self._redialling: set[PeerId] = set()
        context.peers.on_gossip(
            "guild_announce",
            context.counted(self._on_announce),
            continues=self._would_join,
            joins=True,
        )

    def _would_join(self, message: Message) -> bool:
        try:
            announcement = parse(pb.Announce(), message.body)
        except GuildError:
            return False
        registry, config = self._context.registry, self._context.config
        offers = set(config.capabilities) & set(announcement.wanted)
        remaining_s = (
            announcement.expires_unix_ns - self._context.clock.wall_ns()
        ) / NS_PER_S
        return (
            (bool(offers) or config.observes)
            and announcement.creator == message.author
            and 0 < remaining_s <= MAX_TTL_S + MAX_CLOCK_SKEW_S
            and (self._has_capacity(1) or self._idlest() is not None)
            and registry.created_by(message.author) < max(1, config.max_guilds // 2)
        )

    def _has_capacity(self, slots: int) -> bool:
        used_slots = len(self._context.registry) + len(self._context.joining)
        return used_slots + slots <= self._context.config.max_guilds

    def _idlest(self) -> Guild | None:
        """Return the guild that has been idle longest, or None if none is idle."""
        now_ns = self._context.clock.monotonic_ns()
        idle = (
            guild
            for guild in self._context.registry.guilds()
            if guild.creator != self._me
            and not guild.at_work
            and now_ns - guild.used_ns >= IDLE_S * NS_PER_S
        )
        return min(idle, key=lambda guild: guild.used_ns, default=None)

    async def free_slots(self, slots: int = 1) -> None:
        """Leave the longest-idle guild if fewer than `slots` slots are free. Never raises."""
        idlest = None if self._has_capacity(slots) else self._idlest()
        if idlest is None:
            return
        self._context.counts["guild.left_idle"] += 1
        with trio.move_on_after(LEAVE_TIMEOUT_S):
            try:
                await self.leave(idlest)
            except ZeroStateError as exc:
                _logger.debug("cannot notify the creator of an idle guild: %s", exc)

    async def _on_announce(self, message: Message) -> None:
        await self._redial_creator(message)
        if self._would_join(message) and self.is_busy():
            await trio.sleep(BUSY_JOIN_DELAY_S)
        if not self._would_join(message):
            return
        announcement = parse(pb.Announce(), message.body)
        guild_id = parse_id(announcement.guild_id)
        if guild_id in self._context.joining or guild_id in self._context.registry:
            return
        joined = self._context.joining[guild_id] = trio.Event()
        try:
            await self.free_slots(0)
            with self._context.tracer.trace_join_guild(
                guild_id, creator=message.author
            ):
                await self._dial(message, announcement)
                await self._join(guild_id, announcement)
        finally:
            del self._context.joining[guild_id]
            joined.set()

    async def _redial_creator(self, message: Message) -> None:
        """Reconnect to the creator of a joined guild, whose announcement shows that it is up.

        Nothing else dials it until the guild has ended, two heartbeats later.
        """
        creator = message.author
        is_lost = creator != self._me and creator not in self._context.peers.connected()
        is_member = self._context.registry.created_by(creator) > 0
        # Announcements repeat during a slow dial, and would use up the rate limit.
        if is_lost and is_member and creator not in self._redialling:
            self._redialling.add(creator)
            try:
                await self._dial(message, parse(pb.Announce(), message.body))
            finally:
                self._redialling.remove(creator)

    async def _dial(self, message: Message, announcement: pb.Announce) -> None:
        """Connect to the creator at one of the addresses in a recent announcement."""
        creator = message.author
        if creator in self._context.peers.connected():
            return
        age_ns = self._context.clock.wall_ns() - message.sent_unix_ns
        if age_ns > ANNOUNCEMENT_FRESH_S * NS_PER_S:
            raise PeerUnreachableError(f"{creator}'s announcement is too old to dial")
        addresses = [a for a in announcement.addresses if a.endswith(f"/p2p/{creator}")]
        for address in addresses[:MAX_DIALS]:
            self._dials.charge(creator)
            try:
                # The dial's span would be orphaned if this peer then lost the race.
                with outside_trace():
                    await self._context.peers.connect(address)
            except (PeerUnreachableError, ValueError) as exc:
                _logger.debug("cannot dial creator %s at %s: %s", creator, address, exc)
            else:
                return
        raise PeerUnreachableError(
            f"{creator} is unreachable at its announced addresses"
        )

    async def _join(self, guild_id: GuildId, announcement: pb.Announce) -> None:
        # Subscribe first: the creator may publish as soon as it has handled the
        # request.
        await self._context.peers.subscribe(topic_of(guild_id))
        try:
            guild = await self._request_join(guild_id, announcement)
        except ZeroStateError as exc:
            if not exc.is_traced:
                self._context.counts["guild.joins.lost"] += 1
            await self._context.peers.unsubscribe(topic_of(guild_id))
            raise
        self._context.registry.add(guild)
        self._heartbeat.start(guild)

    async def _request_join(
        self, guild_id: GuildId, announcement: pb.Announce
    ) -> Guild:
        context, creator = self._context, PeerId(announcement.creator)
        key = new_member_key()
        body = pb.Join(
            guild_id=guild_id, request=self._signed_join_request(guild_id, creator, key)
        )
        reply = await context.peers.request(
            creator, "guild_join", body.SerializeToString(), untraced=LOST_RACE_CODES
        )
        joined = parse(pb.Joined(), reply)
        log = GuildLog(guild_id, creator)
        for entry in joined.log:
            log.append(entry)
            # Each entry has two signatures, so a long log would block the event loop.
            await trio.lowlevel.checkpoint()
        if log.expires_unix_ns != announcement.expires_unix_ns:
            raise GuildError(f"expiry of {guild_id} differs from its announcement")
        member = log.membership.find(self._me)
        if member is None or member.public_key != key.public:
            raise GuildError(
                f"{creator} responded but did not add this peer to {guild_id}"
            )
        guild = Guild(
            log,
            self._heartbeat_interval_s(announcement.heartbeat_ms),
            member_key=key,
        )
        secret = unwrap_key(
            joined.wrapped_key, guild_id=guild_id, me=self._me, member_key=key
        )
        now_ns = context.clock.monotonic_ns()
        guild.ring.add(secret, now_ns=now_ns)
        guild.last_seen_ns[creator] = now_ns
        guild.used_ns = now_ns
        return guild

    def _signed_join_request(
        self, guild_id: GuildId, creator: PeerId, key: MemberKey
    ) -> bytes:
        config = self._context.config
        return sign_join(
            self._context.identity,
            JoinRequest(
                guild_id=guild_id,
                creator=creator,
                public_key=key.public,
                capabilities=config.capabilities,
                observer=config.observes,
                price_base=config.price_base,
                price_per_gigafuel=config.price_per_gigafuel,
                at_unix_ns=self._context.clock.wall_ns(),
            ),
        )

    def _heartbeat_interval_s(self, announced_ms: int) -> float:
        """Return the announced heartbeat interval, clamped to the locally allowed range."""
        own_s = self._context.config.heartbeat_interval_s
        if not announced_ms:
            return own_s
        return min(own_s, max(announced_ms / 1000, MIN_HEARTBEAT_INTERVAL_S))

    async def leave(self, guild: Guild) -> None:
        if guild.creator == self._me:
            raise GuildRoleError(
                "the creator cannot leave a guild; dissolve it instead"
            )
        guild_id, creator = guild.guild_id, guild.creator
        join_sha256 = guild.log.join_sha256(self._me) or ""
        body = pb.Leave(
            guild_id=guild_id,
            request=sign_leave(
                self._context.identity, guild_id=guild_id, join_sha256=join_sha256
            ),
        )
        with self._context.tracer.trace_leave_guild(guild_id, member=self._me):
            self._context.end(guild, "left")
            await self._context.peers.request(
                creator, "guild_leave", body.SerializeToString()
            )
