"""Handles the messages of counterparties."""

from collections.abc import Callable
from typing import Final

from zerostate.ids import PeerId
from zerostate.payment.chain.follower import Follower
from zerostate.payment.channel.closure import Closer
from zerostate.payment.channel.context import Parts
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
from zerostate.payment.store.payment_store import StoredPosition

OnOpened = Callable[[PeerId], None]
"""Called with the counterparty of a channel that is open."""


class ChannelHandlers:
    """Answers the requests of counterparties; the base of `ChannelManager`.

    Each method takes the signer and the body of a message, and returns the body of the
    reply. A repeated request gets the same reply, even after a restart. Whatever is
    signed is on disk before it is returned. If a method raises StoreError, nothing was
    signed.

    Attributes:
        opened: Called with the counterparty when a channel is open, and funded if there
            is a chain. Set by the node. Must not raise.
    """

    def __init__(self, parts: Parts) -> None:
        follower = Follower(
            StoredPosition(parts.ledger.store), parts.clock.monotonic_ns
        )
        funder, settler = Funder(parts, follower, self._funded), Settler(parts)
        self._parts: Final = parts
        self._payer: Final = Payer(parts)
        self._operations: Final = Operations(
            funder=funder,
            closer=Closer(parts, self._payer, settler),
            withdrawer=Withdrawer(parts, self._payer, settler),
            disputer=Disputer(parts),
            settler=settler,
        )
        self._watcher: Final = Watcher(parts, follower, self._operations)
        self._payee: Final = Payee(parts, funder, self._watcher.withdraw_soon)
        self._synchroniser: Final = Synchroniser(parts, self._payer.finish_in_flight)
        self.opened: OnOpened = _ignore

    @property
    def expects(self) -> Expects:
        """Returns what this peer has earned for a task.

        Set by the node. Until then, all payments are refused.
        """
        return self._payee.expects

    @expects.setter
    def expects(self, hook: Expects) -> None:
        self._payee.expects = hook

    @property
    def expects_stream(self) -> ExpectsStream:
        """Returns a running task that this peer accepts payments for.

        Set by the node. Until then, tasks are only paid when they are done.
        """
        return self._payee.expects_stream

    @expects_stream.setter
    def expects_stream(self, hook: ExpectsStream) -> None:
        self._payee.expects_stream = hook

    async def on_channel_open(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_open``: countersign state 0 of a channel from `author`.

        Args:
            author: The signer of the message.
            body: The message's body.

        Raises:
            WireError: It is not such a body.
            EvidenceError: It is malformed, or the payer's address binding is wrong.
            SignatureError: `author` is not the payer, we are not the payee, or the
                signature is wrong.
            StaleStateError: It is not state 0, or the channel already has newer states.
            PaymentError: We do not accept its chain, contract, window, lifetime or
                deposit, or have too many channels.
        """
        answer = await self._payee.on_channel_open(author, body)
        if not self._parts.has_chain:
            self.opened(author)
        return answer

    async def on_payment_update(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``payment_update``: check a payment and countersign it.

        Only the payment that `expects` returns is accepted: for that receipt, at
        exactly that price.

        Args:
            author: The signer of the message.
            body: The message's body.

        Raises:
            WireError: It is not such a body.
            EvidenceError: It is malformed.
            ChannelNotFoundError: `author` has no such channel to us.
            PriceError: The receipt is not to be paid, the price is wrong, or the task
                is paid already.
            StaleStateError: The nonce is not the next one.
            InsufficientBalanceError: The deposit does not cover it.
            ExposureError: The channel would owe us more than we allow.
            ChannelNotFundedError: We have not seen the channel's deposit on the chain.
            ChannelFrozenError: The channel is closed, closing or expired.
            SignatureError: The payer did not sign it.
        """
        return await self._payee.on_payment_update(author, body)

    async def on_channel_funded(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_funded``: look for the deposit on the chain.

        Raises:
            WireError: It is not such a body.
            ChannelNotFoundError: `author` has no such channel to us.
            ChannelNotFundedError: The deposit is not confirmed yet; asking again may
                help.
            PaymentError: The channel on the chain has other terms.
            ChainError: The chain does not answer.
        """
        return await self._operations.funder.on_channel_funded(author, body)

    async def on_channel_close(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_close``: countersign a final state, the last signature.

        Raises:
            WireError: It is not such a body.
            ChannelNotFoundError: `author` has no such channel to us.
            StaleStateError: Its nonce is not the highest, or its amount not the newest.
            ChannelFrozenError: Another final state was signed already.
            SignatureError: The payer did not sign it.
        """
        return await self._operations.closer.on_channel_close(author, body)

    async def on_channel_withdraw(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_withdraw``: countersign a partial withdrawal.

        Raises:
            WireError: It is not such a body.
            ChannelNotFoundError: `author` has no such channel to us.
            StaleStateError: Its nonce is not the next one, or its amount not the
                newest.
            InsufficientBalanceError: It exceeds a party's share.
            ChannelFrozenError: The channel is not open.
            SignatureError: The payer did not sign it.
        """
        return await self._operations.withdrawer.on_channel_withdraw(author, body)

    async def on_channel_request(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_request``: accept a payee's request. `watch` carries it out.

        Raises:
            WireError: It is not such a body.
            ChannelNotFoundError: We have no such channel to `author`.
            PaymentError: The channel is unfunded, `watch` is not running, or the payee
                asks for more than a part of its own share.
            OverloadedError: Too many requests are waiting, or another one for this
                channel.
        """
        return await self._watcher.on_channel_request(author, body)

    async def on_channel_sync(self, author: PeerId, body: bytes) -> bytes:
        """Handle ``channel_sync``: report our newest state, or adopt the payer's.

        Raises:
            WireError: It is not such a body.
            ChannelNotFoundError: `author` has no such channel to us.
            EvidenceError: The payer claims a state that we did not sign.
        """
        return await self._synchroniser.on_channel_sync(author, body)

    def _funded(self, payer: PeerId) -> None:
        self.opened(payer)


def _ignore(_peer_id: PeerId) -> None:
    pass
