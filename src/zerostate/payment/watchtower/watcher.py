"""Follows the chain, and answers stale closes.

Events only say which channel to look at. It is read from the chain before anything is
sent. So an event that is repeated, late or missing after a reorganisation does no harm.
"""

import logging
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.errors import ChainError, StoreUnavailableError
from zerostate.evidence.channel import decode_state
from zerostate.ids import ChannelId
from zerostate.payment.chain import (
    Chain,
    ChainEvent,
    Challenged,
    ChannelStatus,
    Closing,
    OnChainChannel,
    Settled,
)
from zerostate.payment.chain.account import Account
from zerostate.payment.chain.follower import Follower
from zerostate.payment.chain.model import NEWEST
from zerostate.payment.contract import CosignedState
from zerostate.payment.tracing import PaymentTracer
from zerostate.payment.watchtower.store import Phase, TowerStore, WatchedChannel

MAX_CONCURRENT: Final = 256
"""Channels that are read, and answers that wait for their confirmation,
concurrently."""

LOOK_AGAIN_S: Final = 60.0
"""Time between two checks of all channels that are being closed, in seconds, regardless
of events."""

LOOK_AT_OPEN_S: Final = 600.0
"""Shortest time between two checks of an open channel without news, in seconds. A node
may omit an event, and challenge windows take hours."""

OPEN_PER_TURN: Final = 32
"""Most such channels in one turn, so that news does not wait for them."""

FIRST_PAUSE_S: Final = 1.0
"""Pause after the first error with a channel, in seconds. It doubles with each further
error."""

MAX_PAUSE_S: Final = 15.0
"""Longest such pause, in seconds; far shorter than a useful challenge window."""

BEHIND_PAUSES_S: Final = (1.0, 2.0, 4.0, 8.0)
"""Pauses before a channel is read again that is open although an event says otherwise,
in seconds. Several nodes may answer for one address, some of them a few blocks behind.
After a reorganisation, the channel may be open again."""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class Due:
    """When to look at a channel."""

    at_s: float
    """Earliest time, by trio's clock."""

    pause_s: float = FIRST_PAUSE_S


@dataclass(slots=True)
class WatchCounts:
    """What the watchtower has done."""

    answered: int = 0
    """Stale closes answered with a newer state, which is confirmed."""

    missed: int = 0
    """Stale closes that were noticed too late."""

    failures: int = 0
    """Failed attempts; each is logged and repeated."""

    reorganisations: int = 0
    """How often the chain dropped blocks whose events were read."""

    followed_block: int = 0
    """The newest block whose events were read."""


