"""What the parts of the guild service share."""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, TypeVar, TypeVarTuple, final

import trio
from google.protobuf.message import DecodeError
from google.protobuf.message import Message as ProtobufMessage

from zerostate.clock import Clock
from zerostate.errors import GuildError, OverloadedError, WireError, ZeroStateError
from zerostate.evidence.identity import Identity
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.config import GuildConfig
from zerostate.guild.registry import EndReason, Guild, GuildBook
from zerostate.guild.tracing import GuildTracer, LeaveReason
from zerostate.ids import GuildId, PeerId, parse_guild_id
from zerostate.p2p import Message, PeerNode
from zerostate.p2p.background import start_clean
from zerostate.telemetry.token_bucket import BucketTable, TokenBucket

_Body = TypeVar("_Body", bound=ProtobufMessage)

PEER_RATE_PER_S: Final = 20.0
"""Requests of one kind that one peer may make a second in the long run: it joins a guild
for each task of a busy requester, and its heart beats once in each of them."""

PEER_BURST: Final = 128.0
"""Requests of one kind that one peer may make at once: two for each guild that a peer
takes part in."""

ALL_RATE_PER_S: Final = 200.0
"""Requests of one kind that all peers together may make a second in the long run.
Identities are free, so a bound for each is none for all."""

ALL_BURST: Final = 1000.0
"""Requests of one kind that all peers together may make at once."""

MAX_PEERS: Final = 1024
"""Peers whose budget is remembered; the one that asked longest ago is forgotten."""

ANNOUNCE_TOPIC: Final = "zerostate/guilds/1"
"""Topic on which guilds are announced to everybody."""

MIN_HEARTBEAT_INTERVAL_S: Final = 1.0
"""Fastest pace of heartbeats that a creator can set for its members, in seconds:
announcements come from anybody."""

_logger: Final = logging.getLogger("zerostate.guild")

_Result = TypeVar("_Result")
_Args = TypeVarTuple("_Args")

_TOLD_REASONS: Final[dict[EndReason, LeaveReason]] = {
    "evicted": "evicted",
    "expired": "expired",
    "creator_lost": "creator_lost",
    "forked": "forked",
}
"""Ends of another's guild for which this peer opens a span: nothing else tells of
them. That a guild was dissolved, or that we left, has its span already."""


def parse(body: _Body, data: bytes) -> _Body:
    """Read `data` into the empty message `body`, and return that.

    Raises:
        GuildError: It is no such message.
    """
    try:
        body.ParseFromString(data)
    except DecodeError as exc:
        raise GuildError(f"not a {type(body).__name__} message") from exc
    return body


def parse_id(text: str) -> GuildId:
    """Return `text` as a guild id.

    Raises:
        GuildError: It is none.
    """
    try:
        return parse_guild_id(text)
    except ValueError as exc:
        raise GuildError(str(exc)) from exc


def guild_of(message: Message) -> GuildId:
    """Return the guild on whose topic `message` came.

    Raises:
        GuildError: It came on no guild's topic.
    """
    return parse_id((message.topic or "").rpartition("/")[2])


def wrapped_for(peer_id: PeerId, update: pb.Update) -> bytes:
    """Return the wrapped key for `peer_id` in `update`; empty if there is none."""
    found = (key.wrapped_key for key in update.keys if key.peer_id == peer_id)
    return next(found, b"")


@final
class RequestBudget:
    """Tokens for one kind of request: of each peer, and of all together.

    Args:
        clock: Its monotonic reading refills the buckets.
        what: What is asked, in words, for the refusal.
        rate_per_s: For one peer, in the long run.
        burst: For one peer, at once.
    """

    def __init__(
        self,
        clock: Clock,
        what: str,
        *,
        rate_per_s: float = PEER_RATE_PER_S,
        burst: float = PEER_BURST,
    ) -> None:
        self._clock = clock
        self._what = what
        self._peers = BucketTable(rate_per_s, burst, MAX_PEERS)
        self._all = TokenBucket(ALL_RATE_PER_S, ALL_BURST, clock.monotonic_ns())

    def charge(self, peer_id: PeerId) -> None:
        """Take one token of `peer_id`, and one of all.

        Raises:
            OverloadedError: There is none; what was asked must not be done.
        """
        now_ns = self._clock.monotonic_ns()
        if not self._peers.take(peer_id, now_ns):
            raise OverloadedError(f"{peer_id} asks for too many {self._what}")
        if not self._all.take(now_ns):
            raise OverloadedError(f"too many peers ask for {self._what}")


