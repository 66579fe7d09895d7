"""Payment channel service of a node: request handlers and resynchronisation on reconnect."""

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
"""Maximum number of counterparties synchronised concurrently."""

_logger: Final = logging.getLogger("zerostate.node")

_RequestHandler = Callable[[PeerId, bytes], Awaitable[bytes]]


@final
class Counterparties:
    def __init__(self, peer_ids: Iterable[PeerId] = ()) -> None:
        self._peer_ids = set(peer_ids)

    @classmethod
    async def load(cls, channels: ChannelManager) -> Self:
        """Load the counterparties of all open channels; use `add` for later ones.

        An on-chain channel counts only once its deposit is confirmed, because an
        unfunded agreement costs the counterparty nothing.

        Raises:
            StoreError: The channels cannot be read.
        """
        return cls(await channels.counterparties())

    def add(self, peer_id: PeerId) -> None:
        self._peer_ids.add(peer_id)

    def __contains__(self, peer_id: PeerId) -> bool:
        return peer_id in self._peer_ids


@final
class ChannelSynchroniser:
    """Worker pool that synchronises channels whenever a counterparty connects.

    Attributes:
        failed: Number of failed synchronisations. Each is logged and retried at the
            counterparty's next connection; payments also synchronise on demand.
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
        """Queue a synchronisation for a newly connected peer, at most one per peer."""
        if self._is_counterparty(peer_id):
            self._waiting[peer_id] = None
            self._idle.unpark()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(MAX_CONCURRENT):
                nursery.start_soon(self._work)

    async def _work(self) -> None:
        while True:
            while not self._waiting:
                await self._idle.park()
            peer_id = next(iter(self._waiting))
            del self._waiting[peer_id]
            await self._synchronise_with(peer_id)

    async def _synchronise_with(self, peer_id: PeerId) -> None:
        try:
            await self._synchronise(peer_id)
        except ZeroStateError as exc:
            self.failed += 1
            _logger.warning("failed to synchronise channels with %s: %s", peer_id, exc)
        except Exception:  # a background failure must not stop the node
            self.failed += 1
            _logger.exception("failed to synchronise channels with %s", peer_id)


async def close_used_up(channels: ChannelManager, payee: PeerId) -> None:
    """Close the used-up channels to `payee`. After a failure, the next payment retries."""
    try:
        await channels.close_used_up(payee)
    except ZeroStateError as exc:
        _logger.warning("failed to close a used-up channel to %s: %s", payee, exc)


@final
class Payments:
    """The payment channels of a node and their counterparties. Use `open_payments`."""

    def __init__(
        self,
        channels: ChannelManager,
        counterparties: Counterparties,
        reconnections: ChannelSynchroniser,
    ) -> None:
        self.channels: Final = channels
        self.counterparties: Final = counterparties
        self._reconnections: Final = reconnections
        self._ready = trio.Event()

    def stats(self) -> Mapping[str, int]:
        """Return counters of background failures, all of which are retried."""
        failed = self.channels.failures
        return {
            "channels.not_compared": self._reconnections.failed,
            **{f"channels.failed.{code}": count for code, count in failed.items()},
        }

    def start(self) -> None:
        """Start responding to channel requests, which block until this is called.

        Call this after setting `ChannelManager.expects`. Otherwise valid payments would
        be rejected, and a payer does not retry a rejected payment.
        """
        self._ready.set()

    def serve(self, peers: PeerNode) -> None:
        """Register the handlers for channel requests from other peers."""
        channels = self.channels
        handlers: dict[str, _RequestHandler] = {
            CHANNEL_OPEN: channels.on_channel_open,
            CHANNEL_FUNDED: channels.on_channel_funded,
            PAYMENT_UPDATE: channels.on_payment_update,
            CHANNEL_WITHDRAW: channels.on_channel_withdraw,
            CHANNEL_CLOSE: channels.on_channel_close,
            CHANNEL_REQUEST: channels.on_channel_request,
            CHANNEL_SYNC: channels.on_channel_sync,
        }
        for message_type, handler in handlers.items():
            peers.handle(message_type, self._handler(handler))

    def _handler(
        self, handler: _RequestHandler
    ) -> Callable[[Message], Awaitable[bytes]]:
        async def handle(message: Message) -> bytes:
            await self._ready.wait()
            return await handler(message.author, message.body)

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
    """Open a node's channels and serve them for the duration of the context.

    Background tasks watch the chain and synchronise with counterparties that reconnect.

    Raises:
        ConfigError: The settings are unusable on this host.
        StoreError: The channel store is unreadable or locked by another process.
    """
    async with open_channels(
        config, identity, tracer=tracer, clock=clock, counterparty=peers
    ) as channels:
        counterparties = await Counterparties.load(channels)
        channels.opened = counterparties.add

        async def catch_up(peer_id: PeerId) -> None:
            await channels.synchronise(peer_id)
            await close_used_up(channels, peer_id)

        reconnections = ChannelSynchroniser(catch_up, counterparties.__contains__)
        payments = Payments(channels, counterparties, reconnections)
        payments.serve(peers)
        peers.relations.is_counterpart = counterparties.__contains__
        async with open_background() as nursery:
            start_clean(nursery, reconnections.run)
            peers.tell_arrivals(reconnections.arrived)
            start_clean(nursery, channels.watch)
            yield payments
