"""The boundaries and the error states of the channel's state machine."""

from dataclasses import replace

import pytest

from kit.payment.signed_states import (
    IN_FLIGHT,
    PAID,
    RECEIPT_SHA256,
    TERMS,
    UNBOUND,
    cosigned,
    proposed,
    task,
    update,
)
from zerostate.errors import (
    ChannelFrozenError,
    ChannelNotFundedError,
    InsufficientBalanceError,
    PaymentError,
    PriceError,
    SignatureError,
    StaleStateError,
)
from zerostate.evidence.channel_update import OPENING, ChannelUpdate, TaskPayment
from zerostate.payment.contract import Withdrawal
from zerostate.payment.lifecycle import (
    Fund,
    Lifecycle,
    Phase,
    Settle,
    SignedWithdrawal,
    Withdraw,
)
from zerostate.payment.state import (
    BindPayee,
    ChannelState,
    Compare,
    CounterSign,
    Propose,
    Supersede,
    apply,
    check_next,
    new_channel,
    payment_update,
    restore,
)

LIFE = Lifecycle(Phase.OPEN, window_s=60, expires_unix_s=2 * 10**9)
NEXT = cosigned(update(2, 20))


def figures(state):
    return state.nonce, state.balance_payer, state.balance_payee, state.exposure


def test_balances_follow_payments_and_withdrawals():
    life = replace(LIFE, base_nonce=2, withdrawn_payer=5, withdrawn_payee=4)

    assert new_channel(TERMS, LIFE) == ChannelState(TERMS, None, None, LIFE, False)
    assert figures(new_channel(TERMS)) == (-1, 100, 0, 0)
    assert figures(ChannelState(TERMS, cosigned(OPENING))) == (0, 100, 0, 0)
    assert figures(PAID) == (1, 90, 10, 10)
    assert figures(replace(PAID, life=life)) == (2, 85, 10, 6)
    assert replace(PAID, life=replace(LIFE, withdrawn_payee=11)).exposure == 0


def test_payment_adds_only_what_is_unpaid_to_the_net_amount():
    others = (TaskPayment(task(3), RECEIPT_SHA256, 5),)

    built = payment_update(
        PAID, 30, task_id=task(2), receipt_sha256=RECEIPT_SHA256, paid=10, others=others
    )

    assert built == replace(update(2, 35, 30), others=others)


@pytest.mark.parametrize(
    ("payment", "paid"),
    [(update(2, 11, 1), 0), (update(2, 100, 90), 0), (update(2, 100, 95), 5), (update(2, 10), 10)],
    ids=["smallest", "entire balance", "partly paid", "fully paid"],
)  # fmt: skip
def test_payment_at_a_limit_is_accepted(payment, paid):
    signed = proposed(payment)

    state = apply(PAID, Propose(payment, signed.payer, paid))

    assert state == replace(PAID, proposed=signed)


@pytest.mark.parametrize(
    ("state", "payment", "paid", "error"),
    [
        (IN_FLIGHT, update(2, 20), 0, StaleStateError),
        (PAID, update(1, 20), 0, StaleStateError),
        (PAID, update(3, 20), 0, StaleStateError),
        (new_channel(TERMS), update(0, 10), 0, PaymentError),
        (PAID, ChannelUpdate(2, 10), 0, PaymentError),
        (PAID, replace(update(2, 20), receipt_sha256=""), 0, PaymentError),
        (PAID, update(2, 10, 0), 0, PriceError),
        (PAID, update(2, 9), 11, PriceError),
        (PAID, update(2, 101, 91), 0, InsufficientBalanceError),
        (PAID, update(2, 21), 0, PaymentError),
        (replace(PAID, unsynced=True), update(2, 20), 0, ChannelFrozenError),
    ],
)
def test_invalid_successor_is_rejected(state, payment, paid, error):
    with pytest.raises(error) as raised:
        check_next(state, payment, paid=paid)

    assert raised.type is error


@pytest.mark.parametrize(
    ("fields", "error", "reason"),
    [
        ({"phase": Phase.OPENING}, ChannelNotFundedError, "not confirmed"),
        ({"phase": Phase.CLOSING}, ChannelFrozenError, ": closing"),
        ({"pending": SignedWithdrawal(Withdrawal(2, 10, 5, 0), b"s")}, ChannelFrozenError, "withdrawal"),
    ],
)  # fmt: skip
def test_only_an_open_channel_accepts_payments(fields, error, reason):
    check_next(replace(PAID, life=LIFE), NEXT.update)

    with pytest.raises(error, match=reason):
        check_next(replace(PAID, life=replace(LIFE, **fields)), NEXT.update)


