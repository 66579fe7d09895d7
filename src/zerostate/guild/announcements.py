"""Guild announcements and membership update broadcasts, sent by the creator."""

import logging
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, final

import trio

from zerostate._base.backoff import Backoff
from zerostate.errors import GuildNotFormedError, ZeroStateError
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.context import ANNOUNCE_TOPIC, GuildContext, topic_of
from zerostate.guild.membership import EXECUTES
from zerostate.guild.registry import Guild
from zerostate.ids import PeerId
from zerostate.p2p import Published
from zerostate.p2p.background import open_background
from zerostate.p2p.dht.discovery import MAX_FOUND

REANNOUNCE_S: Final = 3.0
"""Interval between announcements while a guild is forming.

Repetition is needed because gossip is best effort and peers may connect later.
"""

SEARCH_AFTER_S: Final = 4.0
"""Delay before the first DHT search; it doubles for each further search.

By then, peers that received the second announcement have joined, and peers found by the
search receive the third.
"""

MAX_SEARCHED_CAPABILITIES: Final = 8
"""Maximum capabilities looked up per guild and round; required ones come first."""

SEARCH_TIMEOUT_S: Final = 5.0
"""Timeout of the search for one capability, including dials."""

MAX_ATTEMPTS: Final = 3
"""Maximum attempts to publish an update, and then to deliver it to each connected member."""

RETRY_DELAY_S: Final = 1.0

CONFIRM_TIMEOUT_S: Final = 5.0
"""Timeout for one confirmation.

An unresponsive member is disconnected by then, and all attempts finish before the
message expires.
"""

MAX_CONCURRENT_CONFIRMATIONS: Final = 16
"""Maximum confirmations awaited concurrently.

With 256 members, unresponsive ones delay the others by a few seconds at most.
"""

MAX_REPORTED_PEERS: Final = 3
"""Maximum unreachable executors that an error lists."""

_logger: Final = logging.getLogger("zerostate.guild")


@dataclass(slots=True)
class _ExecutorSearch:
    """What the DHT searches of one formation found out about executors."""

    connected: tuple[PeerId, ...] | None = None
    """Connected executors; None until a search has completed."""

    unreachable: dict[PeerId, str] = field(default_factory=dict)

    def explain(
        self, summary: str, *, has_members: bool, skew: str
    ) -> GuildNotFormedError:
        """Return an error that distinguishes missing executors from unusable ones."""
        summary = f"{skew}; {summary}" if skew else summary
        if self.unreachable:
            reasons = [f"{peer}: {why}" for peer, why in self.unreachable.items()]
            if (omitted := len(reasons) - MAX_REPORTED_PEERS) > 0:
                reasons[MAX_REPORTED_PEERS:] = [f"and {omitted} more"]
            return GuildNotFormedError(
                f"executor unreachable ({'; '.join(reasons)}); {summary}"
            ).with_hint(
                "check that the executor is running. Behind NAT or a firewall it needs"
                " a relay or a forwarded port (relays, announce); a relay's limits are"
                " set on the relay"
            )
        if skew:
            return GuildNotFormedError(summary).with_hint(
                "correct the clock, for example with NTP; 'zerostate node peers'"
                " lists the offsets"
            )
        if self.connected == () and not has_members:
            return GuildNotFormedError(
                f"no executor found in the network; {summary}"
            ).with_hint(
                f'start a peer with capabilities = ["{EXECUTES}"]; a node does not run'
                " its own tasks unless it sets local_workers. 'zerostate node peers'"
                " lists the connections"
            )
        return GuildNotFormedError(summary)


