"""The watchtower's chain follower, which challenges stale closes.

Events are only hints: a channel is always read from the contract before anything is
sent, so duplicate, late or missing events after a reorg are harmless.
"""

import logging
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate._base.backoff import Backoff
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
from zerostate.payment.chain.follower import EventFollower
from zerostate.payment.chain.model import NEWEST
from zerostate.payment.contract import CosignedState
from zerostate.payment.tracing import PaymentTracer
from zerostate.payment.watchtower.store import Phase, TowerStore, WatchedChannel

MAX_CONCURRENT: Final = 256
"""Maximum concurrent channel inspections, including challenges awaiting confirmation."""

CLOSING_RECHECK_S: Final = 60.0
"""Interval for rechecking all closing channels, regardless of events."""

OPEN_RECHECK_S: Final = 600.0
"""Minimum interval for rechecking idle open channels, in case a node omitted an event.

Challenge windows last for hours, so this can be long.
"""

OPEN_PER_TICK: Final = 32
"""Maximum idle channels rechecked per tick, so that they do not delay new events."""

INITIAL_BACKOFF_S: Final = 1.0
"""Initial backoff after an error on a channel; doubles with each further error."""

MAX_BACKOFF_S: Final = 15.0
"""Maximum backoff; far shorter than any practical challenge window."""

LAG_RETRY_DELAYS_S: Final = (1.0, 2.0, 4.0, 8.0)
"""Delays between rereads of a channel that is still open despite a close event.

A load-balanced node may lag by a few blocks, or a reorg may have undone the close.
"""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _Inspection:
    at_s: float
    """Earliest time of the inspection, on trio's clock."""

    failures: int = 0


@dataclass(slots=True)
class WatchCounts:
    answered: int = 0
    """Stale closes with a confirmed challenge."""

    missed: int = 0
    """Stale closes that were noticed too late."""

    failures: int = 0
    """Failed attempts; each is logged and retried."""

    reorganisations: int = 0
    """Reorgs that dropped blocks already read."""

    followed_block: int = 0
    """The latest block whose events were read."""


