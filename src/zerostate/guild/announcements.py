"""What a creator announces: its guild, until enough have joined, and each change to the members."""

import logging
from collections.abc import Sequence
from typing import Final, final

import trio

from zerostate.errors import GuildNotFormedError, ZeroStateError
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.context import ANNOUNCE_TOPIC, Parts, topic_of
from zerostate.guild.registry import Guild
from zerostate.ids import PeerId
from zerostate.p2p import Published
from zerostate.p2p.background import open_background
from zerostate.p2p.dht.discovery import MAX_FOUND

REANNOUNCE_S: Final = 3.0
"""Pause before a guild that has too few members is announced once more, in seconds:
gossip is best effort, and peers come later."""

SEARCH_AFTER_S: Final = 4.0
"""After this others are looked for, in seconds: who has heard the second announcement has
joined by then, and whom a search finds hears the third. The pause before each further
search is twice the one before."""

MAX_SOUGHT: Final = 8
"""Capabilities that are looked up for one guild in one round; what is needed first."""

SEARCH_TIMEOUT_S: Final = 5.0
"""Longest search for one capability, the dials included, in seconds."""

MAX_TRIES: Final = 3
"""How often a change is published until the mesh takes it, and then sent to a connected
member until that confirms it."""

RETRY_PAUSE_S: Final = 1.0
"""Pause between two tries, in seconds."""

CONFIRM_TIMEOUT_S: Final = 5.0
"""Longest wait for one confirmation, in seconds: a frozen member is disconnected by then,
and all tries are over before the message expires."""

CONFIRMING_AT_ONCE: Final = 16
"""Members of whom a confirmation is waited for at once; of 256 the frozen ones hold up
the others by some seconds at most."""

_logger: Final = logging.getLogger("zerostate.guild")


