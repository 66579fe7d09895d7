"""Public interface of the guild layer.

`founder` implements the creator side, `joiner` and `heartbeat` the member side, and
`messaging` encrypted messages. `log` and `membership` define the data model.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import GuildNotFoundError
from zerostate.evidence.identity import Identity
from zerostate.guild.config import MAX_TTL_S, GuildConfig
from zerostate.guild.context import ANNOUNCE_TOPIC, GuildContext
from zerostate.guild.founder import Founder
from zerostate.guild.heartbeat import HeartbeatLoop
from zerostate.guild.joiner import Joiner
from zerostate.guild.membership import Membership
from zerostate.guild.messaging import GuildContinues, GuildHandler, Messenger
from zerostate.guild.registry import GuildRegistry, GuildView, view_ended, view_open
from zerostate.guild.tracing import GuildTracer
from zerostate.ids import GuildId, PeerId
from zerostate.p2p import PeerNode, Published
from zerostate.p2p.background import open_background
from zerostate.units import NS_PER_S

SWEEP_INTERVAL_S: Final = 30.0
"""Maximum interval between expiry checks, in case the wall clock is adjusted."""

MIN_SWEEP_S: Final = 0.05


@final
class GuildService:
    """Guild operations of one peer. Create it with `open_guilds`."""

    def __init__(self, parts: GuildContext) -> None:
        self._context = parts
        self._me = parts.identity.peer_id
        self._heartbeat = HeartbeatLoop(parts)
        self._founder = Founder(parts)
        self._joiner = Joiner(parts, self._heartbeat)
        self._messenger = Messenger(parts, self._heartbeat)

    def join_last_if(self, is_busy: Callable[[], bool]) -> None:
        """Delay joining new guilds while `is_busy` returns true, so that idle peers join first."""
        self._joiner.is_busy = is_busy

    async def create(
        self,
        *,
        wanted: tuple[str, ...],
        members: int,
        ttl_s: float | None = None,
        max_members: int | None = None,
        timeout_s: float = 10.0,
        needs: tuple[str, ...] = (),
        passed_over: frozenset[PeerId] = frozenset(),
    ) -> Membership:
        """Announce a guild and wait until enough members have joined.

        Peers that offer a wanted capability join automatically. If too few have joined
        after a few seconds, providers found in the DHT are dialled so that they receive
        the next announcement. Every join rotates the guild key.

        Args:
            wanted: Each member must offer at least one of these capabilities.
            members: Number of members to wait for, excluding the creator and observers.
            ttl_s: Lifetime in seconds; defaults to `GuildConfig.ttl_s`. Each member
                expires the guild by its own clock.
            max_members: Maximum size including the creator. Defaults to `members` + 1,
                within the configured limit. A larger value allows later joins.
            timeout_s: Formation timeout in seconds.
            needs: At least one member must offer all of these capabilities. The last
                slot is reserved for such a member.
            passed_over: Peers that never count as satisfying `needs`.

        Returns:
            The membership at the time the guild formed.

        Raises:
            ValueError: `members`, `max_members` or `ttl_s` is out of range.
            OverloadedError: This peer is already in ``max_guilds`` guilds and none is idle.
            GuildNotFormedError: Too few members joined in time, or none satisfies
                `needs`. The guild is dissolved.
            GuildEndedError: The guild was dissolved while forming.

        Cancellation: The guild is dissolved.
        """
        config = self._context.config
        lifetime_s = config.ttl_s if ttl_s is None else ttl_s
        if not 0 < lifetime_s <= MAX_TTL_S:
            raise ValueError(
                f"ttl_s must be > 0 and <= {MAX_TTL_S:g}, got {lifetime_s}"
            )
        if max_members is None and members >= config.max_members:
            raise ValueError(
                f"members must be < {config.max_members} (the default size limit,"
                f" including the creator), got {members}"
            )
        await self._joiner.free_slots()
        return await self._founder.create(
            wanted=wanted,
            members=members,
            ttl_s=lifetime_s,
            max_members=members + 1 if max_members is None else max_members,
            timeout_s=timeout_s,
            needs=needs,
            passed_over=passed_over,
        )

    @property
    def max_members(self) -> int:
        """The configured maximum size of a guild that this peer creates."""
        return self._context.config.max_members

    async def dial_providers(self, guild_id: GuildId) -> None:
        """Connect to providers from the DHT, so that they receive a guild's next announcement.

        Raises:
            GuildError: The guild is unknown or has ended, or another peer created it.
        """
        guild = self._context.find_created(guild_id)
        await self._founder.formation.dial_providers(guild)

    async def recruit(self, guild_id: GuildId) -> None:
        """Announce a guild that this peer created again, so that more peers can join.

        Raises:
            GuildError: The guild is unknown or has ended, or another peer created it.
            P2PError: Publishing failed.
        """
        await self._founder.formation.announce(self._context.find_created(guild_id))

    async def leave(self, guild_id: GuildId) -> None:
        """Leave another peer's guild. It ends locally even if the request fails.

        Raises:
            GuildNotFoundError: This peer is not a member, or the guild has ended.
            GuildRoleError: This peer is the creator; use `dissolve`.
            P2PError: The creator could not be notified. It evicts this peer after two
                missed heartbeats.
        """
        await self._joiner.leave(self._context.registry.find(guild_id))

    async def dissolve(self, guild_id: GuildId) -> None:
        """Dissolve a guild that this peer created and notify its members by gossip.

        A member that misses the message finds out with its next heartbeat.

        Raises:
            GuildNotFoundError: The guild is unknown or has ended.
            GuildError: Another peer created the guild; use `leave`.
        """
        await self._founder.dissolve(self._context.find_created(guild_id))

    def dissolve_soon(
        self, guild_id: GuildId, *, at_work: PeerId | None = None
    ) -> None:
        """Run `dissolve` in the background. Does nothing if the guild is unknown.

        Args:
            guild_id: The guild to dissolve.
            at_work: A member that must stop working for the guild. It is also notified
                directly, because gossip may be lost.

        Raises:
            GuildError: Another peer created the guild.
        """
        try:
            guild = self._context.find_created(guild_id)
        except GuildNotFoundError:
            return
        self._founder.dissolve_soon(guild, "requested", at_work)

    async def send_message(
        self,
        guild_id: GuildId,
        to: PeerId,
        message_type: str,
        body: bytes,
        *,
        confirmed: trio.Event,
        is_direct: bool = False,
    ) -> None:
        """Send a message to one member and wait for its confirmation.

        The message is encrypted and gossiped. If it is not confirmed in time, it is
        resent on a direct stream with the same id, so the receiver handles it only
        once.

        Args:
            guild_id: A guild that both peers belong to.
            to: The recipient.
            message_type: A registered message type.
            body: The plaintext body.
            confirmed: Event that the caller sets when the confirmation arrives.
            is_direct: Use only the direct stream, so that the other members need not
                verify and forward the message.

        Raises:
            GuildNotFoundError: This peer is not a member; nothing was sent.
            NotAMemberError: `to` is not a member; nothing was sent.
            GuildRoleError: The sender or recipient is an observer; nothing was sent.
            GuildEndedError: The guild ended before the member confirmed.
            PeerLostError: The member disconnected before confirming.
            RequestTimeoutError: No confirmation arrived; the member may still have
                handled the message.
        """
        await self._messenger.send(
            guild_id, to, message_type, body, confirmed, is_direct=is_direct
        )

    async def broadcast(
        self, guild_id: GuildId, message_type: str, body: bytes
    ) -> Published:
        """Send a message to all other members; delivery is best effort.

        Returns:
            The published message. Pass it to `zerostate.p2p.PeerNode.deliver_direct` to
                resend it to one member, which handles it at most once.

        Raises:
            GuildNotFoundError: This peer is not a member; nothing was sent.
            GuildRoleError: This peer is an observer; nothing was sent.
            GuildError: The guild has no other members; nothing was sent.
            P2PError: Publishing failed.
        """
        return await self._messenger.broadcast(guild_id, message_type, body)

    def on_message(
        self,
        message_type: str,
        handler: GuildHandler,
        *,
        continues: GuildContinues = lambda _guild_id, _message: True,
    ) -> None:
        """Register `handler` for guild messages of `message_type`.

        The handler receives the decrypted message and runs with the sender's tracestate
        and baggage. Messages from non-members or observers, tasks addressed to
        observers, and messages that no guild key decrypts are rejected, counted and
        logged. If the key is still in flight, delivery waits for it and for the
        accompanying membership update.

        Args:
            message_type: A registered message type.
            handler: Called with the guild id and the message.
            continues: Decides whether the decrypted message continues its author's
                trace or is only linked to it. Not called if the key is still in flight.
                Must be fast.
        """
        self._messenger.on_message(message_type, handler, continues)

    def membership(self, guild_id: GuildId) -> Membership:
        """Return this peer's latest known membership of the guild.

        Raises:
            GuildNotFoundError: This peer is not a member, or the guild has ended.
        """
        return self._context.registry.find(guild_id).membership

    def list(self) -> tuple[GuildView, ...]:
        """Return the open guilds, oldest first, followed by the recently ended ones."""
        parts = self._context
        open_views = [
            view_open(guild, self._me, parts.clock) for guild in parts.registry.guilds()
        ]
        ended_views = [view_ended(ended, self._me) for ended in parts.registry.ended()]
        return (*open_views, *ended_views)

    def show(self, guild_id: GuildId) -> GuildView:
        """Return a view of an open or recently ended guild.

        Raises:
            GuildNotFoundError: The guild is unknown.
        """
        parts = self._context
        try:
            guild = parts.registry.find(guild_id)
        except GuildNotFoundError:
            return view_ended(parts.registry.find_ended(guild_id), self._me)
        return view_open(guild, self._me, parts.clock)

    async def wait_changed(
        self, guild_id: GuildId, *, version: int | None = None
    ) -> GuildView:
        """Wait until the guild's members or key change or it ends, and return its view.

        Args:
            guild_id: The guild to watch.
            version: Version of the caller's last view. If the guild has changed or
                ended since, return immediately, so that no change is missed between
                calls.

        Raises:
            GuildNotFoundError: The guild is unknown.
        """
        view = self.show(guild_id)
        if view.state == "open" and version in (None, view.version):
            await self._context.registry.find(guild_id).changed.wait()
        return self.show(guild_id)

    @contextmanager
    def at_work_for(self, guild_id: GuildId) -> Iterator[None]:
        """Mark the guild as in use, so that it is not left as idle during the block.

        Raises:
            GuildNotFoundError: This peer is not a member, or the guild has ended.
        """
        guild = self._context.registry.find(guild_id)
        guild.at_work += 1
        try:
            yield
        finally:
            guild.at_work -= 1
            guild.used_ns = self._context.clock.monotonic_ns()

    def is_member_of_a_guild(self, peer_id: PeerId) -> bool:
        """Return whether `peer_id` shares a guild with this peer."""
        return self._context.registry.has_member(peer_id)

    def stats(self) -> Mapping[str, int]:
        """Return the event counters; counters that are still zero are omitted.

        ``guild.refused.<code>`` (and ``.<reason>``), ``guild.ended.<reason>``,
        ``guild.evicted``, ``guild.evictions.failed``, ``guild.catch_ups``,
        ``guild.creators.gone`` (even briefly), ``guild.searches`` and
        ``guild.searches.failed``, ``guild.heartbeats.answered|failed``,
        ``guild.updates.unsent|unconfirmed``, ``guild.errors``.
        """
        return dict(self._context.counts)

    def end_expired(self) -> None:
        """End all expired guilds and clear their keys immediately."""
        for guild in self._context.registry.expired():
            if guild.creator == self._me:
                self._founder.dissolve_soon(guild, "expired")
            else:
                self._context.end(guild, "expired")

    async def sweep(self) -> None:
        """Call `end_expired` whenever a guild expires, until cancelled."""
        registry = self._context.registry
        while True:
            self.end_expired()
            remaining_s = SWEEP_INTERVAL_S
            if (expiry_unix_ns := registry.next_expiry_unix_ns()) is not None:
                remaining_s = (
                    expiry_unix_ns - self._context.clock.wall_ns()
                ) / NS_PER_S
            with trio.move_on_after(
                min(SWEEP_INTERVAL_S, max(MIN_SWEEP_S, remaining_s))
            ):
                await registry.added.wait()


@asynccontextmanager
async def open_guilds(
    peers: PeerNode,
    config: GuildConfig,
    *,
    identity: Identity,
    tracer: GuildTracer,
    clock: Clock,
) -> AsyncIterator[GuildService]:
    """Run the guild service; its background tasks stop when the block exits."""
    async with open_background() as nursery:
        parts = GuildContext(
            peers, identity, config, tracer, clock, nursery, GuildRegistry(clock)
        )
        service = GuildService(parts)
        await peers.subscribe(ANNOUNCE_TOPIC)
        nursery.start_soon(service.sweep)
        try:
            yield service
        finally:
            parts.closing.set()
