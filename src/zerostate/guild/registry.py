"""Registry of a peer's open and recently ended guilds, and read-only views of them."""

from collections import deque
from dataclasses import dataclass, field
from typing import Final, Literal, final

import trio

from zerostate.clock import Clock
from zerostate.errors import GuildEndedError, GuildNotFoundError
from zerostate.guild.keys import KeyRing, MemberKey
from zerostate.guild.log import GuildLog
from zerostate.guild.membership import Member, Membership, Role
from zerostate.guild.tracing import ParentContext
from zerostate.ids import GuildId, PeerId
from zerostate.telemetry import TraceCarrier
from zerostate.units import NS_PER_S

EndReason = Literal["dissolved", "left", "evicted", "expired", "creator_lost", "forked"]

MAX_ENDED: Final = 64
"""Maximum ended guilds retained for `GuildRegistry.ended`; the oldest is dropped first."""


@final
@dataclass(slots=True, eq=False)
class Guild:
    log: GuildLog
    heartbeat_interval_s: float

    member_key: MemberKey | None = None
    """This peer's key for unwrapping epoch keys; None if it is the creator."""

    ring: KeyRing = field(default_factory=KeyRing)

    last_seen_ns: dict[PeerId, int] = field(default_factory=dict)
    """Monotonic time of the last contact with each member (at the creator) or with the
    creator (at a member).
    """

    unanswered: int = 0
    """Member only: number of consecutive heartbeats without a response."""

    used_ns: int = 0
    """Monotonic time at which this peer joined the guild or last worked for it."""

    at_work: int = 0
    """Number of active `GuildService.at_work_for` blocks."""

    trace_context: TraceCarrier = field(default_factory=TraceCarrier.inject)
    """Trace context in which this peer created or joined the guild."""

    wanted: tuple[str, ...] = ()
    """Creator only: each worker must offer at least one of these capabilities."""

    needed: int = 0
    """During formation: number of workers required."""

    needs: tuple[str, ...] = ()
    """During formation: at least one worker must offer all of these capabilities."""

    passed_over: frozenset[PeerId] = frozenset()
    """During formation: peers that never count as satisfying `needs`."""

    turn: tuple[PeerId, float] | None = None
    """During formation: the worker that `Turns` waits for, and until when on the trio clock."""

    forming: ParentContext | None = None
    """Context of the ``guild.create`` span while it is open."""

    catching_up: trio.Lock = field(default_factory=trio.Lock)
    """Held during a catch-up request."""

    caught_up_ns: int | None = None
    """Monotonic time of the last catch-up request, if any."""

    loops: trio.CancelScope = field(default_factory=trio.CancelScope)
    """Scope of the guild's background loops; cancelled when the guild ends."""

    changed: trio.Event = field(default_factory=trio.Event)
    """Set and replaced when the members or key change; stays set once the guild ends."""

    ended: trio.Event = field(default_factory=trio.Event)
    """Set when the guild ends locally."""

    end_reason: EndReason | None = None

    @property
    def guild_id(self) -> GuildId:
        return self.membership.guild_id

    @property
    def membership(self) -> Membership:
        return self.log.membership

    @property
    def creator(self) -> PeerId:
        return self.membership.creator.peer_id

    @property
    def expires_unix_ns(self) -> int:
        return self.log.expires_unix_ns

    @property
    def epoch(self) -> int:
        """Epoch of this peer's newest key; 0 once the guild has ended."""
        return self.ring.current.epoch if self.end_reason is None else 0

    @property
    def workers(self) -> tuple[Member, ...]:
        """The members other than the creator and observers."""
        members = self.membership.members
        return tuple(m for m in members if m.role not in ("creator", "observer"))

    def is_formed(self) -> bool:
        return len(self.workers) >= self.needed and self.has_needs()

    def has_needs(self) -> bool:
        """Return whether one of the workers offers all of `needs`."""
        return not self.needs or any(map(self.has_required_capabilities, self.workers))

    def has_required_capabilities(self, member: Member) -> bool:
        """Return whether `member` offers all of `needs` and is not in `passed_over`."""
        is_capable = set(self.needs) <= set(member.capabilities)
        return is_capable and member.peer_id not in self.passed_over

    def wake(self) -> None:
        self.changed.set()
        self.changed = trio.Event()

    def require_open(self) -> None:
        if self.end_reason is not None:
            raise GuildEndedError(self.end_reason, f"{self.guild_id} has ended")


@dataclass(frozen=True, slots=True)
class EndedGuild:
    membership: Membership
    """Last known membership."""

    reason: EndReason
    ended_unix_ns: int
    expires_unix_ns: int