@final
class Former:
    """Brings guilds of this peer together."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts

    async def form(self, guild: Guild, timeout_s: float) -> None:
        """Announce `guild` until those that it waits for have joined.

        Whoever hears an announcement may join. If too few do, peers that the DHT lists
        for what is wanted are dialled, so that they hear the next one.

        Raises:
            GuildNotFormedError: They have not within `timeout_s`.
            GuildEndedError: The guild ended meanwhile.
        """
        with trio.move_on_after(timeout_s):
            async with open_background() as nursery:
                nursery.start_soon(self._seek, guild)
                await self._gather(guild)
        if not guild.is_formed():
            lacks = (
                "" if guild.has_needs() else f"; none offers {', '.join(guild.needs)}"
            )
            connected = len(self._parts.peers.connected())
            peers = "1 peer" if connected == 1 else f"{connected or 'no'} peers"
            raise GuildNotFormedError(
                f"{len(guild.workers)} of {guild.needed} members joined within"
                f" {timeout_s:.0f} s{lacks}; {peers} connected"
            )
        guild.needed, guild.needs, guild.passed_over = 0, (), frozenset()

    async def announce(self, guild: Guild) -> None:
        """Tell everybody of `guild`, once.

        Raises:
            P2PError: It could not be handed to the mesh.
        """
        body = pb.Announce(
            guild_id=guild.guild_id,
            creator=guild.creator,
            wanted=guild.wanted,
            max_members=guild.log.max_members,
            expires_unix_ns=guild.expires_unix_ns,
            addresses=self._parts.peers.addresses,
            heartbeat_ms=max(1, round(guild.heartbeat_interval_s * 1000)),
        )
        await self._parts.peers.publish(
            ANNOUNCE_TOPIC, "guild_announce", body.SerializeToString()
        )

    async def _gather(self, guild: Guild) -> None:
        while not guild.is_formed():
            await self.announce(guild)
            with trio.move_on_after(REANNOUNCE_S):
                while not guild.is_formed():
                    guild.require_open()
                    await guild.changed.wait()

    async def _seek(self, guild: Guild) -> None:
        """Look for who offers what is wanted, again and again, until cancelled."""
        pause_s = SEARCH_AFTER_S
        while self._parts.peers.dht.is_on:
            await trio.sleep(pause_s)
            pause_s *= 2
            for capability in _sought(guild):
                with trio.move_on_after(SEARCH_TIMEOUT_S):
                    await self._search(guild, capability)

    async def _search(self, guild: Guild, capability: str) -> None:
        peers, counts = self._parts.peers, self._parts.counts
        counts["guild.searches"] += 1
        missing = max(1, guild.needed - len(guild.workers))
        # Who is connected has heard the announcement: they do not count.
        limit = min(MAX_FOUND, len(peers.connected()) + missing)
        try:
            found = await peers.discovery.find(capability, limit=limit)
        except (ZeroStateError, ValueError) as exc:
            counts["guild.searches.failed"] += 1
            _logger.warning("no search for who offers %s: %s", capability, exc)
        except Exception:  # top of a background task: the guild may form without it
            counts["guild.errors"] += 1
            _logger.exception("the search for who offers %s failed", capability)
        else:
            _logger.info("connected and listed for %s: %d", capability, len(found))


def _sought(guild: Guild) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*guild.needs, *guild.wanted)))[:MAX_SOUGHT]


@final
class Teller:
    """Tells members what has changed."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts

    async def publish(
        self, guild: Guild, message_type: str, update: pb.Update
    ) -> Published | None:
        """Gossip `update` to all members; best effort.

        Returns:
            What was handed to the mesh; None if nothing was, which is counted.
        """
        try:
            return await self._parts.peers.publish(
                topic_of(guild.guild_id), message_type, update.SerializeToString()
            )
        except ZeroStateError as exc:
            # They learn it from the answer to their next heartbeat.
            self._parts.counts["guild.updates.unsent"] += 1
            _logger.warning("%s of %s not sent: %s", message_type, guild.guild_id, exc)
            return None

    async def tell_surely(
        self, guild: Guild, update: pb.Update, members: Sequence[PeerId]
    ) -> None:
        """Gossip `update`, and send it to each of `members` until it confirms it.

        For a change after which somebody must not read on: whoever has missed it would
        go on talking under the key that is known to who has gone. Who cannot be told is
        counted (``guild.updates.unconfirmed``), and learns it by its next heartbeat.
        """
        published = await self._publish_surely(guild, update)
        if published is None:
            self._parts.counts["guild.updates.unconfirmed"] += len(members)
            return
        turns = trio.Semaphore(CONFIRMING_AT_ONCE)
        async with trio.open_nursery() as nursery:
            for peer_id in members:
                nursery.start_soon(self._confirm, guild, published, peer_id, turns)

    async def _publish_surely(
        self, guild: Guild, update: pb.Update
    ) -> Published | None:
        for attempt in range(MAX_TRIES):
            if attempt:
                await trio.sleep(RETRY_PAUSE_S)
            published = await self.publish(guild, "guild_update", update)
            if published is not None:
                return published
        return None

    async def _confirm(
        self, guild: Guild, published: Published, peer_id: PeerId, turns: trio.Semaphore
    ) -> None:
        async with turns:
            for attempt in range(MAX_TRIES):
                if attempt:
                    await trio.sleep(RETRY_PAUSE_S)
                is_over = guild.end_reason is not None
                if is_over or guild.membership.find(peer_id) is None:
                    return
                if peer_id not in self._parts.peers.connected():
                    # It asks for what it has missed as soon as it is back.
                    break
                if await self.deliver(published, peer_id):
                    return
        self._parts.counts["guild.updates.unconfirmed"] += 1
        _logger.warning("%s may not know a change of %s", peer_id, guild.guild_id)

    async def deliver(self, published: Published, peer_id: PeerId) -> bool:
        """Send gossip to a member directly, too; return whether it has confirmed it."""
        try:
            await self._parts.peers.deliver_direct(
                published, peer_id, timeout_s=CONFIRM_TIMEOUT_S
            )
        except ZeroStateError as exc:
            _logger.info("%s has not confirmed a change: %s", peer_id, exc)
            return False
        return True
