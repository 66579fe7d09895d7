"""The limit of holds: none applies to a change that does more harm than its rule explains."""

import math
from enum import IntEnum
from typing import NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.situation import Situation
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.thresholds import (
    MIN_AFFECTED,
    MIN_BASELINE_STEPS,
)
from zerostate.trace_analysis.incidents.tracks import Effect


class Stop(IntEnum):
    """How strongly missing requests indicate an outage."""

    AMBIGUOUS = 0
    IN_PRODUCTION = 1
    """The service is in production, and serves no health checks."""
    WITH_PROBES = 2
    """Its health checks have stopped, although they continued through earlier pauses."""


class Excuse(NamedTuple):
    """A hold, and the most harm that its rule explains.

    Attributes:
        time_s: The median duration of the abnormal observations.
        weight: Their number, with sampling weights.
        stop: For missing requests, the strongest sign of an outage.
    """

    hold: Hold
    time_s: float = math.inf
    weight: float = math.inf
    stop: Stop = Stop.AMBIGUOUS


def limited(situation: Situation, excuse: Excuse) -> Hold | None:
    """Return the hold of an excuse, unless the change does more harm than that explains."""
    if situation.change.track.effect is Effect.SILENT:
        is_explained = _stop(situation) <= excuse.stop
    else:
        is_explained = (
            situation.abnormal["weight"].sum() <= excuse.weight
            and _worst_s(situation) <= excuse.time_s
        )
    return excuse.hold if is_explained else None


def _stop(situation: Situation) -> Stop:
    if situation.has_lost_probes:
        return Stop.WITH_PROBES
    if situation.is_in_production and not situation.serves_probes:
        return Stop.IN_PRODUCTION
    return Stop.AMBIGUOUS


def _worst_s(situation: Situation) -> float:
    """Return the highest median of the slow requests in five steps, so that none is diluted."""
    cells = situation.abnormal
    blocks = cells["start_s"] // (MIN_BASELINE_STEPS * situation.step_s)
    parts = np.split(cells, np.flatnonzero(np.diff(blocks)) + 1)
    parts = [each for each in parts if each["count"].sum() >= MIN_AFFECTED]
    return max(quantile(each["time_s"], each["weight"]) for each in (cells, *parts))
