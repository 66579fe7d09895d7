"""Tests for clock skew estimation."""

import random

import pytest

from zerostate.trace_analysis.reading.timed_spans import TimedSpan, parents_first
from zerostate.trace_analysis.timing import clock_skew
from zerostate.trace_analysis.timing.clock_skew import clock_offsets
from zerostate.units import NS_PER_MS


def _offsets_ms(diagram):
    """Return the non-zero offsets for ``name<parent start_ms end_ms clock [kind]; ...``."""
    spans = []
    for entry in diagram.split(";"):
        names, start, end, clock, *kind = entry.split()
        name, _, parent = names.partition("<")
        times = (round(float(ms) * NS_PER_MS) for ms in (start, end))
        flags = kind == ["consumer"], kind == ["client"]
        spans.append(TimedSpan(name, parent or None, *times, clock, *flags))
    offsets = clock_offsets(spans, parents_first(spans))
    return {spans[i].span_id: ns / NS_PER_MS for i, ns in offsets.items() if ns}


_CONSISTENT = {
    "start truncated to a millisecond": "a 0.9 5 x client; b<a 0 3 y",
    "server ends after its response": "a 0 100 x client; b<a 30 120 y",
    "asynchronous child": "a 0 10 x; b<a 500 505 y",
    "consumer polls before the message": "a 900 901 x; b<a 0 905 y consumer",
    "negligible for the parent": "a 5 10000 x client; b<a 0 9000 y",
    "no single offset fits": "a 100 200 x client; b<a 0 10 y; c<a 150 160 y",
}

_SKEWED = {
    "behind": ("a 1000 1100 x client; b<a 0 80 y", {"b": 1010}),
    "ahead": ("a 0 100 x client; b<a 1000 1080 y", {"b": -990}),
    "at most twice the proven skew": ("a 20 1020 x; b<a 0 10 y", {"b": 40}),
    "consumer ends before the message": (
        "a 900 901 x; b<a 0 5 y consumer",
        {"b": 900},
    ),
    "earlier consumer on the same host": (
        """a 1000 1100 x; m<a 2000 2010 y consumer; n<m 2001 2002 y;
        call<a 1000 1100 x client; b<call 0 80 y""",
        dict.fromkeys("mnb", 1010),
    ),
    "orphan on the same host": (
        "o<lost 5 6 y; a 1000 1100 x client; b<a 0 80 y",
        dict.fromkeys("ob", 1010),
    ),
    "proven by a callback": (
        "a 0 1 x; b<a 5000 5100 y consumer; c<b 10 110 x",
        {"b": -4990},
    ),
    "correct host behind a skewed one": (
        "a 1000 1100 x client; b<a 0 80 y client; c<b 1020 1080 z",
        {"b": 1010},
    ),
}


@pytest.mark.parametrize("diagram", _CONSISTENT.values(), ids=_CONSISTENT)
def test_unprovable_or_negligible_skew_is_ignored(diagram):
    assert _offsets_ms(diagram) == {}


@pytest.mark.parametrize(("diagram", "expected"), _SKEWED.values(), ids=_SKEWED)
def test_proven_skew_shifts_all_spans_of_the_clock(diagram, expected):
    assert _offsets_ms(diagram) == expected


@pytest.mark.parametrize("seed", range(5))
def test_redundant_bounds_do_not_change_offsets(seed, monkeypatch):
    draw, traces = random.Random(seed), []
    for _ in range(40):
        skews_ms = [draw.choice((0, 3, -20, 50)) for _ in range(3)]
        spans = []
        for number in range(12):
            clock = draw.randrange(3)
            start_ns = (number * 2 + skews_ms[clock]) * 10**6
            end_ns = start_ns + draw.choice((30, 60, 900)) * 10**6
            parent = draw.randrange(number) if number else None
            flags = draw.random() < 0.1, draw.random() < 0.3
            spans.append(TimedSpan(number, parent, start_ns, end_ns, clock, *flags))
        traces.append(spans)

    pruned = [clock_offsets(spans, parents_first(spans)) for spans in traces]
    monkeypatch.setattr(clock_skew._Bound, "implies", lambda *_: False)

    assert any(any(offsets.values()) for offsets in pruned)
    assert pruned == [clock_offsets(spans, parents_first(spans)) for spans in traces]
