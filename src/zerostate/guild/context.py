"""State, rate limits and parsing helpers shared by the guild service's components."""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, TypeVar, TypeVarTuple, final

import trio
from google.protobuf.message import DecodeError
from google.protobuf.message import Message as ProtobufMessage

from zerostate.clock import Clock
from zerostate.errors import (
    GuildError,
    GuildFullError,
    GuildNotFoundError,
    OverloadedError,
    WireError,
    ZeroStateError,
)
from zerostate.evidence.identity import Identity
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.config import GuildConfig
from zerostate.guild.registry import EndReason, Guild, GuildRegistry
from zerostate.guild.tracing import GuildTracer, LeaveReason
from zerostate.ids import GuildId, PeerId, parse_guild_id
from zerostate.p2p import Message, PeerNode
from zerostate.p2p.background import start_clean
from zerostate.telemetry.sampling.token_bucket import BucketTable, TokenBucket

_Body = TypeVar("_Body", bound=ProtobufMessage)

PEER_RATE_PER_S: Final = 20.0
"""Sustained rate limit per peer and request type.

A peer joins one guild per task of a busy requester and sends heartbeats in each.
"""

PEER_BURST: Final = 128.0
"""Burst limit per peer and request type: two requests for each guild of a peer."""

GLOBAL_RATE_PER_S: Final = 200.0
"""Sustained rate limit per request type across all peers.

Identities are free to create, so a per-peer limit alone does not bound the total.
"""

GLOBAL_BURST: Final = 1000.0
"""Burst limit per request type across all peers."""

MAX_PEERS: Final = 1024
"""Maximum per-peer token buckets; the least recently used is evicted."""

LOST_RACE_CODES: Final = frozenset(
    error.code for error in (GuildFullError, GuildNotFoundError, OverloadedError)
)
"""Rejections of a join because other peers were faster: the guild is full or has already
been dissolved, or their joins exhausted the rate limit.

All but a few of the peers that receive an announcement lose this race. Their attempts
are counted instead of traced, or a task's trace would grow with the network.
"""

ANNOUNCE_TOPIC: Final = "zerostate/guilds/1"

MIN_HEARTBEAT_INTERVAL_S: Final = 1.0
"""Shortest heartbeat interval that a creator can impose; announcements are untrusted."""

_logger: Final = logging.getLogger("zerostate.guild")

_Result = TypeVar("_Result")
_Args = TypeVarTuple("_Args")

_TRACED_END_REASONS: Final[dict[EndReason, LeaveReason]] = {
    "evicted": "evicted",
    "expired": "expired",
    "creator_lost": "creator_lost",
    "forked": "forked",
}
"""End reasons for which a member records a ``guild.leave`` span.

Dissolving and leaving voluntarily already have spans.
"""


def parse(body: _Body, data: bytes) -> _Body:
    """Parse `data` into the empty message `body` and return it.

    Raises:
        GuildError: `data` is not a valid message of that type.
    """
    try:
        body.ParseFromString(data)
    except DecodeError as exc:
        raise GuildError(f"invalid {type(body).__name__} message") from exc
    return body


def parse_id(text: str) -> GuildId:
    try:
        return parse_guild_id(text)
    except ValueError as exc:
        raise GuildError(str(exc)) from exc


def guild_of(message: Message) -> GuildId:
    """Return the guild id in the topic of `message`, or raise `GuildError`."""
    return parse_id((message.topic or "").rpartition("/")[2])


def wrapped_for(peer_id: PeerId, update: pb.Update) -> bytes:
    """Return the wrapped key for `peer_id` in `update`, or empty bytes if absent."""
    keys = (key.wrapped_key for key in update.keys if key.peer_id == peer_id)
    return next(keys, b"")


