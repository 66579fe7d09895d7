"""The chart of a fault: the affected latency, error ratio or rate before, during and after it."""

from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.impact.symptoms import Symptom, measured
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import as_requests
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.thresholds import BASELINE_S, STEP_S
from zerostate.trace_analysis.reading.columns.spans import Array

MAX_POINTS: Final = 120


class Chart(NamedTuple):
    """One value per time step: a mean in seconds or calls, a ratio or a rate, or None without data."""

    series: Series
    effect: Effect
    start_s: int
    step_s: int
    values: list[float | None]


def symptom_chart(
    timeline: Timeline, main: Symptom, start_s: float, end_s: float
) -> Chart:
    step_s = STEP_S * (
        1 + int(end_s - start_s + 2 * BASELINE_S) // STEP_S // MAX_POINTS
    )
    first_s = int(start_s - BASELINE_S) // step_s * step_s
    last_s = min(end_s + BASELINE_S, timeline.end_s)
    rows = timeline.during(main.code, first_s, last_s)
    if main.series.signal is Signal.REQUEST:
        rows = as_requests(rows)
    steps = ((rows["start_s"] - first_s) // step_s).astype(int)
    count = int(last_s - first_s) // step_s + 1
    if main.effect is Effect.SILENT:
        rates = np.bincount(steps, rows["weight"], count) / step_s
        return Chart(main.series, main.effect, first_s, step_s, rates.tolist())
    is_valid, values = measured(rows, main.series.signal, main.effect)
    if main.series.signal is Signal.OWN and not main.rows["failed"].all():
        values = rows["request_failed"] if main.effect is Effect.FAILING else values
    points = step_means(
        steps[is_valid], values[is_valid], rows["weight"][is_valid], count
    )
    return Chart(main.series, main.effect, first_s, step_s, points)


def step_means(
    steps: Array, values: Array, weights: Array, count: int
) -> list[float | None]:
    sums = np.bincount(steps, values * weights.astype(float), count)
    sizes = np.bincount(steps, weights, count)
    return [
        round(total / size, 6) if size else None
        for total, size in zip(sums.tolist(), sizes.tolist(), strict=True)
    ]
