"""Close of an unfunded channel, which involves no chain."""

import logging
from dataclasses import replace
from typing import Final, final

from zerostate.errors import (
    ChannelFrozenError,
    ChannelNotFoundError,
    ChannelNotFundedError,
    PaymentError,
    RemoteError,
    StaleStateError,
)
from zerostate.ids import ChannelId, PeerId
from zerostate.payment import wire
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.payer import Payer
from zerostate.payment.contract import FinalState
from zerostate.payment.lifecycle import Lifecycle, Phase, SignedFinal
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import ChannelRow, Role

_CLOSED: Final = Lifecycle(Phase.SETTLED, window_s=0, expires_unix_s=0)

_PERMANENT_REJECTIONS: Final = (PaymentError.code, ChannelNotFoundError.code)
"""Responses of a payee that will never close the channel."""

_log: Final = logging.getLogger(__name__)


def is_unfunded(row: ChannelRow) -> bool:
    """Return whether a channel, open or closed, was agreed without a chain."""
    return row.life is None or row.life == _CLOSED


@final
class UnfundedCloser:
    """Close of unfunded channels for either role; safe to retry after a crash.

    No contract needs a final state, so none is signed. The latest co-signed state remains
    the evidence of what was paid.
    """

    def __init__(self, ctx: ChannelContext, payer: Payer) -> None:
        self._ctx: Final = ctx
        self._ledger: Final = ctx.ledger
        self._payer: Final = payer

    async def close(self, row: ChannelRow) -> None:
        """Close a channel together with its counterparty.

        Raises:
            P2PError: The counterparty did not respond, or rejected the close.
            ChannelNotFundedError: The payee has not accepted the channel yet.
            ChannelFrozenError: The channel was restored and is not synced yet.
        """
        if row.life is not None:
            return
        if row.role is Role.PAYER:
            await self._close_as_payer(row.channel_id)
            return
        request = wire.ChannelRequest(row.channel_id, wire.RequestKind.CLOSE)
        body = wire.encode_channel_request(request)
        await self._ctx.request(row.peer_id, wire.CHANNEL_REQUEST, body)
        async with self._ledger.locks.hold(row.channel_id):
            state = await self._ledger.load(row.channel_id, Role.PAYEE)
            await self._save_closed(state, Role.PAYEE)

    async def on_channel_close(
        self, author: PeerId, channel_id: ChannelId, proposal: SignedFinal
    ) -> bytes:
        async with self._ledger.locks.hold(channel_id):
            state = await self._ledger.load(channel_id, Role.PAYEE, peer_id=author)
            _require_synced(state)
            if proposal.final.net != state.balance_payee:
                raise StaleStateError(
                    f"final state pays {proposal.final.net}, but the latest state pays "
                    f"{state.balance_payee}"
                )
            if not state.balance_payee:
                # Only open channels are limited, so closing these could fill the store.
                raise PaymentError(f"{channel_id} has no payments, and stays open")
            await self._save_closed(state, Role.PAYEE)
        return wire.encode_channel_closed(proposal)

    async def _close_as_payer(self, channel_id: ChannelId) -> None:
        tracer = self._ctx.party.tracer
        async with self._ledger.locks.hold(channel_id):
            state = await self._ledger.load(channel_id, Role.PAYER)
            if state.life is not None:
                return
            _require_synced(state)
            if not state.is_open:
                raise ChannelNotFundedError(
                    f"cannot close {channel_id}: the payee has not accepted it"
                )
            with tracer.trace_close_channel(channel_id, state.terms.payee) as span:
                await self._payer.finish_in_flight(state)
                state = await self._ledger.load(channel_id, Role.PAYER)
                await self._notify_payee(state)
                await self._save_closed(state, Role.PAYER)
                tracer.record_close(span, nonce=state.nonce, cooperative=True)

    async def _notify_payee(self, state: ChannelState) -> None:
        final = SignedFinal(FinalState(state.nonce + 1, state.balance_payee), b"")
        body = wire.encode_channel_close(state.channel_id, final)
        try:
            await self._ctx.request(state.terms.payee, wire.CHANNEL_CLOSE, body)
        except RemoteError as exc:
            # A payee that keeps the channel open could still accept the payment in flight.
            if state.proposed or exc.remote_code not in _PERMANENT_REJECTIONS:
                raise
            _log.info("the payee keeps %s open: %s", state.channel_id, exc)

    async def _save_closed(self, state: ChannelState, role: Role) -> None:
        if state.life is None:
            closed = replace(state, proposed=None, life=_CLOSED)
            await self._ledger.settle(closed, role, state.nonce)


def _require_synced(state: ChannelState) -> None:
    if state.unsynced:
        raise ChannelFrozenError(
            f"{state.channel_id} was restored from a backup, and the counterparty has "
            "not reported its latest state yet"
        )
