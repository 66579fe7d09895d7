"""Descriptions and charts of faults that are made from stored histograms, without reading spans."""

from collections.abc import Sequence

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Change, History
from zerostate.trace_analysis.incidents.episodes.charts import (
    MAX_POINTS,
    Chart,
    step_means,
)
from zerostate.trace_analysis.incidents.episodes.episode import Cause, Episode, Example
from zerostate.trace_analysis.incidents.episodes.mechanisms import STATES
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import (
    FAILURES,
    Effect,
    Observer,
    Track,
)
from zerostate.trace_analysis.incidents.reasons.context import ReasonContext
from zerostate.trace_analysis.incidents.search.suspect import SuspectedCause, ranges_of
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    RESOLUTIONS_S,
)
from zerostate.trace_analysis.reading.columns.spans import by_start


def episode_without_spans(
    change: Change, example: Example | None = None, *, is_failed: bool = False
) -> Episode:
    """Describe a detected change from its histograms alone. `is_failed` means that diagnosis failed."""
    series, effect, *_ = change.track
    silence = fact("no_requests")
    if series.operation:
        silence = fact(
            "no_runs", operation=series.operation, period_s=change.usual_gap_s
        )
    clause = change.description or {
        Effect.LOGGING: fact("new_error_log", template=series.operation),
        Effect.HANGING: fact("unfinished"),
        Effect.SILENT: silence,
    }.get(effect, fact("not_explained" if is_failed else "no_spans"))
    is_dependency = series.signal in (Signal.CALL, Signal.CONNECTION)
    kind = "dependency" if is_dependency else "service"
    # One observation at the start, from which the incident extrapolates like any other.
    weight = 0 if effect is Effect.SILENT else 1
    failed = weight if effect in FAILURES else 0
    return Episode(
        environment=series.environment,
        subsystem=series.server,
        start_s=change.start_s,
        end_s=change.start_s,
        alarm_s=change.alarm_s,
        known_s=change.start_s - 1,
        changes=[change.key],
        track=change.track,
        effect=effect,
        subject=fact("resource", name=series.server),
        state=change.state or STATES[effect],
        circumstance=fact("detail", symptom=clause),
        causes=[
            Cause(
                series.server,
                "queue" if series.signal is Signal.QUEUE else kind,
                clause,
            )
        ],
        path=[(series.server, "")],
        example=example or Example("", ""),
        chart=Chart(series, effect, 0, 0, []),
        is_estimate=change.is_sampled,
        requests=weight,
        failed_requests=failed,
        abnormal=(failed, weight - failed),
    )


def chart_step_s(start_s: float, end_s: float) -> int:
    """Return the step of a chart: a multiple of the longest stored step that gives enough points."""
    wanted_s = (end_s - start_s + 2 * _margin_s(start_s, end_s)) / MAX_POINTS
    base_s = max(
        each for each in RESOLUTIONS_S if each <= max(3 * wanted_s, RESOLUTIONS_S[0])
    )
    return base_s * int(1 + wanted_s // base_s)


def _margin_s(start_s: float, end_s: float) -> float:
    return max(BASELINE_S, (end_s - start_s) / 5)


def chart_of(track: Track, start_s: float, end_s: float, history: History) -> Chart:
    """Chart a tested quantity, such as a latency, from shortly before `start_s` until `end_s`."""
    step_s = chart_step_s(start_s, end_s)
    base_s = max(each for each in RESOLUTIONS_S if step_s % each == 0)
    first_s = int(start_s - _margin_s(start_s, end_s)) // step_s * step_s
    count = int(end_s - first_s) // step_s
    summary = history.summary(base_s, first_s, first_s + count * step_s)
    series, effect, *_ = track
    if effect is Effect.SILENT:
        is_own = [
            (each[:2], each.signal) == (series[:2], Signal.REQUEST)
            and series.operation in ("", each.operation)
            for each in summary.series
        ]
        cells = summary.cells[np.array(is_own, bool)[summary.cells["series"]]]
    else:
        cells = Observer(summary, effect).of(track)
    steps = ((cells["start_s"] - first_s) // step_s).astype(int)
    is_inside = (steps >= 0) & (steps < count)
    if effect is Effect.SLOW:
        is_inside &= cells["is_timed"] > 0
    cells, steps = cells[is_inside], steps[is_inside]
    values: list[float | None]
    if effect in (Effect.SILENT, Effect.LOGGING, Effect.HANGING):
        weights = cells["weight"] * ((cells["level"] > 0) | (effect is Effect.SILENT))
        values = (np.bincount(steps, weights, count) / step_s).tolist()
    else:
        measures = {Effect.SLOW: cells["time_s"], Effect.MORE_CALLS: cells["calls"]}
        values = step_means(
            steps, measures.get(effect, cells["level"] > 0), cells["weight"], count
        )
    shown = series._replace(service=series.service or series.server)
    return Chart(shown, effect, first_s, step_s, values)


def unfinished(timeline: Timeline, change: Change) -> list[Symptom]:
    """Return the finished child spans of a service's hanging requests, if there are any."""
    rows = timeline.rows[timeline.rows["is_orphan"]]
    service = timeline.display_names.get(change.track.series.service)
    is_own = np.array([each.service == service for each in timeline.series], bool)
    rows = by_start(rows[is_own[rows["series"]] & (rows["start_s"] >= change.start_s)])
    return [
        Symptom(code, timeline.series[code], Effect.HANGING, rows, rows[:0], change)
        for code in rows["series"][:1].tolist()
    ]


def hanging_episode(
    timeline: Timeline, change: Change, found: Sequence[Symptom], meters: Meters
) -> tuple[Episode, ReasonContext | None]:
    """Describe a fault in which requests hang, given their child spans from `unfinished`."""
    if not found:
        return episode_without_spans(change), None
    suspect = SuspectedCause(found[0], found[0].series.service)
    context = ReasonContext(
        timeline=timeline,
        suspect=suspect,
        symptoms=found,
        ranges=ranges_of(found),
        meters=meters,
    )
    return episode_without_spans(change, Example.of(found[0].rows[:1])), context
