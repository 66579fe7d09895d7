"""The channel protocol as a pure state machine: ``(state, change) → state``.

It has no I/O, clock or keys. Signatures are `RecoveredSignature` objects, which only
`zerostate.evidence.ethereum.recover` or a signer makes. The machine checks that the
right party signed exactly this update. Both parties run the same machine.

A channel has one update in flight at a time. The payer signs it first, then the payee.
State 0 opens the channel in the same way.

A running task may be paid by several states, each containing its cumulative total. One
state may also pay for a batch of tasks, provided that each is paid only once.
"""

from dataclasses import dataclass, replace
from functools import partial

from zerostate.errors import (
    ChannelFrozenError,
    ChannelNotFundedError,
    InsufficientBalanceError,
    PaymentError,
    PriceError,
    SignatureError,
    StaleStateError,
)
from zerostate.evidence.channel import ChannelTerms, state_digest
from zerostate.evidence.channel_update import OPENING, ChannelUpdate, TaskPayment
from zerostate.evidence.ethereum import EthAddress, RecoveredSignature
from zerostate.ids import ChannelId, TaskId
from zerostate.payment.lifecycle import (
    Lifecycle,
    LifecycleChange,
    Phase,
    Settle,
    Withdraw,
    advance,
)
from zerostate.units import Minor

_NOTHING = Minor(0)


@dataclass(frozen=True, slots=True)
class ProposedUpdate:
    """An in-flight update, signed only by the payer."""

    update: ChannelUpdate
    payer: RecoveredSignature


@dataclass(frozen=True, slots=True)
class CosignedUpdate:
    """An update that both parties have signed."""

    update: ChannelUpdate
    payer: RecoveredSignature
    payee: RecoveredSignature


@dataclass(frozen=True, slots=True)
class ChannelState:
    """One party's view of a channel. Create it with `new_channel`."""

    terms: ChannelTerms
    agreed: CosignedUpdate | None = None
    """The latest co-signed update; None until the channel is open."""

    proposed: ProposedUpdate | None = None
    """The update in flight, if any."""

    life: Lifecycle | None = None
    """The on-chain lifecycle; None for an unfunded channel."""

    unsynced: bool = False
    """Whether the channel was restored from a backup and has not been synced since."""

    @property
    def channel_id(self) -> ChannelId:
        return self.terms.channel_id

    @property
    def is_open(self) -> bool:
        """Whether both parties have signed state 0."""
        return self.agreed is not None

    @property
    def nonce(self) -> int:
        """The latest agreed nonce, including withdrawals; -1 until the channel is open."""
        if self.agreed is None:
            return -1
        return max(self.agreed.update.nonce, self.life.base_nonce if self.life else 0)

    @property
    def balance_payer(self) -> Minor:
        """The payer's spendable balance after the latest agreed update."""
        withdrawn = self.life.withdrawn_payer if self.life else 0
        return Minor(self.terms.deposit - withdrawn - self.balance_payee)

    @property
    def balance_payee(self) -> Minor:
        """The payee's total earnings after the latest agreed update."""
        return self.agreed.update.net if self.agreed else Minor(0)

    @property
    def exposure(self) -> Minor:
        """Earnings that the payee has not withdrawn yet."""
        withdrawn = self.life.withdrawn_payee if self.life else 0
        return Minor(max(0, self.balance_payee - withdrawn))


@dataclass(frozen=True, slots=True)
class Propose:
    """The payer signed an update."""

    update: ChannelUpdate
    signature: RecoveredSignature
    paid: Minor = _NOTHING
    """Amount that earlier updates paid for the same task."""


@dataclass(frozen=True, slots=True)
class BindPayee:
    """The payee's address was obtained from a verified binding."""

    terms: ChannelTerms
    """The channel's terms with the payee's address (`with_payee`)."""


@dataclass(frozen=True, slots=True)
class CounterSign:
    """The payee signed the update in flight."""

    signature: RecoveredSignature


@dataclass(frozen=True, slots=True)
class Supersede:
    """A state with `nonce` was confirmed on chain."""

    nonce: int


@dataclass(frozen=True, slots=True)
class Compare:
    """The parties have synced their states."""

    newer: CosignedUpdate | None = None
    """The counterparty's state if it is newer; it equals or supersedes our in-flight update."""


