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
from zerostate.trace_analysis.incidents.shared.thresholds import STALL_S
from zerostate.trace_analysis.reading.columns.spans import Array


def was_running(rows: Array, at_s: float) -> Array:
    """Return a mask of the rows whose step began before a time and had not ended by then."""
    starts_s = rows["start_s"]
    return np.asarray((starts_s < at_s) & (starts_s + rows["step_s"] >= at_s))


def without_interrupted(
    timeline: Timeline, symptoms: Sequence[Symptom], main: Symptom
) -> Sequence[Symptom]:
    """Omit the failed calls that were running while their server still answered others."""
    answered_s = _last_answered_s(timeline, Loss(symptoms), main)
    if answered_s is None:
        return symptoms
    masks = [
        ~(was_running(each.rows, answered_s) & (each.effect is Effect.FAILING))
        for each in symptoms
    ]
    return Loss(symptoms).where(masks).symptoms


@rule
def _last_answered_s(timeline: Timeline, loss: Loss, main: Symptom) -> float | None:
    """Return when a server last answered promptly before calls began to fail at once.

    Return None if it answered none after the first affected call, or if calls mostly fail late.
    """
    if main.effect is not Effect.FAILING:
        return None
    failures = [each.rows for each in loss.symptoms if each.effect is Effect.FAILING]
    rows = np.concatenate([main.rows[:0], *failures])
    immediate_s = rows["start_s"][rows["step_s"] < STALL_S]
    if len(immediate_s) <= len(rows) / 2:
        return None
    calls = timeline.calls_to(main.series.server, loss.start_s, immediate_s.min())
    answered_s = calls["start_s"][~calls["has_error"] & (calls["step_s"] < STALL_S)]
    return float(answered_s.max()) if len(answered_s) else None
