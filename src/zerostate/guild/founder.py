"""Creator side of the guild protocol: formation, membership, key rotation, dissolution."""

import logging
from collections.abc import Sequence
from typing import Final, final

import trio

from zerostate.errors import (
    GuildError,
    GuildFullError,
    GuildNotFoundError,
    NotAMemberError,
    OverloadedError,
    ZeroStateError,
)
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.announcements import GuildFormation, UpdateBroadcaster
from zerostate.guild.context import (
    LOST_RACE_CODES,
    MIN_HEARTBEAT_INTERVAL_S,
    GuildContext,
    RequestLimiter,
    parse,
    parse_id,
    topic_of,
)
from zerostate.guild.keys import new_epoch_key, wrap_key
from zerostate.guild.log import GuildLog
from zerostate.guild.membership import (
    Member,
    Membership,
    SignedJoin,
    open_join,
    open_leave,
)
from zerostate.guild.registry import EndReason, Guild
from zerostate.guild.tracing import DissolveReason
from zerostate.guild.transitions import (
    MAX_MEMBERS,
    Kind,
    create_transition,
    sign_transition,
)
from zerostate.guild.turns import Turns
from zerostate.ids import GuildId, PeerId, new_guild_id
from zerostate.p2p import Message
from zerostate.units import NS_PER_S

REJOIN_RATE_PER_S: Final = 0.1
"""Sustained rate limit per peer for rejoining a guild.

Each rejoin sends the entire log. One with a new member key also rotates the key for all
members and uses up one of the guild's joins.
"""

REJOIN_BURST: Final = 4.0

MAX_LOG_BYTES: Final = 8 << 20
"""Maximum log size in a join response: half of the direct message limit.

A log of 4,000 entries takes about 2 MB; see `REJOIN_RATE_PER_S`.
"""

MISSED_HEARTBEATS: Final = 2

MAX_LATENESS_S: Final = 5.0
"""Grace period for a late heartbeat, capped at half of the heartbeat interval."""

_logger: Final = logging.getLogger("zerostate.guild")