Change = Propose | BindPayee | CounterSign | Supersede | Compare | LifecycleChange


def new_channel(terms: ChannelTerms, life: Lifecycle | None = None) -> ChannelState:
    return ChannelState(terms, life=life)


def payment_update(
    state: ChannelState,
    amount: Minor,
    *,
    task_id: TaskId,
    receipt_sha256: str,
    paid: Minor = _NOTHING,
    others: tuple[TaskPayment, ...] = (),
) -> ChannelUpdate:
    """Build the next payment update; `apply` validates it.

    Args:
        amount: The task's cumulative total, including this payment.
        receipt_sha256: Hash of the task's receipt, or of its manifest.
        paid: Amount that earlier updates paid for the task.
        others: Other payments in the same batch.
    """
    update = ChannelUpdate(
        state.nonce + 1, _NOTHING, task_id, receipt_sha256, amount, others
    )
    return replace(update, net=Minor(state.balance_payee + update.total - paid))


def check_next(
    state: ChannelState, update: ChannelUpdate, *, paid: Minor = _NOTHING
) -> None:
    """Check that `update` is a valid successor of `state`, ignoring signatures.

    `paid` is the amount that earlier updates paid for the same task.

    Raises:
        ChannelFrozenError: The channel is not open.
        StaleStateError: The nonce is out of sequence, or another update is in flight.
        InsufficientBalanceError: The update exceeds the payer's balance.
        PriceError: The amount is not positive.
        PaymentError: The amounts are inconsistent.
    """
    if state.proposed is not None:
        raise StaleStateError(
            f"nonce {state.proposed.update.nonce} is in flight on {state.channel_id}"
        )
    if update.nonce != state.nonce + 1:
        raise StaleStateError(
            f"unexpected nonce {update.nonce} on {state.channel_id}, expected {state.nonce + 1}"
        )
    if not state.is_open:
        if update != OPENING:
            raise PaymentError("state 0 opens a channel and cannot pay")
        return
    _check_accepts_payments(state)
    _check_payments(update)
    if update.amount < paid:
        raise PriceError(
            f"task total of {update.amount} is less than the {paid} already paid"
        )
    increment = update.total - paid
    if increment > state.balance_payer:
        raise InsufficientBalanceError(
            f"payment of {increment} exceeds the {state.balance_payer} left on "
            f"{state.channel_id}; open a channel with a larger deposit"
        )
    if update.net != state.balance_payee + increment:
        raise PaymentError(
            f"invalid payee balance {update.net}: expected {state.balance_payee} "
            f"plus the payment of {increment}"
        )


def restore(
    terms: ChannelTerms,
    agreed: CosignedUpdate | None,
    proposed: ProposedUpdate | None,
    life: Lifecycle | None = None,
    *,
    unsynced: bool = False,
) -> ChannelState:
    """Rebuild and verify a channel from its stored fields.

    Raises:
        SignatureError: A stored signature has the wrong signer.
        StaleStateError: The stored proposal does not follow the agreed state.
    """
    state = ChannelState(terms, life=life, unsynced=unsynced)
    if agreed is not None:
        if terms.payee_address is None:
            raise SignatureError(
                f"the payee's address on {terms.channel_id} is missing"
            )
        check = partial(_check_signature, state=state, update=agreed.update)
        check("payer", signature=agreed.payer, address=terms.payer_address)
        check("payee", signature=agreed.payee, address=terms.payee_address)
        state = replace(state, agreed=agreed)
    if proposed is None:
        return state
    agreed_nonce = -1 if agreed is None else agreed.update.nonce
    if proposed.update.nonce <= agreed_nonce:
        raise StaleStateError(
            f"proposed nonce {proposed.update.nonce} does not follow agreed nonce {agreed_nonce}"
        )
    _check_signature(
        "payer", state, proposed.update, proposed.payer, terms.payer_address
    )
    return replace(state, proposed=proposed)


