"""Tests of the clock that leaves out suspensions."""

import pytest

from zerostate.execution.awake_clock import TICK_S, AwakeClock


@pytest.mark.parametrize(("gap_s", "counted_s"), [(0.9, 0.9), (60, TICK_S)])
def test_busy_process_counts_its_delay_and_a_suspended_one_a_tick(gap_s, counted_s):
    clock = AwakeClock(iter((0, gap_s)).__next__)

    assert clock.now_s() == counted_s
