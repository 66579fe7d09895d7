"""Handlers for channel protocol messages."""

from collections.abc import Callable
from typing import Final

from zerostate.ids import PeerId
from zerostate.payment.chain.follower import EventFollower
from zerostate.payment.channel.closure import Closer
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.dispute import Disputer
from zerostate.payment.channel.funding import Funder
from zerostate.payment.channel.maintenance import Operations
from zerostate.payment.channel.payee import Payee
from zerostate.payment.channel.payer import Payer
from zerostate.payment.channel.settlement import Settler
from zerostate.payment.channel.sync import Synchroniser
from zerostate.payment.channel.watcher import Watcher
from zerostate.payment.channel.withdrawal import Withdrawer
from zerostate.payment.model import Expects, ExpectsStream
from zerostate.payment.store.payment_store import SqliteCheckpointStore

OnOpened = Callable[[PeerId], None]


class ChannelHandlers:
    """Request handlers for counterparties; the base class of `ChannelManager`.

    Each handler takes a message's signer and body, and returns the response body.
    Handlers are idempotent, even across restarts. Signed states are persisted before
    they are returned; if a handler raises StoreError, nothing was signed.

    Attributes:
        opened: Called with the counterparty when a channel is open, and funded if there
            is a chain. Set by the node. Must not raise.
    """

    def __init__(self, ctx: ChannelContext) -> None:
        follower = EventFollower(
            SqliteCheckpointStore(ctx.ledger.store), ctx.clock.monotonic_ns
        )
        funder, settler = Funder(ctx, follower, self._funded), Settler(ctx)
        self._ctx: Final = ctx
        self._payer: Final = Payer(ctx)
        self._operations: Final = Operations(
            funder=funder,
            closer=Closer(ctx, self._payer, settler),
            withdrawer=Withdrawer(ctx, self._payer, settler),
            disputer=Disputer(ctx),
            settler=settler,
        )
        self._watcher: Final = Watcher(ctx, follower, self._operations)
        self._payee: Final = Payee(ctx, funder, self._watcher.schedule_withdrawal)
        self._synchroniser: Final = Synchroniser(ctx, self._payer.finish_in_flight)
        self.opened: OnOpened = _ignore

    @property
    def expects(self) -> Expects:
        """Hook that returns the expected payment for a task.

        Set by the node. Until then, all payments are rejected.
        """
        return self._payee.expects

    @expects.setter
    def expects(self, hook: Expects) -> None:
        self._payee.expects = hook

    @property
    def expects_stream(self) -> ExpectsStream:
        """Hook that returns the streaming payment terms of a running task.

        Set by the node. Until then, tasks can only be paid after they finish.
        """
        return self._payee.expects_stream

    @expects_stream.setter
    def expects_stream(self, hook: ExpectsStream) -> None:
        self._payee.expects_stream = hook

    async def on_channel_open(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_open``: countersign state 0 of a channel from `author`.

        Raises:
            WireError: The body is malformed.
            EvidenceError: The state is malformed, or the payer's address binding is
                invalid.
            SignatureError: `author` is not the payer, this peer is not the payee, or
                the signature is invalid.
            StaleStateError: The nonce is not 0, or the channel already has newer states.
            PaymentError: The chain, contract, window, lifetime or deposit is
                unacceptable, or the channel limit is reached.
        """
        response = await self._payee.on_channel_open(author, body)
        if not self._ctx.has_chain:
            self.opened(author)
        return response

    async def on_payment_update(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``payment_update``: validate a payment and countersign it.

        The receipt and price must exactly match the result of `expects`.

        Raises:
            WireError: The body is malformed.
            EvidenceError: The state is malformed.
            ChannelNotFoundError: `author` is not the payer of such a channel.
            PriceError: The receipt is unexpected, the price is wrong, or the task is
                already paid.
            StaleStateError: The nonce is out of sequence.
            InsufficientBalanceError: The deposit does not cover the payment.
            ExposureError: The payment would exceed ``max_exposure``.
            ChannelNotFundedError: The deposit has not been confirmed on chain.
            ChannelFrozenError: The channel is closed, closing or expired.
            SignatureError: The payer's signature is invalid.
        """
        return await self._payee.on_payment_update(author, body)

    async def on_channel_funded(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_funded``: verify the deposit on chain.

        Raises:
            WireError: The body is malformed.
            ChannelNotFoundError: `author` is not the payer of such a channel.
            ChannelNotFundedError: The deposit is not confirmed yet; a retry may succeed.
            PaymentError: The on-chain terms differ, or the channel limit is reached.
            ChainError: The RPC node does not respond.
        """
        return await self._operations.funder.on_channel_funded(author, body)

    async def on_channel_close(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_close``: countersign a final state and stop signing.

        Raises:
            WireError: The body is malformed.
            ChannelNotFoundError: `author` is not the payer of such a channel.
            StaleStateError: The nonce or the amount is outdated.
            ChannelFrozenError: A different final state has already been signed.
            SignatureError: The payer's signature is invalid.
        """
        return await self._operations.closer.on_channel_close(author, body)

    async def on_channel_withdraw(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_withdraw``: countersign a partial withdrawal.

        Raises:
            WireError: The body is malformed.
            ChannelNotFoundError: `author` is not the payer of such a channel.
            StaleStateError: The nonce or the amount is outdated.
            InsufficientBalanceError: The withdrawal exceeds a party's share.
            ChannelFrozenError: The channel is not open.
            SignatureError: The payer's signature is invalid.
        """
        return await self._operations.withdrawer.on_channel_withdraw(author, body)

    async def on_channel_request(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_request``: queue a payee's request for `watch` to execute.

        Raises:
            WireError: The body is malformed.
            ChannelNotFoundError: `author` is not the payee of such a channel.
            PaymentError: `watch` is not running, or the payee requests funds other than
                its own share or from an unfunded channel.
            OverloadedError: The queue is full, or already has a request for this channel.
        """
        return await self._watcher.on_channel_request(author, body)

    async def on_channel_sync(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_sync``: report our latest state, or adopt the payer's.

        Raises:
            WireError: The body is malformed.
            ChannelNotFoundError: `author` is not the payer of such a channel.
            EvidenceError: The payer's state lacks this peer's signature.
        """
        return await self._synchroniser.on_channel_sync(author, body)

    def _funded(self, payer: PeerId) -> None:
        self.opened(payer)


def _ignore(_peer_id: PeerId) -> None:
    pass
