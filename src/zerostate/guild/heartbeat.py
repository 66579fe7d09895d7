"""Member side of the link to a guild's creator: heartbeats, updates and catch-up."""

import logging
from collections.abc import Sequence
from typing import Final, final

import trio

from zerostate.errors import (
    GuildError,
    GuildLogError,
    GuildNotFoundError,
    NotAMemberError,
    OldEpochError,
    PeerLostError,
    PeerUnreachableError,
    RemoteError,
    RequestTimeoutError,
    ZeroStateError,
)
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.context import GuildContext, guild_of, parse, wrapped_for
from zerostate.guild.keys import unwrap_key
from zerostate.guild.log import MAX_SINCE_BYTES
from zerostate.guild.registry import EndReason, Guild
from zerostate.ids import PeerId
from zerostate.p2p import Message
from zerostate.units import NS_PER_S

MAX_FAILED_HEARTBEATS: Final = 2
"""Consecutive unanswered heartbeats after which the creator is considered lost."""

BUSY_DISCONNECT_TIMEOUT_S: Final = 3.0
"""Maximum time that the creator may be disconnected while this peer works for it.

The work may be wasted. When idle, only `MAX_FAILED_HEARTBEATS` applies.
"""

RECONNECT_POLL_S: Final = 0.25
"""Interval for polling whether a disconnected creator has reconnected."""

CATCH_UP_INTERVAL_S: Final = 1.0
"""Minimum interval between catch-up requests.

Any peer can trigger one by sending a message that claims an unknown epoch.
"""

MAX_PAGES: Final = 64
"""Maximum responses read in one catch-up; more than the longest log needs."""

MAX_RESPONSE_BYTES: Final = 2 * MAX_SINCE_BYTES
"""Maximum size of a heartbeat response: twice the size of a page of log entries.

Verifying that much blocks the event loop for up to 0.5 s.
"""

_END_REASONS_BY_CODE: Final[dict[str, EndReason]] = {
    GuildNotFoundError.code: "dissolved",
    NotAMemberError.code: "evicted",
}
"""End reason implied by each error code in a heartbeat response."""

_FORK_REASONS: Final = frozenset({"fork", "chain"})
"""Log errors that prove equivocation: two conflicting entries signed by the creator.

An entry signed by another peer proves nothing.
"""

_NO_RESPONSE_ERRORS: Final = (PeerLostError, PeerUnreachableError, RequestTimeoutError)

_logger: Final = logging.getLogger("zerostate.guild")