@dataclass(frozen=True, slots=True)
class Parts:
    """Surroundings, and the state that all parts look at."""

    peers: PeerNode
    identity: Identity
    config: GuildConfig
    tracer: GuildTracer
    clock: Clock
    nursery: trio.Nursery
    book: GuildBook
    counts: Counter[str] = field(default_factory=Counter)

    joining: dict[GuildId, trio.Event] = field(default_factory=dict)
    """Guilds to which our request to join is under way."""

    closing: trio.Event = field(default_factory=trio.Event)
    """Set when the guild service stops; handlers of the last messages may go on."""

    def spawn(self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args) -> None:
        """Start ``run(*args)`` as a part of what goes on, unless the service stops."""
        if not self.closing.is_set():
            self.nursery.start_soon(self._guard, run, *args)

    def spawn_clean(
        self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args
    ) -> None:
        """Start ``run(*args)`` apart from what goes on, unless the service stops."""
        if not self.closing.is_set():
            start_clean(self.nursery, self._guard, run, *args)

    async def _guard(
        self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args
    ) -> None:
        try:
            await run(*args)
        except Exception:
            self.counts["guild.errors"] += 1
            _logger.exception("%s failed", getattr(run, "__qualname__", run))

    async def until_joined(self, guild_id: GuildId) -> None:
        """Wait for the answer to our join, which the guild's messages may overtake."""
        joined = self.joining.get(guild_id)
        if joined is not None:
            await joined.wait()

    def own(self, guild_id: GuildId) -> Guild:
        """Return a guild that this peer has created.

        Raises:
            GuildNotFoundError: There is none with that id.
            GuildError: Somebody else created it.
        """
        guild = self.book.find(guild_id)
        if guild.creator != self.identity.peer_id:
            raise GuildError(
                f"only {guild.creator}, its creator, decides in {guild_id}"
            )
        return guild

    def end(self, guild: Guild, reason: EndReason) -> None:
        """Let a guild be over for this peer; does nothing if it is.

        At once: it is unknown, its keys are cleared, its loops cancelled, and whoever
        waits in it is told. In the background its topic is left.
        """
        if not self.book.end(guild, reason):
            return
        self.counts[f"guild.ended.{reason}"] += 1
        _logger.info("guild %s is over: %s", guild.guild_id, reason)
        self.spawn_clean(self._go, guild, reason)

    async def _go(self, guild: Guild, reason: EndReason) -> None:
        me = self.identity.peer_id
        told = _TOLD_REASONS.get(reason)
        if guild.creator == me or told is None:
            await self.peers.unsubscribe(topic_of(guild.guild_id))
            return
        with self.tracer.trace_leave_guild(
            guild.guild_id, told, member=me, guild=guild.entered
        ):
            await self.peers.unsubscribe(topic_of(guild.guild_id))

    def counted(
        self, handler: Callable[[Message], Awaitable[_Result]]
    ) -> Callable[[Message], Awaitable[_Result]]:
        """Return `handler`, with its refusals counted by their code."""

        async def run(message: Message) -> _Result:
            try:
                return await handler(message)
            except (GuildError, OverloadedError, WireError) as exc:
                self.refuse(exc)
                raise

        return run

    def refuse(self, refusal: ZeroStateError) -> None:
        """Count a refusal, as ``guild.refused.<code>`` and with its reason, if any."""
        self.counts[f"guild.refused.{refusal.code}"] += 1
        reason = getattr(refusal, "reason", "")
        if reason:
            self.counts[f"guild.refused.{refusal.code}.{reason}"] += 1


def topic_of(guild_id: GuildId) -> str:
    """Return the gossip topic of a guild."""
    return f"zerostate/guild/1/{guild_id}"
