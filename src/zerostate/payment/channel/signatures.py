"""Signs payments, final states and withdrawals; checks the other signature, and receipts."""

from collections.abc import Iterable
from dataclasses import replace
from typing import TypeVar

from zerostate.errors import (
    EnvelopeError,
    EvidenceError,
    InsufficientBalanceError,
    PaymentError,
    SignatureError,
    StaleStateError,
)
from zerostate.evidence.channel import (
    ChannelStateEvidence,
    SignedState,
    state_digest,
    verify_cosigned,
)
from zerostate.evidence.channel_update import ChannelUpdate
from zerostate.evidence.ethereum import EthAddress, recover
from zerostate.evidence.receipt import Receipt, open_receipt, receipt_sha256
from zerostate.ids import PeerId
from zerostate.payment.channel.context import Held, Party
from zerostate.payment.contract import close_digest, withdrawal_digest
from zerostate.payment.lifecycle import Pending, SignedFinal, SignedWithdrawal
from zerostate.payment.model import Payment, PaymentVerdict
from zerostate.payment.state import (
    ChannelState,
    CounterSign,
    Propose,
    apply,
    check_next,
)
from zerostate.units import Minor

S = TypeVar("S", SignedFinal, SignedWithdrawal)


def proposed(
    party: Party, state: ChannelState, update: ChannelUpdate, *, paid: Minor
) -> ChannelState:
    """Return `state` with `update` in flight, signed by us as the payer.

    If an update is in flight already, nothing is signed. `paid` is what earlier updates
    have paid for the same task.

    Raises:
        PaymentError: The update is not a valid next one; nothing was signed.
    """
    if state.proposed is not None:
        return state
    check_next(state, update, paid=paid)
    signature = party.sign(state.terms, update)
    return apply(state, Propose(update, signature, paid))


def counter_signed(state: ChannelState, answer: SignedState) -> ChannelState:
    """Return `state` with the payee's signature from its `answer`; not saved yet.

    Raises:
        SignatureError: It answers with another state, or the payee did not sign it.
    """
    if state.proposed is None or answer.update != state.proposed.update:
        raise SignatureError("the payee answered with another state")
    digest = state_digest(state.terms, answer.update)
    return apply(state, CounterSign(recover(digest, answer.payee_signature)))


def digest_of(held: Held, pending: Pending) -> bytes:
    """Return the 32-byte digest of a final state or withdrawal."""
    terms = held.state.terms
    match pending:
        case SignedFinal(final=final):
            return close_digest(terms.chain_id, terms.contract, terms.channel_id, final)
        case SignedWithdrawal(withdrawal=part):
            return withdrawal_digest(
                terms.chain_id, terms.contract, terms.channel_id, part
            )


def sign(held: Held, pending: Pending) -> bytes:
    """Return our signature of a final state or withdrawal, made in a span of its own."""
    party = held.parts.party
    with party.tracer.trace_signature(held.channel_id):
        return party.key.sign(digest_of(held, pending)).signature


def check_payer(held: Held, pending: Pending) -> None:
    """Check the payer's signature of a final state or withdrawal.

    Raises:
        SignatureError: It is wrong.
    """
    _check(held, pending, pending.payer_signature, held.state.terms.payer_address)


def with_payee(held: Held, ours: S, answer: S) -> S:
    """Return our proposal with the payee's signature from its `answer`.

    Raises:
        SignatureError: The signature is wrong.
    """
    address = held.state.terms.payee_address
    if address is None:
        raise PaymentError(f"{held.channel_id} is not agreed on yet")
    _check(held, ours, answer.payee_signature, address)
    return replace(ours, payee_signature=answer.payee_signature)


def next_nonce(held: Held) -> int:
    """Return a nonce above all that were ever signed on the channel."""
    state, pending = held.state, held.life.pending
    used = [state.nonce]
    if state.proposed is not None:
        used.append(state.proposed.update.nonce)
    if isinstance(pending, SignedWithdrawal):
        used.append(pending.withdrawal.nonce)
    return max(used) + 1