@final
class RequestLimiter:
    """Per-peer and global token buckets for one request type.

    `rate_per_s` and `burst` apply per peer. `request_name` is a plural, for error messages.
    """

    def __init__(
        self,
        clock: Clock,
        request_name: str,
        *,
        rate_per_s: float = PEER_RATE_PER_S,
        burst: float = PEER_BURST,
    ) -> None:
        self._clock = clock
        self._request_name = request_name
        self._peers = BucketTable(rate_per_s, burst, MAX_PEERS)
        self._all = TokenBucket(GLOBAL_RATE_PER_S, GLOBAL_BURST, clock.monotonic_ns())

    def charge(self, peer_id: PeerId) -> None:
        """Take one token from the bucket of `peer_id` and one from the global bucket.

        Raises:
            OverloadedError: A bucket is empty; the request must be rejected.
        """
        now_ns = self._clock.monotonic_ns()
        if not self._peers.take(peer_id, now_ns):
            raise OverloadedError(
                f"{peer_id} exceeded the rate limit for {self._request_name}"
            )
        if not self._all.take(now_ns):
            raise OverloadedError(
                f"global rate limit exceeded for {self._request_name}"
            )


@dataclass(frozen=True, slots=True)
class GuildContext:
    peers: PeerNode
    identity: Identity
    config: GuildConfig
    tracer: GuildTracer
    clock: Clock
    nursery: trio.Nursery
    registry: GuildRegistry
    counts: Counter[str] = field(default_factory=Counter)

    joining: dict[GuildId, trio.Event] = field(default_factory=dict)
    """Guilds for which a join request is in flight."""

    closing: trio.Event = field(default_factory=trio.Event)
    """Set when the service stops; message handlers may still be running."""

    def spawn(self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args) -> None:
        """Start ``run(*args)`` in the current trace context, unless the service is stopping."""
        if not self.closing.is_set():
            self.nursery.start_soon(self._guard, run, *args)

    def spawn_in_empty_context(
        self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args
    ) -> None:
        """Start ``run(*args)`` in an empty context, unless the service is stopping."""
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
        """Wait for any pending join of the guild, whose messages may arrive before the response.

        Raises:
            GuildNotFoundError: The join failed; untraced, like a lost race.
        """
        joined = self.joining.get(guild_id)
        if joined is not None:
            await joined.wait()
            try:
                self.registry.find(guild_id)
            except GuildNotFoundError as exc:
                exc.is_traced = False
                raise

    def find_created(self, guild_id: GuildId) -> Guild:
        """Return a guild that this peer created.

        Raises:
            GuildNotFoundError: The guild is unknown.
            GuildError: Another peer created the guild.
        """
        guild = self.registry.find(guild_id)
        if guild.creator != self.identity.peer_id:
            raise GuildError(
                f"{guild_id} can only be managed by its creator, {guild.creator}"
            )
        return guild

    def end(self, guild: Guild, reason: EndReason) -> None:
        """End a guild locally. Idempotent.

        The guild is unregistered, its keys are cleared, its loops are cancelled and its
        waiters are woken immediately. Its topic is unsubscribed in the background.
        """
        if not self.registry.end(guild, reason):
            return
        self.counts[f"guild.ended.{reason}"] += 1
        _logger.info("guild %s ended: %s", guild.guild_id, reason)
        self.spawn_in_empty_context(self._unsubscribe, guild, reason)

    async def _unsubscribe(self, guild: Guild, reason: EndReason) -> None:
        me = self.identity.peer_id
        leave_reason = _TRACED_END_REASONS.get(reason)
        if guild.creator == me or leave_reason is None:
            await self.peers.unsubscribe(topic_of(guild.guild_id))
            return
        with self.tracer.trace_leave_guild(
            guild.guild_id, leave_reason, member=me, guild=guild.trace_context
        ):
            await self.peers.unsubscribe(topic_of(guild.guild_id))

    def counted(
        self, handler: Callable[[Message], Awaitable[_Result]]
    ) -> Callable[[Message], Awaitable[_Result]]:
        """Wrap `handler` so that its rejections are counted by error code."""

        async def run(message: Message) -> _Result:
            try:
                return await handler(message)
            except (GuildError, OverloadedError, WireError) as exc:
                self.count_rejection(exc)
                raise

        return run

    def count_rejection(self, error: ZeroStateError) -> None:
        """Count a rejection under ``guild.refused.<code>`` and its reason, if it has one."""
        self.counts[f"guild.refused.{error.code}"] += 1
        reason = getattr(error, "reason", "")
        if reason:
            self.counts[f"guild.refused.{error.code}.{reason}"] += 1


def topic_of(guild_id: GuildId) -> str:
    return f"zerostate/guild/1/{guild_id}"
