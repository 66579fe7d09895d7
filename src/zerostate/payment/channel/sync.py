"""State synchronisation: both parties compare states and adopt the newer one.

A party can lose a state that it signed, through a lost response or a restore from
backup. Syncing signs nothing, so it also works while a channel is closing.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Final, final

from zerostate.errors import EvidenceError, StaleStateError
from zerostate.evidence.channel import decode_state, open_terms, verify_cosigned
from zerostate.ids import ChannelId, PeerId
from zerostate.payment import wire
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.ledger import agreed_bytes, agreed_of
from zerostate.payment.lifecycle import Phase, StopSigning
from zerostate.payment.state import ChannelState, Compare, apply
from zerostate.payment.store.rows import Role

_log: Final = logging.getLogger(__name__)
_SIGNING: Final = frozenset({Phase.OPENING, Phase.OPEN})


def is_signing(state: ChannelState) -> bool:
    """Return whether the channel still allows signing new states."""
    return state.life is None or state.life.phase in _SIGNING


async def compare(
    ctx: ChannelContext, state: ChannelState
) -> tuple[ChannelState, bool]:
    """Fetch the payee's latest state. The caller must hold the channel lock.

    Returns:
        The newer of the two states (persisted), and whether the payee has stopped
            signing.

    Raises:
        P2PError: The payee did not respond.
        EvidenceError: The payee's state is not signed by both parties.
        StaleStateError: The payee's state belongs to another channel.
    """
    body = wire.encode_channel_sync(state.channel_id, agreed_bytes(state))
    reply = await ctx.request(state.terms.payee, wire.CHANNEL_SYNC, body)
    theirs, ending = wire.decode_channel_synced(reply)
    return await adopt(ctx, state, Role.PAYER, theirs), ending


async def adopt(
    ctx: ChannelContext, state: ChannelState, role: Role, theirs: bytes
) -> ChannelState:
    """Persist and return the newer of `state` and `theirs`. Requires the channel lock.

    Raises:
        EvidenceError: The counterparty's state is not signed by both parties.
        StaleStateError: `theirs` belongs to another channel, or `state` is not open yet.
    """
    if not state.is_open:
        raise StaleStateError(
            f"{state.channel_id} has not been accepted by the payee yet"
        )
    update = decode_state(theirs).update
    newer = update.nonce > (state.agreed.update.nonce if state.agreed else -1)
    if newer and _can_adopt(state):
        signed = _verified(state, theirs)
        state = apply(state, Compare(agreed_of(state.terms, signed)))
        _log.warning(
            "%s: adopted co-signed nonce %d from the counterparty",
            state.channel_id,
            update.nonce,
        )
        await ctx.ledger.save_compared(state, role)
    elif state.unsynced:
        state = apply(state, Compare())
        await ctx.ledger.mark_synced(state, role)
    return state


@final
class Synchroniser:
    def __init__(
        self, ctx: ChannelContext, finish: Callable[[ChannelState], Awaitable[None]]
    ) -> None:
        self._ctx: Final = ctx
        self._finish: Final = finish

    async def synchronise(self, peer_id: PeerId) -> None:
        rows = await self._ctx.ledger.store.channels(peer_id=peer_id, role=Role.PAYER)
        for row in rows:
            if row.life is None or row.life.phase is not Phase.SETTLED:
                await self._compare(row.channel_id)

    async def on_channel_sync(self, author: PeerId, body: bytes) -> bytes:
        channel_id, theirs = wire.decode_channel_sync(body)
        ledger = self._ctx.ledger
        async with ledger.locks.hold(channel_id):
            state = await ledger.load(channel_id, Role.PAYEE, peer_id=author)
            state = await adopt(self._ctx, state, Role.PAYEE, theirs)
            # An abandoned channel reopens with its deposit, so the payer must keep it.
            was_funded = state.life is not None and state.life.was_funded
            return wire.encode_channel_synced(
                agreed_bytes(state), ending=was_funded and not is_signing(state)
            )

    async def _compare(self, channel_id: ChannelId) -> None:
        ledger = self._ctx.ledger
        async with ledger.locks.hold(channel_id):
            state = await ledger.load(channel_id, Role.PAYER)
            if not state.is_open:
                return
            state, ending = await compare(self._ctx, state)
            if not is_signing(state):
                return
            if ending and state.life is not None:
                await ledger.save_channel(apply(state, StopSigning()), Role.PAYER)
            else:
                await self._finish(state)


def _can_adopt(state: ChannelState) -> bool:
    """Return whether adopting a newer state can still have an effect.

    After settlement, only the in-flight update can be affected; see `Settler`.
    """
    is_settled = state.life is not None and state.life.phase is Phase.SETTLED
    return state.proposed is not None or not is_settled


def _verified(state: ChannelState, theirs: bytes) -> bytes:
    evidence = verify_cosigned(theirs)
    expected = state.terms
    same = evidence.terms == expected or (
        open_terms(decode_state(theirs).terms).payee_address == expected.payee_address
    )
    if evidence.channel_id != state.channel_id or not same:
        raise EvidenceError(
            f"state belongs to {evidence.channel_id}, expected {state.channel_id}"
        )
    return theirs