@final
class GuildFormation:
    def __init__(self, context: GuildContext) -> None:
        self._context = context

    async def form(self, guild: Guild, timeout_s: float) -> None:
        """Announce `guild` until the required members have joined.

        Any peer that receives an announcement may join. If too few do, DHT providers of
        the wanted capabilities are dialled so that they receive the next announcement.

        Raises:
            GuildNotFormedError: The required members did not join within `timeout_s`.
            GuildEndedError: The guild ended while forming.
        """
        executors = _ExecutorSearch()
        with trio.move_on_after(timeout_s):
            async with open_background() as nursery:
                nursery.start_soon(self._search_loop, guild, executors)
                await self._announce_loop(guild)
        if not guild.is_formed():
            # A peer with a wrong clock cannot join, whatever it offers.
            skew = self._context.peers.health.describe_skew()
            is_unmet = not (skew or guild.has_needs())
            unmet_needs = f"; none offers {', '.join(guild.needs)}" if is_unmet else ""
            connected = len(self._context.peers.connected())
            peers = "1 peer" if connected == 1 else f"{connected or 'no'} peers"
            raise executors.explain(
                f"{len(guild.workers)} of {guild.needed} members joined within"
                f" {round(timeout_s, 1):g} s{unmet_needs}; {peers} connected",
                has_members=bool(guild.workers),
                skew=skew,
            )
        guild.needed, guild.needs, guild.passed_over = 0, (), frozenset()

    async def announce(self, guild: Guild) -> None:
        """Publish one announcement of `guild`.

        Raises:
            P2PError: Publishing failed.
        """
        body = pb.Announce(
            guild_id=guild.guild_id,
            creator=guild.creator,
            wanted=guild.wanted,
            max_members=guild.log.max_members,
            expires_unix_ns=guild.expires_unix_ns,
            addresses=self._context.peers.addresses,
            heartbeat_ms=max(1, round(guild.heartbeat_interval_s * 1000)),
        )
        await self._context.peers.publish(
            ANNOUNCE_TOPIC, "guild_announce", body.SerializeToString()
        )

    async def dial_providers(self, guild: Guild) -> None:
        """Search the DHT once for providers of the wanted capabilities, and dial them."""
        if self._context.peers.dht.is_on:
            await self._search_all(guild, _ExecutorSearch())

    async def _announce_loop(self, guild: Guild) -> None:
        while not guild.is_formed():
            await self.announce(guild)
            with trio.move_on_after(REANNOUNCE_S):
                while not guild.is_formed():
                    guild.require_open()
                    await guild.changed.wait()

    async def _search_loop(self, guild: Guild, executors: _ExecutorSearch) -> None:
        """Search for providers of the wanted capabilities, with backoff, until cancelled."""
        backoff = Backoff(SEARCH_AFTER_S)
        while self._context.peers.dht.is_on:
            await trio.sleep(backoff.next_s())
            await self._search_all(guild, executors)

    async def _search_all(self, guild: Guild, executors: _ExecutorSearch) -> None:
        for capability in _capabilities_to_search(guild):
            with trio.move_on_after(SEARCH_TIMEOUT_S):
                search = executors if capability == EXECUTES else _ExecutorSearch()
                await self._search(guild, capability, search)

    async def _search(
        self, guild: Guild, capability: str, search: _ExecutorSearch
    ) -> None:
        peers, counts = self._context.peers, self._context.counts
        counts["guild.searches"] += 1
        missing = max(1, guild.needed - len(guild.workers))
        # Connected peers have already received the announcement, so they do not count.
        limit = min(MAX_FOUND, len(peers.connected()) + missing)
        try:
            providers = await peers.discovery.find(
                capability, limit=limit, unreachable=search.unreachable
            )
        except (ZeroStateError, ValueError) as exc:
            counts["guild.searches.failed"] += 1
            _logger.warning("cannot search for providers of %s: %s", capability, exc)
        except Exception:  # top of a background task: the guild may form without it
            counts["guild.errors"] += 1
            _logger.exception("search for providers of %s failed", capability)
        else:
            # Without a connection, an empty result says nothing about the network.
            search.connected = providers if peers.connected() else None
            _logger.info("connected providers of %s: %d", capability, len(providers))


def _capabilities_to_search(guild: Guild) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*guild.needs, *guild.wanted)))[
        :MAX_SEARCHED_CAPABILITIES
    ]


@final
class UpdateBroadcaster:
    def __init__(self, context: GuildContext) -> None:
        self._context = context

    async def publish(
        self, guild: Guild, message_type: str, update: pb.Update
    ) -> Published | None:
        """Gossip `update` to all members; best effort.

        Returns:
            The published message, or None if publishing failed (the failure is
                counted).
        """
        try:
            return await self._context.peers.publish(
                topic_of(guild.guild_id), message_type, update.SerializeToString()
            )
        except ZeroStateError as exc:
            # Members receive the update in their next heartbeat response.
            self._context.counts["guild.updates.unsent"] += 1
            _logger.warning(
                "cannot send %s in %s: %s", message_type, guild.guild_id, exc
            )
            return None

    async def publish_confirmed(
        self, guild: Guild, update: pb.Update, members: Sequence[PeerId]
    ) -> None:
        """Gossip `update`, then deliver it directly to each of `members` until confirmed.

        Used when a member is removed: a member that missed the update would keep
        encrypting with a key that the removed peer knows. Unreachable members are
        counted (``guild.updates.unconfirmed``) and catch up with their next heartbeat.
        """
        published = await self._publish_with_retry(guild, update)
        if published is None:
            self._context.counts["guild.updates.unconfirmed"] += len(members)
            return
        slots = trio.Semaphore(MAX_CONCURRENT_CONFIRMATIONS)
        async with trio.open_nursery() as nursery:
            for peer_id in members:
                nursery.start_soon(self._confirm, guild, published, peer_id, slots)

    async def _publish_with_retry(
        self, guild: Guild, update: pb.Update
    ) -> Published | None:
        for attempt in range(MAX_ATTEMPTS):
            if attempt:
                await trio.sleep(RETRY_DELAY_S)
            published = await self.publish(guild, "guild_update", update)
            if published is not None:
                return published
        return None

    async def _confirm(
        self, guild: Guild, published: Published, peer_id: PeerId, slots: trio.Semaphore
    ) -> None:
        async with slots:
            for attempt in range(MAX_ATTEMPTS):
                if attempt:
                    await trio.sleep(RETRY_DELAY_S)
                has_ended = guild.end_reason is not None
                if has_ended or guild.membership.find(peer_id) is None:
                    return
                if peer_id not in self._context.peers.connected():
                    # The member catches up as soon as it reconnects.
                    break
                if await self.deliver(published, peer_id):
                    return
        self._context.counts["guild.updates.unconfirmed"] += 1
        _logger.warning("%s may have missed an update of %s", peer_id, guild.guild_id)

    async def deliver(self, published: Published, peer_id: PeerId) -> bool:
        """Deliver a published message directly; return whether the member confirmed it."""
        try:
            await self._context.peers.deliver_direct(
                published, peer_id, timeout_s=CONFIRM_TIMEOUT_S
            )
        except ZeroStateError as exc:
            _logger.info("%s did not confirm an update: %s", peer_id, exc)
            return False
        return True