@final
class Watcher:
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
        self._due: dict[ChannelId, _Inspection] = {}
        self._inspecting: set[ChannelId] = set()
        self._missed: set[ChannelId] = set()
        self._is_failing = False
        self._follower: Final = EventFollower(store)
        self._recovered = self._recovered_losses = 0
        self._closing_at_s = self._open_at_s = float("-inf")
        self._last_open = ChannelId("")

    def schedule(self, channel_id: ChannelId) -> None:
        """Schedule an inspection of a channel after a newer state or an event."""
        self._due[channel_id] = _Inspection(trio.current_time())

    async def run(self) -> None:
        """Watch until cancelled. Cancellation does not withdraw sent transactions.

        Raises:
            StoreCorruptError: The store is damaged.
        """
        async with trio.open_nursery() as nursery:
            while True:
                is_behind = False
                try:
                    await self._schedule_periodic()
                    is_behind = await self._follow()
                except (ChainError, StoreUnavailableError) as exc:
                    self._follow_failed(exc)
                else:
                    self._is_failing = False
                if not self._is_failing or await self._is_node_reachable():
                    self._start(nursery)
                await trio.sleep(0 if is_behind else self._poll_s)

    async def _is_node_reachable(self) -> bool:
        """Return whether the RPC node is reachable, even if it rejects log queries."""
        try:
            await self._chain.head()
        except ChainError:
            return False
        return True

    async def _schedule_periodic(self) -> None:
        """Schedule the periodic inspections that do not depend on events."""
        now_s = trio.current_time()
        if now_s >= self._open_at_s and len(self._due) < OPEN_PER_TICK:
            batch = await self._store.open_after(self._last_open, limit=OPEN_PER_TICK)
            for channel_id in batch:
                self._due.setdefault(channel_id, _Inspection(now_s))
            self._last_open = batch[-1] if batch else ChannelId("")
            if not batch:
                self._open_at_s = now_s + OPEN_RECHECK_S
        if now_s >= self._closing_at_s:
            await self._schedule_all(Phase.CLOSING, Phase.SETTLED)
            self._closing_at_s = now_s + CLOSING_RECHECK_S

    async def _follow(self) -> bool:
        """Handle new events, and return whether more may be waiting."""
        if await self._follower.start(self._chain):
            # States may have been submitted before.
            await self._schedule_all(*Phase)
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
            self.schedule(channel_id)
        return True

    async def _recover(self) -> None:
        """Reinspect every channel that a reorg may have affected."""
        losses = self._follower.losses
        is_lost = losses != self._recovered_losses
        await self._schedule_all(
            *(Phase if is_lost else (Phase.CLOSING, Phase.SETTLED))
        )
        self._recovered_losses = losses
        for tx_hash in await self._chain.vanished():
            _log.warning("resent %s, which was dropped by a reorg", tx_hash)

    async def _schedule_all(self, *phases: Phase) -> None:
        for channel_id in await self._store.in_phases(*phases):
            self._due.setdefault(channel_id, _Inspection(trio.current_time()))

    def _start(self, nursery: trio.Nursery) -> None:
        now_s = trio.current_time()
        for channel_id, due in list(self._due.items()):
            if len(self._inspecting) >= MAX_CONCURRENT:
                return
            if due.at_s <= now_s and channel_id not in self._inspecting:
                del self._due[channel_id]
                self._inspecting.add(channel_id)
                nursery.start_soon(self._inspect, channel_id, due)

    async def _inspect(self, channel_id: ChannelId, due: _Inspection) -> None:
        try:
            await self._inspect_once(channel_id)
        except (ChainError, StoreUnavailableError) as exc:
            self.counts.failures += 1
            _log.warning("%s could not be protected: %s", channel_id, exc)
            delay_s = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S).delay_s(due.failures)
            retry = _Inspection(trio.current_time() + delay_s, due.failures + 1)
            self._due.setdefault(channel_id, retry)
        finally:
            self._inspecting.discard(channel_id)

    async def _inspect_once(self, channel_id: ChannelId) -> None:
        watched = await self._store.get(channel_id)
        if watched is None:
            return
        on_chain = await self._read_channel(watched)
        if on_chain.status is ChannelStatus.CLOSING:
            await self._save_phase(watched, Phase.CLOSING)
            if on_chain.nonce < watched.nonce:
                await self._challenge(watched, on_chain)
        elif on_chain.status is ChannelStatus.SETTLED:
            await self._save_phase(watched, Phase.SETTLED)
            confirmed = await self._chain.channel(channel_id)
            if confirmed.status is ChannelStatus.SETTLED:
                await self._store.forget(channel_id)
                self._missed.discard(channel_id)
        else:
            await self._save_phase(watched, Phase.OPEN)

    async def _read_channel(self, watched: WatchedChannel) -> OnChainChannel:
        """Read a channel from the contract, retrying if it contradicts the events."""
        for backoff_s in LAG_RETRY_DELAYS_S:
            on_chain = await self._chain.channel(watched.channel_id, depth=NEWEST)
            is_open = on_chain.status is ChannelStatus.OPEN
            if not (is_open and watched.phase is Phase.CLOSING):
                return on_chain
            await trio.sleep(backoff_s)
        return await self._chain.channel(watched.channel_id, depth=NEWEST)

    async def _challenge(
        self, watched: WatchedChannel, on_chain: OnChainChannel
    ) -> None:
        head = await self._chain.head()
        if head.timestamp_s >= on_chain.deadline_s:
            self._record_missed(watched, on_chain)
            return
        with self._tracer.trace_dispute(
            watched.channel_id, closing_nonce=on_chain.nonce, nonce=watched.nonce
        ):
            state = CosignedState.of(decode_state(watched.state))
            receipt = await self._account.challenge(watched.channel_id, state)
        self.counts.answered += 1
        _log.warning(
            "%s: close with state %d was challenged with state %d in %s",
            watched.channel_id,
            on_chain.nonce,
            watched.nonce,
            receipt.tx_hash,
        )

    async def _save_phase(self, watched: WatchedChannel, phase: Phase) -> None:
        if watched.phase is not phase:
            await self._store.set_phases([(watched.channel_id, phase)])

    def _record_missed(self, watched: WatchedChannel, on_chain: OnChainChannel) -> None:
        if watched.channel_id in self._missed:
            return
        self._missed.add(watched.channel_id)
        self.counts.missed += 1
        _log.error(
            "%s: closed with state %d; too late to challenge with state %d, the window ended at %d",
            watched.channel_id,
            on_chain.nonce,
            watched.nonce,
            on_chain.deadline_s,
        )

    def _follow_failed(self, exc: Exception) -> None:
        self.counts.failures += 1
        if not self._is_failing:
            _log.warning("cannot follow the chain: %s", exc)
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
