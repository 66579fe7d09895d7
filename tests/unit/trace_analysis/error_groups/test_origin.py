"""Tests for locating the origin of an error."""

import pytest

from zerostate.trace_analysis.error_groups.origin import SpanOutcome, error_origin
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.units import NS_PER_MS


def _origin(diagram):
    """Return the origin in ``name<parent start_ms end_ms service [flags]; ...``."""
    spans = []
    for entry in diagram.split(";"):
        names, start, end, service, *flags = entry.split()
        name, _, parent = names.partition("<")
        timed = TimedSpan(name, parent, int(start) * NS_PER_MS, int(end) * NS_PER_MS, 0)
        marks = (flag in flags for flag in ("client", "failed", "exception"))
        spans.append(SpanOutcome(timed, service, *marks))
    index = error_origin(spans)
    return None if index is None else spans[index].timed.span_id


_CASES = {
    "no failure": ("a 0 9 x exception", None),
    "through an unmarked span": ("a 0 9 x failed; b<a 0 9 x; c<b 1 2 y failed", "c"),
    "last attempt": ("a 0 9 x failed; b<a 0 3 x failed; c<a 3 8 x failed", "c"),
    "exception before a later failure": (
        "a 0 9 x failed; b<a 0 3 x failed exception; c<a 8 9 x failed",
        "b",
    ),
    "call before the failed response": (
        "a 0 9 x failed; b<a 0 3 x client failed; send<a 8 9 x failed",
        "b",
    ),
    "deepest exception": ("a 0 9 x failed exception; b<a 0 3 x failed exception", "b"),
    "exception above a bare failure": (
        "a 0 9 x failed exception; b<a 0 3 x failed",
        "a",
    ),
    "exception in an unmarked span": ("a 0 9 x failed; b<a 0 9 x exception", "b"),
    "handled exception": ("a 0 9 x failed exception; b<a 0 3 x exception", "a"),
    "exception that only propagates": (
        "a 0 9 x failed exception; b<a 0 8 x client failed; c<b 1 7 y failed",
        "c",
    ),
    "failure after the response": ("a 0 9 x failed; b<a 50 60 y failed exception", "a"),
    "successful root": ("a 0 9 x exception; b<a 50 60 y failed", "b"),
    "root before orphans": ("o<lost 0 20 y failed exception; a 0 9 x failed", "a"),
    "parent cycle": ("a<b 0 9 x failed; b<a 0 9 x failed", None),
}


@pytest.mark.parametrize(("diagram", "expected"), _CASES.values(), ids=_CASES)
def test_error_origin(diagram, expected):
    assert _origin(diagram) == expected


def test_deep_chain_does_not_recurse():
    chain = ";".join(f"{n}<{n - 1} 0 9 x failed" for n in range(5000))

    assert _origin(chain) == "4999"