def test_proposal_and_counter_signature_are_idempotent():
    state = PAID
    for change in (Propose(NEXT.update, NEXT.payer), CounterSign(NEXT.payee)):
        state = apply(state, change)
        assert apply(state, change) is state

    assert state == ChannelState(TERMS, NEXT)


@pytest.mark.parametrize(
    ("state", "change", "error", "reason"),
    [
        (PAID, Propose(NEXT.update, NEXT.payee), SignatureError, "the payer is"),
        (PAID, Propose(NEXT.update, PAID.agreed.payer), SignatureError, "the payer's signature"),
        (IN_FLIGHT, Propose(update(2, 21, 11), NEXT.payer), StaleStateError, "in flight"),
        (IN_FLIGHT, CounterSign(NEXT.payer), SignatureError, "the payee is"),
        (PAID, CounterSign(NEXT.payee), StaleStateError, "no update"),
        (new_channel(TERMS), CounterSign(NEXT.payee), StaleStateError, "no update"),
        (replace(IN_FLIGHT, terms=UNBOUND), CounterSign(NEXT.payee), PaymentError, "not known"),
        (PAID, BindPayee(UNBOUND), PaymentError, "cannot be changed"),
        (new_channel(UNBOUND), BindPayee(replace(TERMS, deposit=1)), PaymentError, "do not match"),
        (PAID, Fund(), PaymentError, "unfunded"),
    ],
)  # fmt: skip
def test_invalid_change_is_rejected(state, change, error, reason):
    with pytest.raises(error, match=reason):
        apply(state, change)


def test_binding_the_payee_is_idempotent():
    bound = apply(new_channel(UNBOUND), BindPayee(TERMS))

    assert apply(bound, BindPayee(TERMS)) == bound == new_channel(TERMS)


@pytest.mark.parametrize(
    ("change", "stays_in_flight"),
    [
        (Supersede(1), True),
        (Supersede(2), False),
        (Withdraw(1, None), True),
        (Withdraw(2, None), False),
        (Settle(1, "0xaa", "{}"), False),
        (Settle(2, "0xaa", "{}"), True),
        (Fund(), True),
    ],
)
def test_chain_voids_the_update_in_flight_by_its_nonce(change, stays_in_flight):
    state = apply(replace(IN_FLIGHT, life=LIFE), change)

    assert state.agreed == PAID.agreed
    assert state.proposed == (IN_FLIGHT.proposed if stays_in_flight else None)
    assert apply(replace(PAID, life=LIFE), change) == replace(state, proposed=None)


def test_sync_unfreezes_a_channel_and_adopts_a_newer_state():
    restored = replace(IN_FLIGHT, unsynced=True)

    assert apply(restored, Compare()) == IN_FLIGHT
    assert apply(restored, Compare(NEXT)) == ChannelState(TERMS, NEXT)


@pytest.mark.parametrize(
    "state", [PAID, IN_FLIGHT, ChannelState(UNBOUND, None, proposed(OPENING))]
)
def test_restore_rebuilds_the_state(state):
    fields = state.terms, state.agreed, state.proposed

    assert restore(*fields) == state
    assert restore(*fields, LIFE, unsynced=True) == replace(
        state, life=LIFE, unsynced=True
    )


@pytest.mark.parametrize(
    ("terms", "agreed", "in_flight", "error", "reason"),
    [
        (UNBOUND, NEXT, None, SignatureError, "missing"),
        (TERMS, replace(NEXT, payer=NEXT.payee), None, SignatureError, "the payer is"),
        (TERMS, replace(NEXT, payee=NEXT.payer), None, SignatureError, "the payee is"),
        (TERMS, NEXT, IN_FLIGHT.proposed, StaleStateError, "does not follow"),
        (TERMS, None, replace(IN_FLIGHT.proposed, payer=NEXT.payee), SignatureError, "the payer is"),
    ],
)  # fmt: skip
def test_restore_rejects_inconsistent_fields(terms, agreed, in_flight, error, reason):
    with pytest.raises(error, match=reason):
        restore(terms, agreed, in_flight)
