"""Channel lifecycle transitions."""

from hypothesis import given
from hypothesis import strategies as st

from zerostate.payment.contract import FinalState, Withdrawal
from zerostate.payment.lifecycle import (
    Abandon,
    CounterSignPending,
    Dispute,
    DropPending,
    Fund,
    Lifecycle,
    Phase,
    RecordTransaction,
    Settle,
    SignedFinal,
    SignedWithdrawal,
    SignPending,
    StopSigning,
    Withdraw,
    advance,
)

ORDER = list(Phase)
small = st.integers(0, 5)
withdrawals = st.builds(Withdrawal, small, small, small, small)
pending = st.builds(
    SignedWithdrawal, withdrawals, st.just(b"a"), st.sampled_from([b"", b"b"])
)
finals = st.builds(SignedFinal, st.builds(FinalState, small, small), st.just(b"a"))
changes = st.one_of(
    st.sampled_from([Fund(), Abandon(), DropPending(), StopSigning(), Dispute()]),
    st.builds(SignPending, pending | finals, st.none() | small),
    st.builds(CounterSignPending, pending | finals),
    st.builds(Dispute, small),
    st.builds(Withdraw, small, st.none() | withdrawals),
    st.builds(RecordTransaction, st.sampled_from(["0x1", "0x2"])),
    st.builds(Settle, small, st.just("0x3"), st.just("{}")),
)


@given(st.lists(changes, max_size=12))
def test_advance_is_monotonic_and_idempotent(history):
    life = Lifecycle(Phase.OPENING, window_s=60, expires_unix_s=100)
    for change in history:
        after = advance(life, change)
        assert ORDER.index(after.phase) >= ORDER.index(life.phase)
        assert after.base_nonce >= life.base_nonce
        assert advance(after, change) == after
        if isinstance(after.pending, SignedFinal):
            assert not after.accepts_payments
        life = after


def test_withdrawal_is_deducted_once_cosigned():
    withdrawal = Withdrawal(nonce=3, net=10, total_payer=4, total_payee=5)
    life = Lifecycle(Phase.OPEN, window_s=60, expires_unix_s=100)

    proposed = advance(life, SignPending(SignedWithdrawal(withdrawal, b"a")))
    assert (proposed.withdrawn_payer, proposed.accepts_payments) == (0, False)
    signed = advance(
        proposed, CounterSignPending(SignedWithdrawal(withdrawal, b"a", b"b"))
    )
    assert (signed.withdrawn_payer, signed.withdrawn_payee) == (4, 5)
    assert signed.accepts_payments
    assert advance(signed, Withdraw(3, withdrawal)).pending is None


def test_window_end_is_independent_of_send_time():
    life = Lifecycle(Phase.OPEN, window_s=60, expires_unix_s=100)
    final = SignedFinal(FinalState(2, 10), b"a", b"b")

    life = advance(advance(life, SignPending(final, 70)), Dispute(90))
    assert (life.send_unix_s, life.window_end_s) == (70, 90)
    assert advance(life, Dispute()).window_end_s == 90
