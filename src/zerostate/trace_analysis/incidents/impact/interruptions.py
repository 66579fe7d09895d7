"""The calls that were already running when an outage started, and that it interrupted.

They belong to the outage, but their start says nothing about when it started.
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
    """Return a mask of the rows whose step started before a time, and ended at about that time."""
    starts_s = rows["start_s"]
    lags_s = starts_s + rows["step_s"] - at_s
    return np.asarray((starts_s < at_s) & (np.abs(lags_s) <= IMMEDIATE_S))


def without_interrupted(
    timeline: Timeline, symptoms: Sequence[Symptom], main: Symptom
) -> Sequence[Symptom]:
    """Omit the interrupted calls that started while other calls to their server succeeded."""
    loss = Loss(symptoms)
    succeeded_s = _last_success_s(timeline, loss, main)
    if succeeded_s is None:
        return symptoms
    masks = [
        (each.rows["start_s"] >= succeeded_s) | (each.effect is not Effect.FAILING)
        for each in symptoms
    ]
    return loss.where(masks).symptoms


@rule
def _last_success_s(timeline: Timeline, loss: Loss, main: Symptom) -> float | None:
    """Return the start of the last successful call to a server while interrupted calls ran.

    Calls were interrupted if they all ended when others started to fail immediately. Calls that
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
    succeeded_s = calls["start_s"][~calls["has_error"] & (calls["start_s"] < crash_s)]
    return float(succeeded_s.max()) if len(succeeded_s) else None
