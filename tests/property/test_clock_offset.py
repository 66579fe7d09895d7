"""Properties of `zerostate.p2p.clock_offset`: the true offset is within the error bound."""

from hypothesis import example, given
from hypothesis import strategies as st

from zerostate.p2p.clock_offset import (
    CLOCK_RESOLUTION_NS,
    MAX_DELAY_NS,
    MAX_OFFSET_NS,
    ClockReading,
    Exchange,
    best_reading,
    read_clock,
)

NOW_NS = 1_800_000_000_000_000_000
DELAYS = st.integers(0, MAX_DELAY_NS // 2)
OFFSETS = st.integers(-(10**18), 10**18)
TIMES = st.integers(-(2**70), 2**70)


def exchange(offset_ns, outbound_ns, processing_ns, inbound_ns):
    received = NOW_NS + outbound_ns + offset_ns
    return Exchange(
        NOW_NS,
        received,
        received + processing_ns,
        NOW_NS + outbound_ns + processing_ns + inbound_ns,
    )


@given(offset_ns=OFFSETS, outbound_ns=DELAYS, processing_ns=DELAYS, inbound_ns=DELAYS)
def test_true_offset_is_within_error_bound(
    offset_ns, outbound_ns, processing_ns, inbound_ns
):
    reading = read_clock(exchange(offset_ns, outbound_ns, processing_ns, inbound_ns))

    assert abs(reading.offset_ns - offset_ns) <= reading.error_ns


@given(offset_ns=OFFSETS, delay_ns=DELAYS, processing_ns=DELAYS)
def test_symmetric_delays_give_exact_offset(offset_ns, delay_ns, processing_ns):
    reading = read_clock(exchange(offset_ns, delay_ns, processing_ns, delay_ns))

    assert reading == ClockReading(offset_ns, delay_ns + CLOCK_RESOLUTION_NS)


@given(st.builds(Exchange, TIMES, TIMES, TIMES, TIMES))
@example(Exchange(NOW_NS, 0, 2**64 - 1, NOW_NS + 1))
@example(Exchange(NOW_NS, 2**64 - 1, 2**64 - 1, NOW_NS + 1))
@example(Exchange(NOW_NS, 0, 0, NOW_NS + 1))
def test_reading_from_any_timestamps_fits_in_int64(anything):
    reading = read_clock(anything)

    if reading is not None:
        assert abs(reading.offset_ns) <= MAX_OFFSET_NS < 2**63
        assert CLOCK_RESOLUTION_NS <= reading.error_ns < 2**63


@given(OFFSETS, st.lists(st.tuples(DELAYS, DELAYS, DELAYS), max_size=8))
def test_best_reading_has_smallest_delay(offset_ns, delays):
    exchanges = [exchange(offset_ns, *delay) for delay in delays]

    best = best_reading(exchanges)

    if not delays:
        assert best is None
    else:
        least = min(there + back for there, _, back in delays)
        assert best.error_ns == least // 2 + CLOCK_RESOLUTION_NS


def test_negative_processing_time_is_implausible():
    assert read_clock(Exchange(NOW_NS, NOW_NS + 2, NOW_NS + 1, NOW_NS + 3)) is None


def test_processing_time_above_round_trip_is_implausible():
    late = NOW_NS + 10 + CLOCK_RESOLUTION_NS
    assert read_clock(Exchange(NOW_NS, NOW_NS, late + 1, NOW_NS + 10)) is None
    assert read_clock(Exchange(NOW_NS, NOW_NS, late, NOW_NS + 10)) is not None
