"""Lifecycle of a funded channel: phases, final states and withdrawals.

`advance` is the pure lifecycle half of `zerostate.payment.state.apply`. A channel
without a `Lifecycle` is unfunded, and receives one only to mark it as closed.
"""

from dataclasses import dataclass, replace
from enum import StrEnum
from typing import assert_never

from google.protobuf.message import DecodeError

from zerostate.errors import StoreCorruptError
from zerostate.payment import messages_pb2 as pb
from zerostate.payment.contract import FinalState, Withdrawal
from zerostate.units import Minor


class Phase(StrEnum):
    """Lifecycle phases of a channel, in order. Only `OPEN` accepts payments."""

    OPENING = "opening"
    """Proposed or agreed, but its deposit is not confirmed."""

    OPEN = "open"

    CLOSING = "closing"
    """A party has signed a final state or is about to; no further state is signed."""

    DISPUTED = "disputed"
    """A unilateral close is in its challenge window."""

    SETTLED = "settled"


@dataclass(frozen=True, slots=True)
class SignedFinal:
    final: FinalState
    payer_signature: bytes
    payee_signature: bytes = b""
    """The payee's signature; empty in a proposal."""


@dataclass(frozen=True, slots=True)
class SignedWithdrawal:
    withdrawal: Withdrawal
    payer_signature: bytes
    payee_signature: bytes = b""
    """The payee's signature; empty in a proposal."""


Pending = SignedFinal | SignedWithdrawal


@dataclass(frozen=True, slots=True)
class Lifecycle:
    """The persisted lifecycle state of a funded channel."""

    phase: Phase
    window_s: int

    expires_unix_s: int
    """Time after which no payments are made or accepted."""

    deposit_payee: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    """The payee's agreed deposit."""

    withdrawn_payer: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    """Total withdrawn by the payer. It counts as soon as both parties have signed."""

    withdrawn_payee: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    base_nonce: int = 0
    """Nonce of the latest withdrawal, which invalidates all states up to it."""

    pending: Pending | None = None
    """A proposal that is awaiting the countersignature or on-chain confirmation."""

    send_unix_s: int | None = None
    """Local time at which this peer submits `pending` to the chain; None means immediately.

    A payer whose final state has not been countersigned by then closes unilaterally.
    """

    window_end_s: int | None = None
    """In phase `DISPUTED`, the end of the challenge window in chain time."""

    tx_hash: str | None = None
    """The channel's latest transaction, from either party."""

    settlement: str | None = None
    """The JSON-encoded settlement, if any; see `zerostate.payment.channel.settlement`."""

    @property
    def accepts_payments(self) -> bool:
        """Whether the next payment may be signed."""
        pending = self.pending
        # A co-signed withdrawal is deducted even before it is mined.
        is_clear = pending is None or (
            isinstance(pending, SignedWithdrawal) and bool(pending.payee_signature)
        )
        return self.phase is Phase.OPEN and is_clear

    @property
    def was_funded(self) -> bool:
        """Whether the channel's deposit was ever confirmed."""
        # A channel that was abandoned before funding has no settlement.
        abandoned = self.phase is Phase.SETTLED and self.settlement is None
        return self.phase is not Phase.OPENING and not abandoned


@dataclass(frozen=True, slots=True)
class Fund:
    """The deposit is confirmed."""


@dataclass(frozen=True, slots=True)
class Abandon:
    """The payee stopped waiting for the deposit."""


@dataclass(frozen=True, slots=True)
class Reopen:
    """The deposit of an abandoned channel has arrived after all."""


@dataclass(frozen=True, slots=True)
class SignPending:
    """This peer signed a final state or a withdrawal."""

    pending: Pending
    """The signed proposal; includes the payee's signature if this peer is the payee."""

    send_unix_s: int | None = None


@dataclass(frozen=True, slots=True)
class CounterSignPending:
    """The payee countersigned the pending proposal."""

    pending: Pending


@dataclass(frozen=True, slots=True)
class DropPending:
    """The payee rejected the pending withdrawal."""


@dataclass(frozen=True, slots=True)
class StopSigning:
    """The counterparty has stopped signing states."""


@dataclass(frozen=True, slots=True)
class Dispute:
    """A party has started a unilateral close, or is about to."""

    window_end_s: int | None = None
    """See `Lifecycle.window_end_s`; None if it is not known yet."""


@dataclass(frozen=True, slots=True)
class Withdraw:
    """A state with `nonce` was confirmed on chain."""

    nonce: int
    withdrawal: Withdrawal | None
    """The confirmed withdrawal; None if the state is not a withdrawal."""


@dataclass(frozen=True, slots=True)
class RecordTransaction:
    """A transaction for the channel was mined."""

    tx_hash: str


@dataclass(frozen=True, slots=True)
class Settle:
    """The channel is settled on the chain."""

    nonce: int
    """The settled nonce. Later states are void, so their tasks can be paid on another channel."""

    tx_hash: str
    settlement: str