@final
class Watcher:
    """Answers stale closes of the channels in the store.

    Attributes:
        counts: What it has done.
    """

    def __init__(
        self,
        chain: Chain,
        store: TowerStore,
        tracer: PaymentTracer,
        *,
        poll_s: float,
    ) -> None:
        self.counts: Final = WatchCounts()
        self._chain = chain
        self._account = Account(chain, tracer)
        self._store = store
        self._tracer = tracer
        self._poll_s = poll_s
        self._due: dict[ChannelId, Due] = {}
        self._looking: set[ChannelId] = set()
        self._missed: set[ChannelId] = set()
        self._is_failing = False
        self._follower: Final = Follower(store)
        self._recovered = self._recovered_losses = 0
        self._closing_at_s = self._open_at_s = float("-inf")
        self._last_open = ChannelId("")

    def look_at(self, channel_id: ChannelId) -> None:
        """Look at a channel soon, because of a newer state or an event."""
        self._due[channel_id] = Due(trio.current_time())

    async def run(self) -> None:
        """Watch until cancelled. Transactions that were sent by then stay sent.

        Raises:
            StoreCorruptError: The store is damaged.
        """
        async with trio.open_nursery() as nursery:
            while True:
                is_behind = False
                try:
                    await self._look_again()
                    is_behind = await self._follow()
                except (ChainError, StoreUnavailableError) as exc:
                    self._follow_failed(exc)
                else:
                    self._is_failing = False
                if not self._is_failing or await self._is_node_reachable():
                    self._start(nursery)
                await trio.sleep(0 if is_behind else self._poll_s)

    async def _is_node_reachable(self) -> bool:
        """Whether the node answers at all; it may only refuse to return events."""
        try:
            await self._chain.head()
        except ChainError:
            return False
        return True

    async def _look_again(self) -> None:
        """Look at the channels that are due regardless of events."""
        now_s = trio.current_time()
        if now_s >= self._open_at_s and len(self._due) < OPEN_PER_TURN:
            some = await self._store.open_after(self._last_open, limit=OPEN_PER_TURN)
            for channel_id in some:
                self._due.setdefault(channel_id, Due(now_s))
            self._last_open = some[-1] if some else ChannelId("")
            if not some:
                self._open_at_s = now_s + LOOK_AT_OPEN_S
        if now_s >= self._closing_at_s:
            await self._look_at_all(Phase.CLOSING, Phase.SETTLED)
            self._closing_at_s = now_s + LOOK_AGAIN_S

    async def _follow(self) -> bool:
        """Handle new events; return whether there may be more of them."""
        if await self._follower.start(self._chain):
            # States may have been submitted before.
            await self._look_at_all(*Phase)
        is_newest = await self._follower.follow(self._chain, self._handle)
        if self._follower.block is not None:
            self.counts.followed_block = self._follower.block.number
        reorganisations = self.counts.reorganisations = self._follower.reorganisations
        if is_newest and self._recovered != reorganisations:
            await self._recover()
            self._recovered = reorganisations
        return not is_newest

    async def _handle(self, events: Sequence[ChainEvent]) -> bool:
        for channel_id in await self._store.set_phases(_phase_changes(events)):
            self.look_at(channel_id)
        return True

    async def _recover(self) -> None:
        """Look again at everything that a reorganisation may have changed."""
        losses = self._follower.losses
        is_lost = losses != self._recovered_losses
        await self._look_at_all(*(Phase if is_lost else (Phase.CLOSING, Phase.SETTLED)))
        self._recovered_losses = losses
        for tx_hash in await self._chain.vanished():
            _log.warning("%s was dropped from the chain and sent again", tx_hash)

    async def _look_at_all(self, *phases: Phase) -> None:
        for channel_id in await self._store.in_phases(*phases):
            self._due.setdefault(channel_id, Due(trio.current_time()))

    def _start(self, nursery: trio.Nursery) -> None:
        now_s = trio.current_time()
        for channel_id, due in list(self._due.items()):
            if len(self._looking) >= MAX_CONCURRENT:
                return
            if due.at_s <= now_s and channel_id not in self._looking:
                del self._due[channel_id]
                self._looking.add(channel_id)
                nursery.start_soon(self._look, channel_id, due)

    async def _look(self, channel_id: ChannelId, due: Due) -> None:
        try:
            await self._look_once(channel_id)
        except (ChainError, StoreUnavailableError) as exc:
            self.counts.failures += 1
            _log.warning("%s could not be protected: %s", channel_id, exc)
            again = Due(
                trio.current_time() + due.pause_s, min(2 * due.pause_s, MAX_PAUSE_S)
            )
            self._due.setdefault(channel_id, again)
        finally:
            self._looking.discard(channel_id)

    async def _look_once(self, channel_id: ChannelId) -> None:
        watched = await self._store.get(channel_id)
        if watched is None:
            return
        on_chain = await self._newest(watched)
        if on_chain.status is ChannelStatus.CLOSING:
            await self._save_phase(watched, Phase.CLOSING)
            if on_chain.nonce < watched.nonce:
                await self._answer(watched, on_chain)
        elif on_chain.status is ChannelStatus.SETTLED:
            await self._save_phase(watched, Phase.SETTLED)
            confirmed = await self._chain.channel(channel_id)
            if confirmed.status is ChannelStatus.SETTLED:
                await self._store.forget(channel_id)
                self._missed.discard(channel_id)
        else:
            await self._save_phase(watched, Phase.OPEN)

    async def _newest(self, watched: WatchedChannel) -> OnChainChannel:
        """Return a channel as the contract knows it; ask again if events disagree."""
        for pause_s in BEHIND_PAUSES_S:
            on_chain = await self._chain.channel(watched.channel_id, depth=NEWEST)
            is_open = on_chain.status is ChannelStatus.OPEN
            if not (is_open and watched.phase is Phase.CLOSING):
                return on_chain
            await trio.sleep(pause_s)
        return await self._chain.channel(watched.channel_id, depth=NEWEST)

    async def _answer(self, watched: WatchedChannel, on_chain: OnChainChannel) -> None:
        head = await self._chain.head()
        if head.timestamp_s >= on_chain.deadline_s:
            self._too_late(watched, on_chain)
            return
        with self._tracer.trace_dispute(
            watched.channel_id, closing_nonce=on_chain.nonce, nonce=watched.nonce
        ):
            state = CosignedState.of(decode_state(watched.state))
            receipt = await self._account.challenge(watched.channel_id, state)
        self.counts.answered += 1
        _log.warning(
            "%s: the close by state %d was answered by state %d in %s",
            watched.channel_id,
            on_chain.nonce,
            watched.nonce,
            receipt.tx_hash,
        )

    async def _save_phase(self, watched: WatchedChannel, phase: Phase) -> None:
        if watched.phase is not phase:
            await self._store.set_phases([(watched.channel_id, phase)])

    def _too_late(self, watched: WatchedChannel, on_chain: OnChainChannel) -> None:
        if watched.channel_id in self._missed:
            return
        self._missed.add(watched.channel_id)
        self.counts.missed += 1
        _log.error(
            "%s: closed by state %d; state %d is too late, the window ended at %d",
            watched.channel_id,
            on_chain.nonce,
            watched.nonce,
            on_chain.deadline_s,
        )

    def _follow_failed(self, exc: Exception) -> None:
        self.counts.failures += 1
        if not self._is_failing:
            _log.warning("the chain cannot be followed now: %s", exc)
        self._is_failing = True


def _phase_changes(events: Sequence[ChainEvent]) -> Iterator[tuple[ChannelId, Phase]]:
    for event in events:
        match event.fact:
            case Closing(channel_id=channel_id) | Challenged(channel_id=channel_id):
                yield channel_id, Phase.CLOSING
            case Settled(channel_id=channel_id):
                yield channel_id, Phase.SETTLED
            case _:
                pass