@final
class GuildRegistry:
    """Guilds indexed by id. Lookups treat expired guilds as unknown."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._guilds: dict[GuildId, Guild] = {}
        self._ended: deque[EndedGuild] = deque(maxlen=MAX_ENDED)
        self.added = trio.Event()
        """Set and replaced whenever a guild is added."""

    def __len__(self) -> int:
        """Return the number of registered guilds, including expired ones."""
        return len(self._guilds)

    def __contains__(self, guild_id: GuildId) -> bool:
        """Return whether the guild is registered, even if it has expired."""
        return guild_id in self._guilds

    def add(self, guild: Guild) -> Guild:
        self._guilds[guild.guild_id] = guild
        self.added.set()
        self.added = trio.Event()
        return guild

    def find(self, guild_id: GuildId) -> Guild:
        """Return an open guild, or raise `GuildNotFoundError`."""
        guild = self._guilds.get(guild_id)
        if guild is None or guild.expires_unix_ns <= self._clock.wall_ns():
            raise GuildNotFoundError(f"guild {guild_id} not found on this peer")
        return guild

    def guilds(self) -> tuple[Guild, ...]:
        """Return the unexpired guilds, oldest first."""
        now_ns = self._clock.wall_ns()
        return tuple(g for g in self._guilds.values() if g.expires_unix_ns > now_ns)

    def expired(self) -> tuple[Guild, ...]:
        now_ns = self._clock.wall_ns()
        return tuple(g for g in self._guilds.values() if g.expires_unix_ns <= now_ns)

    def next_expiry_unix_ns(self) -> int | None:
        return min((g.expires_unix_ns for g in self._guilds.values()), default=None)

    def ended(self) -> tuple[EndedGuild, ...]:
        """Return the last `MAX_ENDED` ended guilds, newest first."""
        return tuple(reversed(self._ended))

    def find_ended(self, guild_id: GuildId) -> EndedGuild:
        """Return the most recent record of an ended guild.

        Raises:
            GuildNotFoundError: The guild is not among the last `MAX_ENDED` to end.
        """
        for ended in reversed(self._ended):
            if ended.membership.guild_id == guild_id:
                return ended
        raise GuildNotFoundError(f"guild {guild_id} not found on this peer")

    def end(self, guild: Guild, reason: EndReason) -> bool:
        """Unregister `guild`, cancel its loops, clear its keys and wake its waiters.

        Returns:
            False if the guild had already ended.
        """
        if self._guilds.get(guild.guild_id) is not guild:
            return False
        del self._guilds[guild.guild_id]
        guild.end_reason = reason
        now_ns = self._clock.wall_ns()
        self._ended.append(
            EndedGuild(guild.membership, reason, now_ns, guild.expires_unix_ns)
        )
        guild.ring.clear()
        if guild.member_key is not None:
            guild.member_key.clear()
        guild.changed.set()
        guild.ended.set()
        guild.loops.cancel()
        return True

    def created_by(self, peer_id: PeerId) -> int:
        return sum(guild.creator == peer_id for guild in self._guilds.values())

    def has_member(self, peer_id: PeerId) -> bool:
        """Return whether `peer_id` is a member of any unexpired guild."""
        return any(g.membership.find(peer_id) is not None for g in self.guilds())


@dataclass(frozen=True, slots=True)
class MemberView:
    peer_id: PeerId
    role: Role
    capabilities: tuple[str, ...]

    price_base: int | None
    """Base price per successful result, in the smallest unit; None if no price is set."""

    price_per_gigafuel: int | None
    """Price per billion units of fuel, in the smallest unit."""

    heartbeat_age_s: float | None
    """Seconds since the last contact with this member.

    Known only between the creator and a member; otherwise None.
    """


@dataclass(frozen=True, slots=True)
class GuildView:
    """Read-only snapshot of a guild as one peer knows it."""

    guild_id: GuildId
    state: Literal["open", "ended"]

    end_reason: EndReason | None
    """Reason the guild ended on this peer; None while it is open."""

    ended_unix_ns: int | None

    role: Role | None
    """This peer's role; None if it is no longer a member."""

    creator: PeerId
    members: tuple[MemberView, ...]
    """The creator, followed by the other members in join order."""

    version: int
    """Membership version, incremented by every change."""

    epoch: int | None
    """Key epoch; None once the guild has ended."""

    max_members: int | None
    """Maximum size including the creator; None once the guild has ended."""

    expires_unix_ns: int


def view_open(guild: Guild, me: PeerId, clock: Clock) -> GuildView:
    now_ns = clock.monotonic_ns()
    membership = guild.membership
    own = membership.find(me)
    ages_s = {p: (now_ns - ns) / NS_PER_S for p, ns in guild.last_seen_ns.items()}
    return GuildView(
        guild_id=guild.guild_id,
        state="open",
        end_reason=None,
        ended_unix_ns=None,
        role=None if own is None else own.role,
        creator=guild.creator,
        members=tuple(_member(m, ages_s.get(m.peer_id)) for m in membership.members),
        version=membership.version,
        epoch=guild.epoch,
        max_members=guild.log.max_members,
        expires_unix_ns=guild.expires_unix_ns,
    )


def view_ended(ended: EndedGuild, me: PeerId) -> GuildView:
    membership = ended.membership
    own = membership.find(me)
    return GuildView(
        guild_id=membership.guild_id,
        state="ended",
        end_reason=ended.reason,
        ended_unix_ns=ended.ended_unix_ns,
        role=None if own is None else own.role,
        creator=membership.creator.peer_id,
        members=tuple(_member(member, None) for member in membership.members),
        version=membership.version,
        epoch=None,
        max_members=None,
        expires_unix_ns=ended.expires_unix_ns,
    )


def _member(member: Member, heartbeat_age_s: float | None) -> MemberView:
    return MemberView(
        peer_id=member.peer_id,
        role=member.role,
        capabilities=member.capabilities,
        price_base=member.price_base,
        price_per_gigafuel=member.price_per_gigafuel,
        heartbeat_age_s=heartbeat_age_s,
    )
