"""The limits of holds: an anomaly is reported if it is worse than its harmless explanation allows.

If a nightly backup usually slows 100 requests, its hold does not cover a night with
over 200 slow ones.
"""

import math
from enum import IntEnum
from typing import NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_BASELINE_STEPS,
)


class Stop(IntEnum):
    """How strongly missing requests indicate an outage."""

    AMBIGUOUS = 0
    IN_PRODUCTION = 1
    """The service is in production, and serves no health checks."""
    WITH_PROBES = 2
    """Its health checks have stopped, although they continued through earlier pauses."""


class BoundedHold(NamedTuple):
    """A proposal not to report an anomaly, with the limits beyond which it is reported anyway.

    For example, the hold for long polls applies only while requests are little longer than the
    usual timeout.

    Attributes:
        time_s: The median duration of the abnormal observations.
        weight: Their number, with sampling weights.
        stop: For missing requests, the strongest sign of an outage.
    """

    hold: Hold
    time_s: float = math.inf
    weight: float = math.inf
    stop: Stop = Stop.AMBIGUOUS


def limited(context: HoldContext, bounded: BoundedHold) -> Hold | None:
    """Return the proposed hold, or None if the anomaly is longer or larger than `bounded` allows."""
    if context.change.track.effect is Effect.SILENT:
        is_explained = _stop(context) <= bounded.stop
    else:
        is_explained = (
            context.abnormal["weight"].sum() <= bounded.weight
            and _worst_s(context) <= bounded.time_s
        )
    return bounded.hold if is_explained else None


def _stop(context: HoldContext) -> Stop:
    if context.has_lost_probes:
        return Stop.WITH_PROBES
    if context.is_in_production and not context.serves_probes:
        return Stop.IN_PRODUCTION
    return Stop.AMBIGUOUS


def _worst_s(context: HoldContext) -> float:
    """Return the highest median duration of the slow requests, overall or in any block of five steps.

    The blocks prevent a long, mild slowdown from hiding a short, severe one.
    """
    cells = context.abnormal
    blocks = cells["start_s"] // (MIN_BASELINE_STEPS * context.step_s)
    parts = np.split(cells, np.flatnonzero(np.diff(blocks)) + 1)
    parts = [each for each in parts if each["count"].sum() >= MIN_AFFECTED]
    return max(quantile(each["time_s"], each["weight"]) for each in (cells, *parts))
