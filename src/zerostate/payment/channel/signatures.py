"""Signing and verification of payments, final states, withdrawals and receipts."""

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
from zerostate.payment.channel.context import FundedChannel, Party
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
    """Sign `update` as the payer, and return `state` with it in flight.

    Signs nothing if an update is already in flight. `paid` is the amount that earlier
    updates paid for the same task.

    Raises:
        PaymentError: The update is not a valid successor; nothing was signed.
    """
    if state.proposed is not None:
        return state
    check_next(state, update, paid=paid)
    signature = party.sign(state.terms, update)
    return apply(state, Propose(update, signature, paid))


def counter_signed(state: ChannelState, response: SignedState) -> ChannelState:
    """Apply the payee's signature from `response` to `state`, without persisting it.

    Raises:
        SignatureError: The response contains a different state or an invalid signature.
    """
    if state.proposed is None or response.update != state.proposed.update:
        raise SignatureError("payee responded with a different state")
    digest = state_digest(state.terms, response.update)
    return apply(state, CounterSign(recover(digest, response.payee_signature)))


def digest_of(channel: FundedChannel, pending: Pending) -> bytes:
    """Return the 32-byte digest of a final state or withdrawal."""
    terms = channel.state.terms
    match pending:
        case SignedFinal(final=final):
            return close_digest(terms.chain_id, terms.contract, terms.channel_id, final)
        case SignedWithdrawal(withdrawal=withdrawal):
            return withdrawal_digest(
                terms.chain_id, terms.contract, terms.channel_id, withdrawal
            )


def sign(channel: FundedChannel, pending: Pending) -> bytes:
    """Sign a final state or withdrawal in a dedicated span."""
    party = channel.ctx.party
    with party.tracer.trace_signature(channel.channel_id):
        return party.key.sign(digest_of(channel, pending)).signature


def check_payer(channel: FundedChannel, pending: Pending) -> None:
    """Verify the payer's signature on `pending`, or raise `SignatureError`."""
    _check(channel, pending, pending.payer_signature, channel.state.terms.payer_address)


def with_payee(channel: FundedChannel, proposal: S, response: S) -> S:
    """Add the payee's signature from `response` to our proposal.

    Raises:
        SignatureError: The signature is invalid.
    """
    address = channel.state.terms.payee_address
    if address is None:
        raise PaymentError(
            f"{channel.channel_id} has not been accepted by the payee yet"
        )
    _check(channel, proposal, response.payee_signature, address)
    return replace(proposal, payee_signature=response.payee_signature)


def next_nonce(channel: FundedChannel) -> int:
    """Return a nonce higher than any signed on the channel so far."""
    state, pending = channel.state, channel.life.pending
    used = [state.nonce]
    if state.proposed is not None:
        used.append(state.proposed.update.nonce)
    if isinstance(pending, SignedWithdrawal):
        used.append(pending.withdrawal.nonce)
    return max(used) + 1


def check_shares(
    channel: FundedChannel, total_payer: Minor, total_payee: Minor
) -> None:
    """Validate the cumulative totals of a withdrawal.

    Raises:
        StaleStateError: A total is less than the amount already withdrawn.
        InsufficientBalanceError: A total exceeds that party's share.
    """
    state, life = channel.state, channel.life
    net = state.balance_payee
    if total_payer < life.withdrawn_payer or total_payee < life.withdrawn_payee:
        raise StaleStateError(
            "withdrawal total is less than the amount already withdrawn"
        )
    # The payee may not have made its deposit yet, so it does not count.
    left_payer = state.terms.deposit - net - total_payer
    if left_payer < 0 or total_payee > net:
        raise InsufficientBalanceError(
            f"withdrawal totals ({total_payer} to the payer, {total_payee} to the payee) "
            f"exceed their shares ({state.terms.deposit - net} and {net})"
        )


def _check(
    channel: FundedChannel, pending: Pending, signature: bytes, address: EthAddress
) -> None:
    with channel.ctx.party.tracer.trace_signature_verification(channel.channel_id):
        signer = recover(digest_of(channel, pending), signature).signer
        if signer != address:
            raise SignatureError(f"signed by {signer}, not by {address}")


def open_evidence(
    payment: Payment, receipt: bytes, verified: Receipt | None = None
) -> tuple[Receipt | None, ChannelStateEvidence | None, tuple[str, ...]]:
    """Verify all signatures and the state's address bindings.

    `verified` is the decoded `receipt`, if its signature has already been verified.

    Returns:
        The verified receipt and state (None if invalid), and any problems.
    """
    problems = []
    opened = verified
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


def build_verdict(
    payment: Payment,
    receipt_bytes: bytes,
    opened: tuple[Receipt | None, ChannelStateEvidence | None, tuple[str, ...]],
    *,
    payer: PeerId,
    max_total: Minor,
    price: Minor | None = None,
) -> PaymentVerdict:
    """Check that the receipt and the payment match the task that `payer` ordered.

    `opened` is the result of `open_evidence`. A `price` of None skips the price check.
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
        problems += (
            f"receipt.price: {receipt.price} exceeds the agreed maximum of {max_total}",
        )
    if price is not None and receipt.price != price:
        problems += (f"receipt.price: {receipt.price}; expected {price}",)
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
        f"{name}: {actual}; expected {expected}"
        for name, actual, expected in checks
        if actual != expected
    )
