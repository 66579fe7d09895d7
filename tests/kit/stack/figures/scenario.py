"""A fault with the statements that its incident must make, and the measures of its spans."""

from collections.abc import Sequence
from statistics import median
from typing import NamedTuple

from kit.stack.figures.statements import Statement, expect
from kit.stack.reasons import FAULT
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS


class Scenario(NamedTuple):
    """The telemetry of one incident.

    Attributes:
        summary: The statements that account for all figures of its summary.
        details: Statements in the evidence of its causes, its mechanism or its reasons.
    """

    spans: Recording
    summary: Sequence[Statement]
    details: Sequence[Statement] = ()
    logs: Sequence[bytes] = ()
    metrics: Sequence[bytes] = ()
    now_s: int = 2_000


def arrivals(random, seconds=range(200), fault=FAULT):
    """Yield an irregular time in each of some seconds, and whether it is in the fault."""
    for second in seconds:
        yield second + random.uniform(0.05, 0.45), second in fault


def varied(random, typical):
    """Return a value from a skewed distribution, whose mean is no substitute for its median."""
    return typical * (0.9 + 0.5 * random.random() ** 3)


def start_s(span):
    return (span.start_ns - T0_NS) / 10**9


def end_s(span):
    return (span.end_ns - T0_NS) / 10**9


def time_s(span):
    return (span.end_ns - span.start_ns) / 10**9


def length_s(spans):
    return max(map(end_s, spans)) - min(map(start_s, spans))


def during(spans, fault=FAULT):
    return [each for each in spans if int(start_s(each)) in fault]


def before(spans, fault=FAULT):
    return [each for each in spans if start_s(each) < fault.start]


def times(spans, measure=time_s, fault=FAULT):
    """Return the fields of "… instead of …": the medians during a fault and before it."""
    return {
        "time_s": median(map(measure, during(spans, fault))),
        "usual_s": median(map(measure, before(spans, fault))),
        "has_usual": True,
    }


def lasted(state, spans, **fields):
    return expect("lead", state=state, length_s=length_s(spans), **fields)


def were_slow(count, **fields):
    return expect(
        "harm", is_passive=True, count=count, noun="request", state="slow", **fields
    )


def have_failed(count, noun="request", **fields):
    return expect("harm", count=count, noun=noun, state="failed", **fields)