LifecycleChange = (
    Fund
    | Abandon
    | Reopen
    | SignPending
    | CounterSignPending
    | DropPending
    | StopSigning
    | Dispute
    | Withdraw
    | RecordTransaction
    | Settle
)


def advance(life: Lifecycle, change: LifecycleChange) -> Lifecycle:  # noqa: C901, PLR0911  # one case per change
    """Apply `change` to `life`. Only `Reopen` moves a phase backwards."""
    match change:
        case Fund():
            return _in_phase(life, Phase.OPEN)
        case Abandon():
            return _in_phase(life, Phase.SETTLED)
        case Reopen():
            return life if life.was_funded else replace(life, phase=Phase.OPEN)
        case SignPending(pending=pending, send_unix_s=send_unix_s):
            return _with_pending(replace(life, send_unix_s=send_unix_s), pending)
        case CounterSignPending(pending=pending):
            return _with_pending(life, pending)
        case DropPending():
            return replace(life, pending=None, send_unix_s=None)
        case StopSigning():
            return _in_phase(life, Phase.CLOSING)
        case Dispute(window_end_s=end_s):
            end_s = life.window_end_s if end_s is None else end_s
            return replace(_in_phase(life, Phase.DISPUTED), window_end_s=end_s)
        case Withdraw():
            return _withdraw(life, change)
        case RecordTransaction(tx_hash=tx_hash):
            return replace(life, tx_hash=tx_hash)
        case Settle(tx_hash=tx_hash, settlement=settlement):
            life = replace(life, pending=None, send_unix_s=None, window_end_s=None)
            life = replace(life, tx_hash=tx_hash, settlement=settlement)
            return _in_phase(life, Phase.SETTLED)
        case _ as unreachable:
            assert_never(unreachable)


def _in_phase(life: Lifecycle, phase: Phase) -> Lifecycle:
    order = tuple(Phase)
    return replace(life, phase=max(life.phase, phase, key=order.index))


def _with_pending(life: Lifecycle, pending: Pending) -> Lifecycle:
    life = replace(life, pending=pending)
    if isinstance(pending, SignedFinal):
        return _in_phase(life, Phase.CLOSING)
    return _deducted(life, pending.withdrawal) if pending.payee_signature else life


def _withdraw(life: Lifecycle, change: Withdraw) -> Lifecycle:
    pending = life.pending
    if change.withdrawal is not None:
        life = _deducted(life, change.withdrawal)
    if isinstance(pending, SignedWithdrawal) and (
        change.nonce >= pending.withdrawal.nonce
    ):
        return replace(life, pending=None, send_unix_s=None)
    return life


def _deducted(life: Lifecycle, withdrawal: Withdrawal) -> Lifecycle:
    """Apply `withdrawal` to `life`, unless it is stale."""
    if withdrawal.nonce <= life.base_nonce:
        return life
    return replace(
        life,
        base_nonce=withdrawal.nonce,
        withdrawn_payer=withdrawal.total_payer,
        withdrawn_payee=withdrawal.total_payee,
    )


def final_message(signed: SignedFinal) -> pb.FinalState:
    return pb.FinalState(
        nonce=signed.final.nonce,
        net=signed.final.net,
        payer_signature=signed.payer_signature,
        payee_signature=signed.payee_signature,
    )


def final_of(message: pb.FinalState) -> SignedFinal:
    """Convert a protobuf final state, without verifying it."""
    return SignedFinal(
        FinalState(message.nonce, Minor(message.net)),
        message.payer_signature,
        message.payee_signature,
    )


def withdrawal_message(signed: SignedWithdrawal) -> pb.PartialWithdrawal:
    withdrawal = signed.withdrawal
    return pb.PartialWithdrawal(
        nonce=withdrawal.nonce,
        net=withdrawal.net,
        total_payer=withdrawal.total_payer,
        total_payee=withdrawal.total_payee,
        payer_signature=signed.payer_signature,
        payee_signature=signed.payee_signature,
    )


def withdrawal_of(message: pb.PartialWithdrawal) -> SignedWithdrawal:
    """Convert a protobuf withdrawal, without verifying it."""
    return SignedWithdrawal(
        Withdrawal(
            message.nonce,
            Minor(message.net),
            Minor(message.total_payer),
            Minor(message.total_payee),
        ),
        message.payer_signature,
        message.payee_signature,
    )


def encode_pending(pending: Pending | None) -> bytes | None:
    match pending:
        case SignedFinal():
            return pb.Pending(final=final_message(pending)).SerializeToString()
        case SignedWithdrawal():
            withdrawal = withdrawal_message(pending)
            return pb.Pending(withdrawal=withdrawal).SerializeToString()
    return None


def decode_pending(data: bytes | None) -> Pending | None:
    """Decode the output of `encode_pending`, or raise `StoreCorruptError`."""
    if data is None:
        return None
    try:
        message = pb.Pending.FromString(data)
    except DecodeError as exc:
        raise StoreCorruptError("cannot decode the stored pending proposal") from exc
    if message.WhichOneof("kind") == "final":
        return final_of(message.final)
    return withdrawal_of(message.withdrawal)