@final
class Founder:
    def __init__(self, context: GuildContext) -> None:
        self._context = context
        self._me = context.identity.peer_id
        self._broadcaster = UpdateBroadcaster(context)
        self.formation: Final = GuildFormation(context)
        self._turns = Turns()
        self._joins = RequestLimiter(context.clock, "joins")
        self._rejoins = RequestLimiter(
            context.clock, "rejoins", rate_per_s=REJOIN_RATE_PER_S, burst=REJOIN_BURST
        )
        self._leaves = RequestLimiter(context.clock, "leaves")
        self._heartbeats = RequestLimiter(context.clock, "heartbeats")
        peers = context.peers
        peers.handle("guild_join", context.counted(self._on_join))
        peers.handle("guild_leave", context.counted(self._on_leave))
        peers.handle("guild_heartbeat", context.counted(self._on_heartbeat))

    async def create(
        self,
        *,
        wanted: tuple[str, ...],
        members: int,
        ttl_s: float,
        max_members: int,
        timeout_s: float,
        needs: tuple[str, ...] = (),
        passed_over: frozenset[PeerId] = frozenset(),
    ) -> Membership:
        if not members < max_members <= MAX_MEMBERS:
            raise ValueError(
                f"max_members must be > members ({members}, excluding the creator)"
                f" and <= {MAX_MEMBERS}, got {max_members}"
            )
        if len(self._context.registry) >= self._context.config.max_guilds:
            raise OverloadedError(
                f"this peer is already in {len(self._context.registry)} guilds,"
                " which is the limit; leave one, or wait until one ends"
            )
        guild_id = new_guild_id()
        tracer = self._context.tracer
        with tracer.trace_create_guild(
            guild_id, wanted=wanted, max_members=max_members
        ):
            guild = self._new_guild(guild_id, max_members, ttl_s)
            guild.forming = tracer.here()
            is_formed = False
            try:
                await self._context.peers.subscribe(topic_of(guild_id))
                guild.wanted, guild.needed, guild.needs = wanted, members, needs
                guild.passed_over = passed_over
                await self.formation.form(guild, timeout_s)
                is_formed = True
            finally:
                guild.forming = None
                if not is_formed:
                    self.dissolve_soon(guild, "not_formed")
            return guild.membership

    def _new_guild(self, guild_id: GuildId, max_members: int, ttl_s: float) -> Guild:
        context = self._context
        now_ns = context.clock.wall_ns()
        founding = create_transition(
            guild_id,
            self._me,
            max_members=max_members,
            expires_unix_ns=now_ns + round(ttl_s * NS_PER_S),
            at_unix_ns=now_ns,
        )
        log = GuildLog(guild_id, self._me)
        log.append(sign_transition(context.identity, founding))
        interval_s = max(context.config.heartbeat_interval_s, MIN_HEARTBEAT_INTERVAL_S)
        guild = Guild(log, interval_s)
        guild.ring.add(new_epoch_key(log.epoch), now_ns=context.clock.monotonic_ns())
        context.registry.add(guild)
        context.spawn_in_empty_context(self._supervise, guild)
        return guild

    # Request handlers

    async def _on_join(self, message: Message) -> bytes:
        try:
            return await self._join(message)
        except ZeroStateError as exc:
            exc.is_traced = exc.code not in LOST_RACE_CODES
            raise

    async def _join(self, message: Message) -> bytes:
        self._joins.charge(message.author)
        body = parse(pb.Join(), message.body)
        guild_id = parse_id(body.guild_id)
        # An unknown guild costs no verification, but a late worker still gets its turn.
        try:
            self._context.registry.find(guild_id)
        except GuildNotFoundError:
            self._context.registry.find_ended(guild_id)
        join = open_join(body.request)
        if join.subject != message.author or join.request.guild_id != guild_id:
            raise GuildError("join request belongs to another peer or guild")
        self._turns.note(join.member)
        guild = self._context.find_created(guild_id)
        await self._turns.wait(guild, join.member, self._context.peers.connected())
        self._context.find_created(guild_id)  # it may have been dissolved by now
        if guild.log.has_joined(message.author):
            self._rejoins.charge(message.author)
        if guild.membership.find(message.author) == join.member:
            wrapped_key = self._wrap(guild, join.member)
        else:
            wrapped_key = self._admit(guild, join, body.request)
        guild.last_seen_ns[message.author] = self._context.clock.monotonic_ns()
        return pb.Joined(
            log=guild.log.since(0, limit_bytes=MAX_LOG_BYTES), wrapped_key=wrapped_key
        ).SerializeToString()

    def _admit(self, guild: Guild, join: SignedJoin, evidence: bytes) -> bytes:
        """Admit a new member, or readmit one that lost its key, in a new epoch.

        Returns:
            The new epoch's key, wrapped to the member.
        """
        member = join.member
        is_rejoin = guild.membership.find(member.peer_id) is not None
        self._check_admissible(guild, member, is_rejoin=is_rejoin)
        at_unix_ns = self._context.clock.wall_ns()
        # Validate before signing, so that a rejected rejoin does not evict the member.
        guild.log.check_join(join, at_unix_ns=at_unix_ns)
        others = [m for m in self._others(guild) if m.peer_id != member.peer_id]
        with self._context.tracer.trace_key_exchange(
            guild.guild_id,
            member.peer_id,
            epoch=guild.log.epoch + 1 + is_rejoin,
            recipients=len(others) + 1,
            forming=guild.forming,
        ):
            entries: list[bytes] = []
            if is_rejoin:
                eviction = self._append(
                    guild, "evict", at_unix_ns, subject=member.peer_id
                )
                entries.append(eviction)
            entries.append(self._append(guild, "join", at_unix_ns, evidence=evidence))
            self._send_update(guild, entries, others)
            return self._wrap(guild, member)

    def _check_admissible(
        self, guild: Guild, member: Member, *, is_rejoin: bool
    ) -> None:
        """Check that `member` is eligible and that the guild has a free slot for it.

        Observers cannot take the slots that the guild needs in order to form. The last
        slot is reserved until a member satisfies the guild's `needs`.
        """
        is_observer = member.role == "observer"
        if not is_observer and not set(member.capabilities) & set(guild.wanted):
            raise GuildError(
                f"{guild.guild_id} requires one of these capabilities: {', '.join(guild.wanted)}"
            )
        free = guild.log.max_members - len(guild.membership.members) + is_rejoin
        reserved = max(0, guild.needed - len(guild.workers)) if is_observer else 0
        if not (guild.has_needs() or guild.has_required_capabilities(member)):
            reserved = max(reserved, 1)
        if free <= reserved:
            raise GuildFullError(
                f"{guild.guild_id} is full ({guild.log.max_members} members), or its"
                " remaining slots are reserved for workers"
            )

    async def _on_leave(self, message: Message) -> bytes:
        body = parse(pb.Leave(), message.body)
        guild = self._context.find_created(parse_id(body.guild_id))
        self._require_member(guild, message.author)
        self._leaves.charge(message.author)
        if open_leave(body.request).subject != message.author:
            raise GuildError("leave request belongs to another peer")
        self._remove_member(guild, "leave", evidence=body.request)
        return b""

    async def _on_heartbeat(self, message: Message) -> bytes:
        body = parse(pb.Heartbeat(), message.body)
        guild = self._context.find_created(parse_id(body.guild_id))
        member = self._require_member(guild, message.author)
        self._heartbeats.charge(message.author)
        guild.last_seen_ns[member.peer_id] = self._context.clock.monotonic_ns()
        needs_key = body.epoch < guild.epoch
        return pb.HeartbeatReply(
            log=guild.log.since(body.version),
            wrapped_key=self._wrap(guild, member) if needs_key else b"",
        ).SerializeToString()

    def _require_member(self, guild: Guild, peer_id: PeerId) -> Member:
        member = guild.membership.find(peer_id)
        if member is None:
            raise NotAMemberError(f"{peer_id} is not a member of {guild.guild_id}")
        return member

    # Transitions

    def _append(
        self,
        guild: Guild,
        kind: Kind,
        at_unix_ns: int | None = None,
        *,
        subject: PeerId | None = None,
        evidence: bytes = b"",
    ) -> bytes:
        """Sign and append the next transition, rotating the key if it starts an epoch.

        `at_unix_ns` defaults to the current time.

        Raises:
            GuildError: The transition is invalid; the log is unchanged.
        """
        context = self._context
        draft = guild.log.draft(
            kind,
            at_unix_ns=context.clock.wall_ns() if at_unix_ns is None else at_unix_ns,
            subject=subject,
            evidence=evidence,
        )
        data = sign_transition(context.identity, draft)
        guild.log.append(data)
        if kind in {"leave", "evict"}:
            guild.last_seen_ns.pop(draft.subject, None)
        if guild.log.epoch > guild.epoch:
            key = new_epoch_key(guild.log.epoch)
            guild.ring.add(key, now_ns=context.clock.monotonic_ns())
        guild.wake()
        return data

    def _remove_member(
        self,
        guild: Guild,
        kind: Kind,
        *,
        subject: PeerId | None = None,
        evidence: bytes = b"",
    ) -> None:
        entry = self._append(guild, kind, subject=subject, evidence=evidence)
        others = self._others(guild)
        if not others:
            return
        with self._context.tracer.trace_key_exchange(
            guild.guild_id, epoch=guild.epoch, recipients=len(others)
        ):
            self._send_update(guild, [entry], others, needs_confirmation=True)

    def _others(self, guild: Guild) -> list[Member]:
        return [m for m in guild.membership.members if m.peer_id != self._me]

    def _wrap(self, guild: Guild, member: Member) -> bytes:
        return wrap_key(
            guild.ring.current,
            guild_id=guild.guild_id,
            to=member.peer_id,
            member_public=member.public_key,
        )

    def _send_update(
        self,
        guild: Guild,
        entries: Sequence[bytes],
        others: Sequence[Member],
        *,
        needs_confirmation: bool = False,
    ) -> None:
        """Send transitions and the new key to `others` in the background.

        Set `needs_confirmation` after removing a member: every remaining member must
        then switch to the new key.
        """
        if not others:
            return
        keys = [
            pb.WrappedKey(peer_id=m.peer_id, wrapped_key=self._wrap(guild, m))
            for m in others
        ]
        update = pb.Update(log=entries, keys=keys)
        if needs_confirmation:
            to = [m.peer_id for m in others]
            self._context.spawn(self._broadcaster.publish_confirmed, guild, update, to)
        else:
            self._context.spawn(
                self._broadcaster.publish, guild, "guild_update", update
            )

    # Eviction and dissolution

    async def _supervise(self, guild: Guild) -> None:
        """Run the eviction loop, and dissolve the guild if the loop fails."""
        try:
            await self._eviction_loop(guild)
        except Exception:
            self._context.counts["guild.errors"] += 1
            _logger.exception("eviction loop of %s failed", guild.guild_id)
            self.dissolve_soon(guild, "failed")

    async def _eviction_loop(self, guild: Guild) -> None:
        """Evict members that miss their heartbeats, until the guild ends."""
        interval_s = guild.heartbeat_interval_s
        timeout_s = MISSED_HEARTBEATS * interval_s + min(interval_s / 2, MAX_LATENESS_S)
        with guild.loops:
            while True:
                now_ns = self._context.clock.monotonic_ns()
                waits_s = [interval_s]
                for peer_id, last_seen_ns in list(guild.last_seen_ns.items()):
                    remaining_s = timeout_s - (now_ns - last_seen_ns) / NS_PER_S
                    if remaining_s > 0:
                        waits_s.append(remaining_s)
                    else:
                        self._evict(guild, peer_id)
                await trio.sleep(min(waits_s))

    def _evict(self, guild: Guild, peer_id: PeerId) -> None:
        """Evict a member. A failure is logged so that other members are still checked."""
        try:
            with self._context.tracer.trace_leave_guild(
                guild.guild_id, "evicted", member=peer_id, guild=guild.trace_context
            ):
                self._remove_member(guild, "evict", subject=peer_id)
        except GuildError as exc:
            guild.last_seen_ns.pop(peer_id, None)
            self._context.counts["guild.evictions.failed"] += 1
            _logger.warning("cannot evict %s: %s", peer_id, exc)
        else:
            self._context.counts["guild.evicted"] += 1
            _logger.info(
                "evicted %s from %s after missed heartbeats", peer_id, guild.guild_id
            )

    def dissolve_soon(
        self, guild: Guild, reason: DissolveReason, at_work: PeerId | None = None
    ) -> None:
        """Dissolve a guild in the background, also notifying `at_work` directly."""
        if guild.end_reason is None:
            entry = self._end(guild, reason)
            self._context.spawn_in_empty_context(
                self._dissolve, guild, reason, entry, at_work
            )

    async def dissolve(self, guild: Guild) -> None:
        with self._context.tracer.trace_dissolve_guild(guild.guild_id):
            entry = self._end(guild, "requested")
            await self._publish_end(guild, entry, None)

    async def _dissolve(
        self,
        guild: Guild,
        reason: DissolveReason,
        entry: bytes,
        at_work: PeerId | None,
    ) -> None:
        with self._context.tracer.trace_dissolve_guild(
            guild.guild_id, reason, guild=guild.trace_context
        ):
            if reason == "expired":
                # Members expire the guild themselves and have already unsubscribed.
                await self._context.peers.unsubscribe(topic_of(guild.guild_id))
            else:
                await self._publish_end(guild, entry, at_work)

    def _end(self, guild: Guild, reason: DissolveReason) -> bytes:
        entry = self._append(guild, "dissolve")
        ending: EndReason = "expired" if reason == "expired" else "dissolved"
        self._context.registry.end(guild, ending)
        self._context.counts[f"guild.ended.{ending}"] += 1
        return entry

    async def _publish_end(
        self, guild: Guild, entry: bytes, at_work: PeerId | None
    ) -> None:
        # A member that misses this finds out with its next heartbeat, or at expiry.
        if guild.log.membership.members[1:]:
            update = pb.Update(log=[entry])
            published = await self._broadcaster.publish(guild, "guild_dissolve", update)
            if published is not None and at_work is not None:
                await self._broadcaster.deliver(published, at_work)
        await self._context.peers.unsubscribe(topic_of(guild.guild_id))
