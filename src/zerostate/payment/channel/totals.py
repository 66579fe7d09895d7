"""Amounts per counterparty, summed over all channels."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, final

from zerostate.errors import EvidenceError, StoreCorruptError
from zerostate.evidence.channel import decode_state, open_terms
from zerostate.ids import ChannelId, PeerId
from zerostate.payment.lifecycle import Phase
from zerostate.payment.model import decode_settlement
from zerostate.payment.store.rows import ChannelRow, Role


@final
@dataclass(frozen=True, slots=True)
class Amounts:
    """This peer's amounts in some channels, in the smallest currency unit."""

    paid: int = 0
    earned: int = 0

    locked: int = 0
    """Its deposits in unsettled channels on the chain, less its withdrawals."""

    redeemable: int = 0
    """Its share of those channels: unspent deposits, and earnings not yet withdrawn."""

    def __add__(self, other: "Amounts") -> "Amounts":
        return Amounts(
            self.paid + other.paid,
            self.earned + other.earned,
            self.locked + other.locked,
            self.redeemable + other.redeemable,
        )


@final
class ChannelTotals:
    """Running totals that need no disk access. A settled channel is folded into its peer's sum."""

    def __init__(self) -> None:
        self._settled: Final[dict[PeerId, Amounts]] = {}
        self._unsettled: Final[dict[ChannelId, tuple[PeerId, Amounts]]] = {}

    def load(self, rows: Iterable[ChannelRow]) -> None:
        """Count the stored channels, or raise `StoreCorruptError`."""
        for row in rows:
            if row.agreed is None:
                continue
            try:
                net = decode_state(row.agreed).update.net
                deposit = 0 if _is_settled(row) else open_terms(row.terms).deposit
            except EvidenceError as exc:
                raise StoreCorruptError(f"channel {row.channel_id}: {exc}") from exc
            self._count(row, deposit, net)

    def update(self, row: ChannelRow, deposit: int, net: int) -> None:
        """Count a channel that was just saved with the payer's `deposit` and payments of `net`."""
        is_folded = _is_settled(row) and row.channel_id not in self._unsettled
        if row.agreed is not None and not is_folded:
            self._count(row, deposit, net)

    def by_peer(self) -> dict[PeerId, Amounts]:
        totals = dict(self._settled)
        for peer_id, amounts in self._unsettled.values():
            totals[peer_id] = totals.get(peer_id, Amounts()) + amounts
        return totals

    def _count(self, row: ChannelRow, deposit: int, net: int) -> None:
        amounts = _amounts(row, deposit, net)
        if not _is_settled(row):
            self._unsettled[row.channel_id] = row.peer_id, amounts
            return
        self._unsettled.pop(row.channel_id, None)
        if amounts != Amounts():
            earlier = self._settled.get(row.peer_id, Amounts())
            self._settled[row.peer_id] = earlier + amounts


def _is_settled(row: ChannelRow) -> bool:
    return row.life is not None and row.life.phase is Phase.SETTLED


def _amounts(row: ChannelRow, deposit: int, net: int) -> Amounts:
    life, is_payer = row.life, row.role is Role.PAYER
    if life is not None and life.settlement is not None:
        # The chain may have settled an older state.
        net = decode_settlement(life.settlement).net
    if life is None or life.phase in {Phase.OPENING, Phase.SETTLED}:
        return Amounts(paid=net) if is_payer else Amounts(earned=net)
    if is_payer:
        locked = deposit - life.withdrawn_payer
        return Amounts(paid=net, locked=locked, redeemable=locked - net)
    share = life.deposit_payee + net - life.withdrawn_payee
    return Amounts(earned=net, locked=min(life.deposit_payee, share), redeemable=share)
