"""Parsing and rendering of the ``ot`` tracestate member."""

import pytest
from opentelemetry.trace import SpanContext, TraceState

from zerostate.telemetry.sampling.otel_state import (
    MAX_THRESHOLD,
    NO_STATE,
    OtelState,
    otel_state,
    parse_otel_value,
    probability_of,
    randomness_of,
    render_threshold,
    threshold_of,
    with_otel_state,
)
from zerostate.telemetry.tracestate import W3CTraceState


@pytest.mark.parametrize(
    ("one_in", "rendered"),
    [
        # The specification's table, precision 4.
        (1, "0"),
        (2, "8"),
        (3, "aaab"),
        (4, "c"),
        (5, "cccd"),
        (8, "e"),
        (10, "e666"),
        (16, "f"),
        (100, "fd70a"),
        (1_000, "ffbe77"),
        (10_000, "fff9724"),
        (100_000, "ffff583a"),
        (1_000_000, "ffffef39"),
    ],
)
def test_thresholds_match_specification(one_in, rendered):
    threshold = threshold_of(1 / one_in)

    assert render_threshold(threshold) == rendered
    assert probability_of(threshold) == pytest.approx(1 / one_in, rel=1e-3)


def test_threshold_of_tiny_and_zero_probability():
    assert threshold_of(0.0) is None
    assert threshold_of(5e-324) == MAX_THRESHOLD - 1
    assert threshold_of(2.0**-56) == MAX_THRESHOLD - 1


@pytest.mark.parametrize("probability", [-0.1, 1.1, float("nan"), float("inf")])
def test_invalid_probability_is_rejected(probability):
    with pytest.raises(ValueError, match="must be between 0 and 1"):
        threshold_of(probability)


@pytest.mark.parametrize(
    ("value", "state"),
    [
        ("th:0", OtelState(threshold=0)),
        ("th:c", OtelState(threshold=0xC << 52)),
        ("th:fd70a4", OtelState(threshold=0xFD70A400000000)),
        ("rv:6e6d1a75832a2f", OtelState(randomness=0x6E6D1A75832A2F)),
        ("th:8;rv:00000000000000", OtelState(threshold=1 << 55, randomness=0)),
        ("p:8;r:62", OtelState(rest=("p:8", "r:62"))),
        ("a:1;th:8;b:", OtelState(threshold=1 << 55, rest=("a:1", "b:"))),
    ],
)
def test_value_round_trips(value, state):
    parsed = parse_otel_value(value)

    assert parsed == state
    assert parse_otel_value(parsed.render()) == parsed


@pytest.mark.parametrize(
    ("value", "repaired"),
    [
        ("th:", ""),
        ("th:C", ""),
        ("th:0x8", ""),
        ("th:+8", ""),
        ("th:1_0", ""),
        ("th:000000000000000", ""),
        ("rv:6e6d1a75832a2", ""),
        ("rv:6E6D1A75832A2F", ""),
        ("rv:6e6d1a75832a2f0", ""),
        ("th:8;th:c", "th:8"),
        ("th:80;rv:x", "th:8"),
        ("TH:8;a:1;b c:2;:3;d", "a:1"),
        ("garbage", ""),
        ("a:" + "x" * 255, ""),
    ],
)
def test_malformed_sub_keys_are_dropped(value, repaired):
    assert parse_otel_value(value).render() == repaired


def test_extra_sub_keys_are_dropped_over_length_limit():
    state = OtelState(threshold=0, rest=("a:" + "x" * 200, "b:" + "x" * 60, "c:1"))

    assert state.render() == "th:0;a:" + "x" * 200 + ";c:1"


def test_with_otel_state_moves_member_to_front():
    state = W3CTraceState(checked={"a": "1", "ot": "th:8;x:1", "b": "2"})
    changed = with_otel_state(state, otel_state(state)._replace(threshold=0))

    assert changed.to_header() == "ot=th:0;x:1,a=1,b=2"
    assert with_otel_state(state, NO_STATE).to_header() == "a=1,b=2"
    assert with_otel_state(None, NO_STATE).to_header() == ""
    assert state.to_header() == "a=1,ot=th:8;x:1,b=2"


def test_full_tracestate_evicts_last_member():
    full = TraceState([(f"k{n}", "v") for n in range(32)])
    changed = with_otel_state(full, OtelState(threshold=0))

    assert list(changed) == ["ot", *(f"k{n}" for n in range(31))]


def test_randomness_is_explicit_or_from_trace_id():
    def span(state):
        return SpanContext(
            0xABCDEF0123456789ABCDEF0123456789, 1, is_remote=True, trace_state=state
        )

    assert randomness_of(span(None)) == 0xEF0123456789 | 0xCD << 48
    assert randomness_of(span(TraceState([("ot", "rv:00000000000001")]))) == 1
    assert otel_state(TraceState()) == NO_STATE