def apply(state: ChannelState, change: Change) -> ChannelState:  # noqa: PLR0911  # one case per change
    """Apply `change` to `state`. Idempotent.

    Raises:
        ChannelFrozenError: The channel is not open.
        StaleStateError: The nonce is out of sequence, or another update is in flight.
        InsufficientBalanceError: The update exceeds the payer's balance.
        PriceError: The amount is not positive.
        SignatureError: A signature has the wrong signer or digest.
        PaymentError: The amounts are inconsistent, or the change is premature.
    """
    match change:
        case Propose():
            return _propose(state, change)
        case BindPayee():
            return _bind_payee(state, change)
        case CounterSign():
            return _counter_sign(state, change)
        case Supersede(nonce=nonce):
            return _superseded(state, nonce)
        case Compare(newer=None):
            return replace(state, unsynced=False)
        case Compare(newer=newer):
            return replace(state, agreed=newer, proposed=None, unsynced=False)
        case _:
            return _advance(state, change)


def _check_accepts_payments(state: ChannelState) -> None:
    if state.unsynced:
        raise ChannelFrozenError(
            f"{state.channel_id} was restored from a backup and is frozen until the "
            "counterparty has reported its latest state"
        )
    life = state.life
    if life is None or life.accepts_payments:
        return
    if life.phase is Phase.OPENING:
        raise ChannelNotFundedError(
            f"the deposit of {state.channel_id} is not confirmed on the chain yet; retry later"
        )
    reason = "a withdrawal is in progress" if life.phase is Phase.OPEN else life.phase
    raise ChannelFrozenError(f"{state.channel_id} is not accepting payments: {reason}")


def _check_payments(update: ChannelUpdate) -> None:
    if not update.payments:
        raise PaymentError("a payment must reference a task and its receipt")
    for payment in update.payments:
        if payment.amount <= 0:
            raise PriceError(f"payment amount must be positive, got {payment.amount}")
        if not payment.receipt_sha256:
            raise PaymentError("a payment must reference a task and its receipt")


def _propose(state: ChannelState, change: Propose) -> ChannelState:
    if state.proposed is not None and state.proposed.update == change.update:
        return state
    check_next(state, change.update, paid=change.paid)
    _check_signature(
        "payer", state, change.update, change.signature, state.terms.payer_address
    )
    proposed = ProposedUpdate(change.update, change.signature)
    return replace(state, proposed=proposed)


def _bind_payee(state: ChannelState, change: BindPayee) -> ChannelState:
    if state.terms == change.terms:
        return state
    if state.terms.payee_address is not None:
        raise PaymentError(
            f"the payee's address on {state.channel_id} cannot be changed"
        )
    if change.terms.channel_id != state.channel_id:
        raise PaymentError(f"the terms do not match {state.channel_id}")
    return replace(state, terms=change.terms)


def _counter_sign(state: ChannelState, change: CounterSign) -> ChannelState:
    if state.proposed is None:
        if state.agreed is not None and state.agreed.payee == change.signature:
            return state
        raise StaleStateError(f"no update is in flight on {state.channel_id}")
    if state.terms.payee_address is None:
        raise PaymentError(f"the payee's address on {state.channel_id} is not known")
    update = state.proposed.update
    _check_signature(
        "payee", state, update, change.signature, state.terms.payee_address
    )
    agreed = CosignedUpdate(update, state.proposed.payer, change.signature)
    return replace(state, agreed=agreed, proposed=None)


def _advance(state: ChannelState, change: LifecycleChange) -> ChannelState:
    if state.life is None:
        raise PaymentError(
            f"{state.channel_id} is unfunded and has no on-chain lifecycle"
        )
    state = replace(state, life=advance(state.life, change))
    if isinstance(change, Withdraw):
        return _superseded(state, change.nonce)
    proposed = state.proposed
    if isinstance(change, Settle) and proposed and proposed.update.nonce > change.nonce:
        return replace(state, proposed=None)
    return state


def _superseded(state: ChannelState, nonce: int) -> ChannelState:
    if state.proposed is None or state.proposed.update.nonce > nonce:
        return state
    return replace(state, proposed=None)


def _check_signature(
    role: str,
    state: ChannelState,
    update: ChannelUpdate,
    signature: RecoveredSignature,
    address: EthAddress,
) -> None:
    if signature.digest != state_digest(state.terms, update):
        raise SignatureError(f"the {role}'s signature does not cover this update")
    if signature.signer != address:
        raise SignatureError(f"signed by {signature.signer}; the {role} is {address}")