def check_shares(held: Held, total_payer: Minor, total_payee: Minor) -> None:
    """Check the totals that a withdrawal pays out.

    Raises:
        StaleStateError: They are lower than what was withdrawn already.
        InsufficientBalanceError: They exceed a party's share.
    """
    state, life = held.state, held.life
    net = state.balance_payee
    if total_payer < life.withdrawn_payer or total_payee < life.withdrawn_payee:
        raise StaleStateError("more than that was withdrawn already")
    # The payee may not have made its deposit yet, so it does not count.
    left_payer = state.terms.deposit - net - total_payer
    if left_payer < 0 or total_payee > net:
        raise InsufficientBalanceError(
            f"{total_payer} to the payer and {total_payee} to the payee in all; "
            f"{state.terms.deposit - net} and {net} are theirs"
        )


def _check(held: Held, pending: Pending, signature: bytes, address: EthAddress) -> None:
    with held.parts.party.tracer.trace_signature_verification(held.channel_id):
        signer = recover(digest_of(held, pending), signature).signer
        if signer != address:
            raise SignatureError(f"signed by {signer}, not by {address}")


def open_evidence(
    payment: Payment, receipt: bytes, said: Receipt | None = None
) -> tuple[Receipt | None, ChannelStateEvidence | None, tuple[str, ...]]:
    """Verify all signatures, and the address bindings of the state.

    Args:
        payment: The payment as it is claimed.
        receipt: The sealed receipt.
        said: What the receipt says, if its signature was verified before.

    Returns:
        The verified receipt and state (or None), and the problems.
    """
    problems = []
    opened = said
    evidence = None
    try:
        opened = opened or open_receipt(receipt)
    except (EnvelopeError, EvidenceError) as exc:
        problems.append(f"receipt: {exc}")
    try:
        evidence = verify_cosigned(payment.state)
    except EvidenceError as exc:
        problems.append(f"state: {exc}")
    return opened, evidence, tuple(problems)


def judge(
    payment: Payment,
    receipt_bytes: bytes,
    opened: tuple[Receipt | None, ChannelStateEvidence | None, tuple[str, ...]],
    *,
    payer: PeerId,
    max_total: Minor,
    price: Minor | None = None,
) -> PaymentVerdict:
    """Return whether receipt and payment are what `payer` ordered and owes.

    Args:
        payment: The payment as it is claimed.
        receipt_bytes: The sealed receipt.
        opened: The result of `open_evidence`.
        payer: The peer that ordered the task and pays.
        max_total: The most that the task's terms allow.
        price: The price that the terms give for the receipt; None to skip this check.
    """
    receipt, evidence, unsigned = opened
    receipt_problems = (
        _receipt_problems(receipt, payment, payer, max_total, price) if receipt else ()
    )
    payment_problems = (
        _payment_problems(evidence, payment, receipt_bytes, payer, receipt)
        if evidence
        else ()
    )
    return PaymentVerdict(
        receipt_verified=receipt is not None and not receipt_problems,
        payment_verified=evidence is not None and not payment_problems,
        problems=unsigned + receipt_problems + payment_problems,
    )


def _receipt_problems(
    receipt: Receipt,
    payment: Payment,
    payer: PeerId,
    max_total: Minor,
    price: Minor | None,
) -> tuple[str, ...]:
    checks = (
        ("receipt.task_id", receipt.task_id, payment.task_id),
        ("receipt.requester", receipt.requester, payer),
        ("receipt.price", receipt.price, payment.amount),
    )
    problems = _differences(checks)
    if receipt.price > max_total:
        problems += (f"receipt.price: {receipt.price} is above the agreed {max_total}",)
    if price is not None and receipt.price != price:
        problems += (f"receipt.price: {receipt.price}; the terms make it {price}",)
    return problems


def _payment_problems(
    evidence: ChannelStateEvidence,
    payment: Payment,
    receipt_bytes: bytes,
    payer: PeerId,
    receipt: Receipt | None,
) -> tuple[str, ...]:
    update = evidence.for_task(payment.task_id).update
    checks = [
        ("state.channel_id", evidence.channel_id, payment.channel_id),
        ("state.nonce", update.nonce, payment.nonce),
        ("state.amount", update.amount, payment.amount),
        ("state.task_id", update.task_id, payment.task_id),
        ("state.receipt", update.receipt_sha256, receipt_sha256(receipt_bytes)),
        ("state.payer", evidence.terms.payer, payer),
    ]
    if receipt is not None:
        checks.append(("state.payee", evidence.terms.payee, receipt.executor))
    return _differences(checks)


def _differences(
    checks: Iterable[tuple[str, object, object]],
) -> tuple[str, ...]:
    return tuple(
        f"{name}: {is_value}; expected {should}"
        for name, is_value, should in checks
        if is_value != should
    )