@final
class HeartbeatLoop:
    """Heartbeat sender and update handler for the guilds that this peer has joined."""

    def __init__(self, context: GuildContext) -> None:
        self._context = context
        self._me = context.identity.peer_id
        for message_type in ("guild_update", "guild_dissolve"):
            context.peers.on_gossip(
                message_type,
                context.counted(self._on_update),
                continues=self._is_from_creator,
            )

    def start(self, guild: Guild) -> None:
        """Send heartbeats and monitor the creator until the guild ends locally."""
        self._context.spawn_in_empty_context(self._run, guild)

    async def catch_up(self, guild: Guild) -> None:
        """Request missed log entries and keys from the creator, subject to a rate limit.

        Raises:
            P2PError: The creator did not respond.
            GuildError: The response is invalid.
        """
        async with guild.catching_up:
            now_ns = self._context.clock.monotonic_ns()
            last_ns = guild.caught_up_ns
            if (
                last_ns is not None
                and now_ns - last_ns < CATCH_UP_INTERVAL_S * NS_PER_S
            ):
                return
            guild.caught_up_ns = now_ns
            self._context.counts["guild.catch_ups"] += 1
            for _ in range(MAX_PAGES):
                previous_version = guild.log.version
                await self._send_heartbeat(guild)
                # A long log is paginated; the newest key comes with the first page.
                is_complete = (
                    guild.log.version == previous_version
                    or guild.log.epoch >= guild.epoch
                )
                if is_complete or guild.end_reason is not None:
                    return

    def _is_from_creator(self, message: Message) -> bool:
        try:
            guild_id = guild_of(message)
            return (
                guild_id in self._context.joining
                or self._context.registry.find(guild_id).creator == message.author
            )
        except ZeroStateError:
            return False

    async def _on_update(self, message: Message) -> None:
        guild_id = guild_of(message)
        await self._context.until_joined(guild_id)
        guild = self._context.registry.find(guild_id)
        if message.author != guild.creator:
            raise GuildLogError("signer", f"{message.author} did not create {guild_id}")
        update = parse(pb.Update(), message.body)
        try:
            self._apply(guild, update.log, wrapped_for(self._me, update))
        except GuildLogError as exc:
            if exc.reason != "gap":
                raise
            _logger.info("missed log entries of %s: %s", guild_id, exc)
            await self.catch_up(guild)

    def _apply(
        self, guild: Guild, entries: Sequence[bytes], wrapped_key: bytes
    ) -> None:
        """Apply log entries and a wrapped key from the creator, skipping known entries.

        Raises:
            GuildError: An entry does not extend the log, or the key is not for this
                peer. Earlier entries remain applied. An entry that proves a fork also
                ends the guild locally.
        """
        if guild.end_reason is not None:
            return
        try:
            for entry in entries:
                self._append(guild, entry)
            if wrapped_key and not guild.log.dissolved:
                self._install_key(guild, wrapped_key)
        finally:
            guild.wake()
            if guild.membership.find(self._me) is None:
                self._context.end(guild, "evicted")
            elif guild.log.dissolved:
                self._context.end(guild, "dissolved")

    def _append(self, guild: Guild, entry: bytes) -> None:
        try:
            guild.log.append(entry)
        except GuildLogError as exc:
            if exc.reason in _FORK_REASONS:
                _logger.warning(
                    "%s signed conflicting log entries: %s", guild.creator, exc
                )
                self._context.end(guild, "forked")
            if exc.reason != "known":
                raise

    def _install_key(self, guild: Guild, wrapped_key: bytes) -> None:
        if guild.member_key is None:
            return
        key = unwrap_key(
            wrapped_key,
            guild_id=guild.guild_id,
            me=self._me,
            member_key=guild.member_key,
        )
        try:
            guild.ring.add(key, now_ns=self._context.clock.monotonic_ns())
        except OldEpochError:
            # A later update arrived first.
            key.clear()

    async def _run(self, guild: Guild) -> None:
        creator = guild.creator
        try:
            with guild.loops:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._monitor_creator, guild, creator)
                    await self._heartbeat_loop(guild)
        except Exception:
            self._context.counts["guild.errors"] += 1
            _logger.exception("heartbeat loop of %s failed", guild.guild_id)
            self._context.end(guild, "creator_lost")

    async def _monitor_creator(self, guild: Guild, creator: PeerId) -> None:
        """Send a heartbeat as soon as a disconnected creator reconnects."""
        while True:
            await self._context.peers.wait_lost(creator)
            self._context.counts["guild.creators.gone"] += 1
            _logger.warning(
                "lost connection to %s, creator of %s", creator, guild.guild_id
            )
            await self._wait_reconnected(guild, creator)
            await self._try_heartbeat(guild)

    async def _wait_reconnected(self, guild: Guild, creator: PeerId) -> None:
        disconnected_at_s = trio.current_time()
        while creator not in self._context.peers.connected():
            if (
                guild.at_work
                and trio.current_time() - disconnected_at_s >= BUSY_DISCONNECT_TIMEOUT_S
            ):
                self._context.end(guild, "creator_lost")
            await trio.sleep(RECONNECT_POLL_S)

    async def _heartbeat_loop(self, guild: Guild) -> None:
        while True:
            await trio.sleep(guild.heartbeat_interval_s)
            await self._try_heartbeat(guild)
            if guild.unanswered >= MAX_FAILED_HEARTBEATS:
                self._context.end(guild, "creator_lost")

    async def _try_heartbeat(self, guild: Guild) -> None:
        try:
            await self._send_heartbeat(guild)
        except _NO_RESPONSE_ERRORS as exc:
            guild.unanswered += 1
            _logger.warning("no heartbeat response from %s: %s", guild.creator, exc)
        except ZeroStateError as exc:
            guild.unanswered = 0
            _logger.warning("heartbeat in %s failed: %s", guild.guild_id, exc)
        else:
            guild.unanswered = 0

    async def _send_heartbeat(self, guild: Guild) -> None:
        """Send one heartbeat and apply the response.

        Raises:
            P2PError: The request failed or was rejected. If the rejection implies that
                the guild has ended, it is ended locally first.
            GuildError: The response is invalid.
        """
        guild_id, creator = guild.guild_id, guild.creator
        body = pb.Heartbeat(
            guild_id=guild_id, version=guild.log.version, epoch=guild.epoch
        )
        try:
            with self._context.tracer.trace_heartbeat(
                guild_id, creator=creator, guild=guild.trace_context
            ):
                reply = await self._context.peers.request(
                    creator, "guild_heartbeat", body.SerializeToString()
                )
                if len(reply) > MAX_RESPONSE_BYTES:
                    raise GuildError(
                        f"heartbeat response is too large: {len(reply)} bytes"
                    )
                response = parse(pb.HeartbeatReply(), reply)
                self._apply(guild, response.log, response.wrapped_key)
        except RemoteError as exc:
            self._context.counts["guild.heartbeats.failed"] += 1
            if exc.remote_code in _END_REASONS_BY_CODE:
                self._context.end(guild, _END_REASONS_BY_CODE[exc.remote_code])
            raise
        except ZeroStateError:
            self._context.counts["guild.heartbeats.failed"] += 1
            raise
        self._context.counts["guild.heartbeats.answered"] += 1
        guild.last_seen_ns[creator] = self._context.clock.monotonic_ns()
