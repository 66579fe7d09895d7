"""The failed checks of the task network, which need no baseline: a healthy peer passes all."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.conventions import NETWORK_CHECKS
from zerostate.trace_analysis.incidents.detector.materiality import Alarm
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.spans import Array
from zerostate.trace_analysis.incidents.measure.summaries import CELL, Summary
from zerostate.trace_analysis.incidents.measure.tracks import (
    HIT,
    Effect,
    Track,
    tracks_of,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_EVIDENCE,
    MIN_FAILED_CHECKS,
    QUIET_S,
    STEP_S,
)

_ASSUMED_SUCCESSES: Final = 100
"""The size of the assumed baseline, against which a recovery is judged."""


def by_pool(summary: Summary, effect: Effect, step_s: int) -> dict[Track, list[int]]:
    """Group the codes of the task network's check series by the peer that is checked.

    The key is the track of all calls to that peer, so successful tasks prove a recovery too.
    """
    pools: dict[Track, list[int]] = {}
    if effect is Effect.FAILING and step_s == STEP_S:
        for code, series in enumerate(summary.series):
            if series.operation in NETWORK_CHECKS and series.signal is Signal.CALL:
                _, pool = tracks_of(series, effect)
                pools.setdefault(pool, []).append(code)
    return pools


@rule
def first_failure(
    track: Track, cells: Array, codes: list[int], since_s: float
) -> Alarm | None:
    """Return an alarm for the first step from `since_s` on with enough recent failed checks.

    `codes` identifies the series of the checks among the peer's `cells`.
    """
    steps_s = cells["start_s"] // STEP_S * STEP_S
    has_failed = (cells["level"] >= HIT) & np.isin(cells["series"], codes)
    for step_s in np.unique(steps_s[has_failed & (steps_s >= since_s)]).tolist():
        is_recent = (steps_s > step_s - QUIET_S) & (steps_s <= step_s)
        failed = cells[is_recent & has_failed]
        if failed["count"].sum() >= MIN_FAILED_CHECKS:
            baseline = np.zeros(1, CELL)
            baseline["start_s"] = step_s - QUIET_S
            baseline["count"] = baseline["weight"] = _ASSUMED_SUCCESSES
            window = cells[is_recent]
            return Alarm(track, STEP_S, MIN_EVIDENCE, window, failed, baseline)
    return None
