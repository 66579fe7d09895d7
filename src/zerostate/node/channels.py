"""The channels of one node: opened, served to others, compared with those of counterparties."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import Final, Self, final

import trio

from zerostate.clock import Clock
from zerostate.errors import ZeroStateError
from zerostate.evidence.identity import Identity
from zerostate.ids import PeerId
from zerostate.p2p import Message, PeerNode
from zerostate.p2p.background import open_background, start_clean
from zerostate.p2p.types import (
    CHANNEL_CLOSE,
    CHANNEL_FUNDED,
    CHANNEL_OPEN,
    CHANNEL_REQUEST,
    CHANNEL_SYNC,
    CHANNEL_WITHDRAW,
    PAYMENT_UPDATE,
)
from zerostate.payment import (
    ChannelManager,
    PaymentConfig,
    PaymentTracer,
    open_channels,
)

MAX_CONCURRENT: Final = 4
"""Counterparties that are asked concurrently, when many come back together."""

_logger: Final = logging.getLogger("zerostate.node")

_Answers = Callable[[PeerId, bytes], Awaitable[bytes]]


@final
class Counterparties:
    """The counterparties of this peer's channels; as many as the channels at most."""

    def __init__(self, peer_ids: Iterable[PeerId] = ()) -> None:
        self._peer_ids = set(peer_ids)

    @classmethod
    async def load(cls, channels: ChannelManager) -> Self:
        """Return those of the stored channels that are open; `add` the later ones.

        One on a chain counts only if its deposit was seen there: what is merely agreed
        on cost the counterparty nothing.

        Raises:
            StoreError: The channels cannot be read.
        """
        return cls(
            peer_id
            for channel in await channels.list()
            if channel.is_open and (channel.life is None or channel.life.was_funded)
            for peer_id in (channel.terms.payer, channel.terms.payee)
        )

    def add(self, peer_id: PeerId) -> None:
        """Note that a channel with `peer_id` is open."""
        self._peer_ids.add(peer_id)

    def __contains__(self, peer_id: PeerId) -> bool:
        return peer_id in self._peer_ids


@final
class Reconnections:
    """Has channels compared with each counterparty that connects.

    Attributes:
        failed: Comparisons that failed, for whatever reason; each is logged. The next
            one is at the counterparty's next connection, and a payment compares by
            itself.
    """

    def __init__(
        self,
        synchronise: Callable[[PeerId], Awaitable[object]],
        is_counterparty: Callable[[PeerId], bool],
    ) -> None:
        self._synchronise = synchronise
        self._is_counterparty = is_counterparty
        self._waiting: dict[PeerId, None] = {}
        self._idle = trio.lowlevel.ParkingLot()
        self.failed = 0

    def arrived(self, peer_id: PeerId) -> None:
        """Note that a peer has connected; at most one comparison waits for each."""
        if self._is_counterparty(peer_id):
            self._waiting[peer_id] = None
            self._idle.unpark()

    async def run(self) -> None:
        """Compare until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(MAX_CONCURRENT):
                nursery.start_soon(self._work)

    async def _work(self) -> None:
        while True:
            while not self._waiting:
                await self._idle.park()
            peer_id = next(iter(self._waiting))
            del self._waiting[peer_id]
            await self._compare(peer_id)

    async def _compare(self, peer_id: PeerId) -> None:
        try:
            await self._synchronise(peer_id)
        except ZeroStateError as exc:
            self.failed += 1
            _logger.warning("channels with %s are not compared: %s", peer_id, exc)
        except Exception:  # the top of a background task; the node stays up
            self.failed += 1
            _logger.exception("channels with %s are not compared", peer_id)


@final
class Payments:
    """A node's channels. Made by `open_payments`.

    Attributes:
        channels: The channels themselves.
        counterparties: With whom there are channels.
    """

    def __init__(
        self,
        channels: ChannelManager,
        counterparties: Counterparties,
        reconnections: Reconnections,
    ) -> None:
        self.channels: Final = channels
        self.counterparties: Final = counterparties
        self._reconnections: Final = reconnections
        self._ready = trio.Event()

    def stats(self) -> Mapping[str, int]:
        """Return what went wrong in the background, and is tried again."""
        failed = self.channels.failures
        return {
            "channels.not_compared": self._reconnections.failed,
            **{f"channels.failed.{code}": count for code, count in failed.items()},
        }

    def begin(self) -> None:
        """Answer counterparties from now on; until then they wait.

        To be called once `ChannelManager.expects` is set: what a peer has earned would
        be refused before, and a refused payment is not made again.
        """
        self._ready.set()

    async def reach_chain(self) -> None:
        """Reach the chain, if there is one, before somebody has to wait for it.

        That takes a second of processor time. Where it cannot be reached, that is
        logged, and tried again when it is needed.
        """
        try:
            await self.channels.reach_chain()
        except ZeroStateError as exc:
            _logger.warning("the chain cannot be reached now: %s", exc)

    def serve(self, peers: PeerNode) -> None:
        """Answer what other peers ask about channels."""
        channels = self.channels
        answers: dict[str, _Answers] = {
            CHANNEL_OPEN: channels.on_channel_open,
            CHANNEL_FUNDED: channels.on_channel_funded,
            PAYMENT_UPDATE: channels.on_payment_update,
            CHANNEL_WITHDRAW: channels.on_channel_withdraw,
            CHANNEL_CLOSE: channels.on_channel_close,
            CHANNEL_REQUEST: channels.on_channel_request,
            CHANNEL_SYNC: channels.on_channel_sync,
        }
        for message_type, answer in answers.items():
            peers.handle(message_type, self._handler(answer))

    def _handler(self, answer: _Answers) -> Callable[[Message], Awaitable[bytes]]:
        async def handle(message: Message) -> bytes:
            await self._ready.wait()
            return await answer(message.author, message.body)

        return handle


@asynccontextmanager
async def open_payments(
    config: PaymentConfig,
    identity: Identity,
    peers: PeerNode,
    *,
    tracer: PaymentTracer,
    clock: Clock,
) -> AsyncIterator[Payments]:
    """Open a node's channels, serve them to others and look after them in the block.

    The chain is followed, and channels are compared with counterparties that come back.

    Raises:
        ConfigError: The settings cannot be used on this machine.
        StoreError: The channels cannot be read, or another process has them open.
    """
    async with open_channels(
        config, identity, tracer=tracer, clock=clock, counterparty=peers
    ) as channels:
        counterparties = await Counterparties.load(channels)
        channels.opened = counterparties.add
        reconnections = Reconnections(channels.synchronise, counterparties.__contains__)
        payments = Payments(channels, counterparties, reconnections)
        payments.serve(peers)
        peers.relations.is_counterpart = counterparties.__contains__
        async with open_background() as nursery:
            start_clean(nursery, reconnections.run)
            peers.tell_arrivals(reconnections.arrived)
            start_clean(nursery, channels.watch)
            yield payments
