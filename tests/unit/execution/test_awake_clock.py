"""Tests of the clock that leaves out suspensions."""

import pytest

from zerostate.execution.awake_clock import MIN_CPU_RATIO, TICK_S, AwakeClock


@pytest.mark.parametrize(("gap_s", "counted_s"), [(0.9, 0.9), (60, TICK_S)])
def test_busy_process_counts_its_delay_and_a_suspended_one_a_tick(gap_s, counted_s):
    clock = AwakeClock(iter((0, gap_s)).__next__)

    assert clock.now_s() == counted_s


@pytest.mark.parametrize(
    ("cpu_s", "counted_s"), [(0.2, 0.2), (0, 0.8 * MIN_CPU_RATIO), (3, 0.8)]
)
def test_clock_that_follows_cpu_time_omits_waits_for_a_core(cpu_s, counted_s):
    clock = AwakeClock(iter((0, 0.5, 1.3)).__next__)
    clock.follow_cpu(iter((7, 7 + cpu_s)).__next__)

    assert clock.now_s() == pytest.approx(0.5 + counted_s)
