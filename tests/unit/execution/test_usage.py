"""Detection of usage near a resource limit."""

from zerostate.execution.manifest import Limits
from zerostate.execution.order import LimitWarning, near_limits, seconds_until_warning
from zerostate.units import NS_PER_S

LIMITS = Limits(fuel=1000, memory_bytes=65_536, wall_s=10, output_bytes=100)


def test_low_usage_is_near_no_limit():
    near = near_limits(LIMITS, fuel_used=799, memory_bytes=1, output_bytes=79)

    assert near == ()


def test_limits_at_80_percent_are_reported():
    near = near_limits(
        LIMITS,
        fuel_used=800,
        memory_bytes=65_536,
        output_bytes=0,
    )

    assert near == (
        LimitWarning("fuel", 0.8),
        LimitWarning("memory", 1.0),
    )


def test_zero_limit_is_never_reported():
    limits = Limits(output_bytes=0)

    near = near_limits(limits, fuel_used=0, memory_bytes=0, output_bytes=0)

    assert near == ()


def test_wall_clock_warning_is_due_at_80_percent():
    assert seconds_until_warning(LIMITS, wall_ns=0) == 8.0
    assert seconds_until_warning(LIMITS, wall_ns=7 * NS_PER_S) == 1.0
    assert seconds_until_warning(LIMITS, wall_ns=9 * NS_PER_S) == 0.0
