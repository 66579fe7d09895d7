"""Regression scenarios that used to lose funds; see `two_party_machine`."""

from collections.abc import Iterator

import pytest

from kit.payment.two_party_machine import TwoParties


@pytest.fixture
def parties() -> Iterator[TwoParties]:
    """Two parties with one channel; teardown settles it and checks the balances."""
    parties = TwoParties()
    parties.begin(confirmations=1, channels=0, ends_alone=None)
    parties.open(deposit=100, own=0, faults=[])
    yield parties
    parties.teardown()


def test_payment_with_lost_response_counts_when_payee_closes_with_stale_state(
    parties: TwoParties,
) -> None:
    parties.pay_together(
        payments=[(0, 1), (0, 1)],
        again=None,
        forgotten=1,
        impatient=None,
        points=1,
        dies=None,
        faults=[],
    )
    parties.remember()
    parties.crash_soon(is_payer=True, points=4)
    parties.withdraw_half(pick=0)
    parties.cheat(pick=0, is_payer=False, old=0, is_patient=False)
    parties.expire_channels()


def test_stream_with_lost_first_payment_is_paid_on_another_channel(
    parties: TwoParties,
) -> None:
    parties.crash_soon(is_payer=False, points=1)
    parties.stream(pick=0, steps=[1], is_finished=True, faults=[])
