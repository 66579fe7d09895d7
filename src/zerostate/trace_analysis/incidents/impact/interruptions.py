"""The calls that were already running when an outage began, and that it interrupted.

They belong to the outage, but their start says nothing about when it began.
"""

from collections.abc import Sequence

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import IMMEDIATE_S, STALL_S
from zerostate.trace_analysis.reading.columns.spans import Array


def is_interrupted_at(rows: Array, at_s: float) -> Array:
    """Return a mask of the rows whose step began before a time, and ended at about that time."""
    starts_s = rows["start_s"]
    lags_s = starts_s + rows["step_s"] - at_s
    return np.asarray((starts_s < at_s) & (np.abs(lags_s) <= IMMEDIATE_S))


def without_interrupted(
    timeline: Timeline, symptoms: Sequence[Symptom], main: Symptom
) -> Sequence[Symptom]:
    """Omit the interrupted calls that began while their server still answered others."""
    loss = Loss(symptoms)
    answered_s = _last_answered_s(timeline, loss, main)
    if answered_s is None:
        return symptoms
    masks = [
        (each.rows["start_s"] >= answered_s) | (each.effect is not Effect.FAILING)
        for each in symptoms
    ]
    return loss.where(masks).symptoms


@rule
def _last_answered_s(timeline: Timeline, loss: Loss, main: Symptom) -> float | None:
    """Return when a server last answered a call, if that was while interrupted calls ran.

    Calls were interrupted if they all ended when others began to fail at once. Calls that
    time out end one after another instead.
    """
    failures = [each.rows for each in loss.symptoms if each.effect is Effect.FAILING]
    rows = np.concatenate([main.rows[:0], *failures])
    immediate_s = rows["start_s"][rows["step_s"] < STALL_S]
    if main.effect is not Effect.FAILING or not len(immediate_s):
        return None
    crash_s = immediate_s.min()
    earlier = rows[rows["start_s"] < crash_s]
    if not (len(earlier) and is_interrupted_at(earlier, crash_s).all()):
        return None
    calls = timeline.calls_to(main.series.server, earlier["start_s"].min(), crash_s)
    answered_s = calls["start_s"][~calls["has_error"] & (calls["start_s"] < crash_s)]
    return float(answered_s.max()) if len(answered_s) else None
