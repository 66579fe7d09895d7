import pytest

from zerostate._base.backoff import Backoff


@pytest.mark.parametrize(
    ("settings", "expected_s"),
    [
        ((1, 5), [1, 2, 4, 5, 5]),
        ((1, 100, 4), [1, 4, 16, 64, 100]),
        ((0.5,), [0.5, 1, 2, 4, 8]),
        ((9, 5), [9, 5, 5, 5, 5]),
    ],
)
def test_delays_grow_to_the_cap_and_restart_after_reset(settings, expected_s):
    backoff = Backoff(*settings)
    assert [backoff.next_s() for _ in expected_s] == expected_s
    backoff.reset()
    assert [backoff.next_s() for _ in expected_s] == expected_s


def test_delay_does_not_overflow_after_a_long_outage():
    assert Backoff(1, 30).delay_s(10**6) == 30


def test_jitter_is_applied_after_the_cap():
    backoff = Backoff(8, 8, jitter=(0.5, 1.5))
    delays_s = [backoff.next_s() for _ in range(200)]
    assert 4 <= min(delays_s) < 8 < max(delays_s) <= 12
