"""The conditions under which a statistically certain difference is worth an incident."""

from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.scales import LEVELS_PER_OCTAVE
from zerostate.trace_analysis.incidents.measure.statistics import (
    quantile,
    rate_evidence,
)
from zerostate.trace_analysis.incidents.measure.summaries import (
    DENIED,
    Flag,
    has_flag,
    last_starts_s,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import requirement, rule
from zerostate.trace_analysis.incidents.shared.thresholds import STEP_S
from zerostate.trace_analysis.reading.columns.spans import Array

_MIN_LOGGED: Final = 10
"""The fewest additional records of an error. Anything less is a matter for the error groups."""

_MIN_LOGGED_RATIO: Final = 2
"""The rate of a known error drifts by less than this factor."""

_MIN_TAILLESS_COUNT: Final = 50
"""A step with this many observations almost surely has one of the slowest tenth."""

_MIN_TAILLESS_SHARE: Final = 1 / 3

_GROWTH_PARTS: Final = 4
_MIN_GROWTH_RATIO: Final = 1.05
"""A slowdown is growing if each of this many parts of it is this much slower than the last."""

_JUMP_RATIO: Final = 2
"""Durations that exceed the continued growth by this factor have another cause."""


class Alarm(NamedTuple):
    """A statistically significant anomaly, with the histograms that show whether it matters.

    Attributes:
        is_aftermath: Whether its track has just recovered from a change.
        missing_share: The share of the baseline's messages that have no delivery, and are
            not part of `baseline`.
    """

    track: Track
    step_s: int
    evidence: float
    window: Array
    abnormal: Array
    baseline: Array
    is_aftermath: bool = False
    missing_share: float = 0

    @property
    def step_start_s(self) -> float:
        """The start of the step in which the evidence became sufficient."""
        return float(self.window["start_s"][-1] // self.step_s * self.step_s)


@rule
def is_material(alarm: Alarm) -> bool:
    """Return whether a significant anomaly is large and lasting enough to be reported."""
    effect = alarm.track.effect
    if not _persists(alarm):
        return False
    if effect is Effect.FAILING:
        return True
    if effect is Effect.LOGGING:
        return _is_new_record(alarm)
    if effect is Effect.REJECTING:
        return _is_lockout(alarm) or _displaces_successes(alarm)
    if effect is Effect.HANGING:
        # Long requests are unfinished for several steps.
        longest_s = alarm.baseline["request_time_s"].max()
        is_short = thresholds.MIN_GAP_RATIO * longest_s < alarm.step_s
        # Spans also lack their parent if a new job is still running, or a filter drops it.
        codes = np.unique(alarm.baseline["series"]).tolist()
        scopes = [None, *codes]
        return bool(is_short) and any(_displaces_successes(alarm, e) for e in scopes)
    is_queue = alarm.track.series.signal is Signal.QUEUE
    return is_queue or (_is_noticeable(alarm) and not _is_within_tail(alarm))


@rule
def is_steady_growth(alarm: Alarm) -> bool:
    """Return whether a slowdown only continues a gradual rise in latency, and so is no new fault."""
    baseline = alarm.baseline
    if len(baseline) < _GROWTH_PARTS:
        return False
    parts = np.array_split(baseline, _GROWTH_PARTS)
    levels = [np.average(each["level"], weights=each["weight"]) for each in parts]
    ratios = 2 ** (np.diff(levels) / LEVELS_PER_OCTAVE)
    # The abnormal requests may be the slowest few, so they are compared with the tail.
    tail_s = quantile(
        parts[-1]["time_s"], parts[-1]["weight"], thresholds.TAIL_QUANTILE
    )
    return bool(
        ratios.min() >= _MIN_GROWTH_RATIO
        and _median(alarm.abnormal, "time_s") < _JUMP_RATIO * ratios[-1] * tail_s
    )


def _median(cells: Array, name: str) -> float:
    return quantile(cells[name], cells["weight"])


@requirement
def _persists(alarm: Alarm) -> bool:
    """Return whether abnormal requests occurred over some time, rather than in one brief pause."""
    cells, step_s = alarm.abnormal, alarm.step_s
    if step_s == STEP_S:
        starts_s = np.floor(cells["start_s"])
        ends_s = np.floor(last_starts_s(cells) + cells["time_s"]) + 1
        reach_s = np.maximum.accumulate(np.append(0, ends_s))[:-1]
        covered_s = np.maximum(ends_s - np.maximum(starts_s, reach_s), 0)
        # The observations of a cell need not fill the time between its first and its last.
        most_s = cells["count"] * (np.floor(cells["time_s"]) + 1)
        return bool(min(covered_s.sum(), most_s.sum()) >= thresholds.MIN_SECONDS)
    _, steps = np.unique(cells["start_s"] // step_s, return_inverse=True)
    weights = np.bincount(steps, cells["weight"])
    # After a pause in the traffic, finer steps have no baseline and cannot see an outage.
    pause_s = alarm.window["start_s"][0] - last_starts_s(alarm.baseline).max()
    is_total = weights.sum() >= thresholds.CERTAIN_SHARE * alarm.window["weight"].sum()
    if alarm.track.effect is Effect.FAILING and is_total and pause_s > step_s:
        return bool(
            last_starts_s(cells).max() - cells["start_s"][0] >= thresholds.QUIET_S
        )
    is_spread = weights.max() <= thresholds.CERTAIN_SHARE * weights.sum()
    return len(weights) >= thresholds.MIN_LASTING_STEPS and bool(is_spread)


def _lengths_s(alarm: Alarm) -> tuple[float, float]:
    """Return the durations of an anomaly and of the healthy time with which it is compared."""
    window, baseline = alarm.window, alarm.baseline
    first_s = window["start_s"][0] // alarm.step_s * alarm.step_s
    last_s = last_starts_s(window).max()
    return max(last_s - first_s, 1), max(first_s - baseline["start_s"].min(), 1)


@requirement
def _is_new_record(alarm: Alarm) -> bool:
    """Return whether error log records are more frequent per second than in the baseline.

    Records per request would mislead, because sampling removes requests but not their log records.
    Records that grow with the requests of one operation are usual too.
    """
    baseline, lengths_s = alarm.baseline, _lengths_s(alarm)
    counts = (
        alarm.abnormal["count"].sum(),
        baseline["count"][baseline["level"] > 0].sum(),
    )
    growth = max(lengths_s[0] / lengths_s[1], _largest_growth(alarm, counts[1]))
    expected = counts[1] * growth
    return bool(
        counts[0] >= max(expected + _MIN_LOGGED, expected * _MIN_LOGGED_RATIO)
        and rate_evidence(counts, (growth, 1)) >= thresholds.MIN_RANGE_EVIDENCE
    )


def _largest_growth(alarm: Alarm, records: int) -> float:
    """Return the largest ratio of an operation's requests in the window to those in the baseline.

    Only an operation with about a request for each of the baseline's `records` may have logged them.
    """
    now, before = (e[e["level"] == 0] for e in (alarm.window, alarm.baseline))
    ratios = [0.0]
    for code in np.intersect1d(now["series"], before["series"]).tolist():
        own, usual = (e["weight"][e["series"] == code].sum() for e in (now, before))
        if usual * _MIN_LOGGED_RATIO >= max(records, thresholds.MIN_BASELINE):
            ratios.append(float(own / usual))
    return max(ratios)


def _is_lockout(alarm: Alarm) -> bool:
    """Return whether operations that rarely denied access now keep denying it.

    One client among many hardly lowers the rate of successes. A login form and the paths
    that a scanner tries do not qualify, because they often deny access or are new.
    """
    cells, baseline = alarm.abnormal, alarm.baseline
    cells = cells[cells["calls_level"] == DENIED]
    if alarm.track.is_pooled:
        working = baseline["series"][baseline["level"] == 0]
        cells = cells[np.isin(cells["series"], working)]
    usual = baseline["weight"][baseline["calls_level"] == DENIED].sum()
    if usual >= thresholds.MIN_SHARE * baseline["weight"][baseline["level"] == 0].sum():
        return False
    return bool(
        cells["count"].sum() >= thresholds.MIN_BASELINE
        and last_starts_s(cells).max() - cells["start_s"][0] >= thresholds.QUIET_S
    )


@requirement
def _displaces_successes(alarm: Alarm, series: int | None = None) -> bool:
    """Return whether the rate of successful requests fell as that of abnormal ones rose.

    A crawler's 404 responses, for example, come on top of the usual successes. With `series`, only
    the successes of that operation count.
    """
    window, baseline = alarm.window, alarm.baseline
    lengths_s = _lengths_s(alarm)

    def successes(cells: Array) -> Array:
        flags = Flag.REQUEST_FAILED | Flag.REQUEST_REJECTED
        is_success = (cells["level"] == 0) & ~has_flag(cells, flags)
        if series is not None:
            is_success &= cells["series"] == series
        return cells.compress(is_success)

    now, before = successes(window), successes(baseline)
    rate, usual = (
        now["weight"].sum() / lengths_s[0],
        before["weight"].sum() / lengths_s[1],
    )
    abnormal_rate = alarm.abnormal["weight"].sum() / lengths_s[0]
    usual_abnormal = baseline["weight"][baseline["level"] > 0].sum() / lengths_s[1]
    # Clients that retry add more rejections than there were successes.
    expected_drop = abnormal_rate - usual_abnormal
    if series is None:
        expected_drop = min(expected_drop, usual)
    unit = max(
        each["weight"].sum() / each["count"].sum() for each in (window, baseline)
    )
    counts = now["weight"].sum() / unit, before["weight"].sum() / unit
    return bool(
        usual - rate >= expected_drop / 2 > 0
        and rate_evidence(counts, lengths_s) >= thresholds.MIN_EVIDENCE * 2 / 3
    )


@requirement
def _is_noticeable(alarm: Alarm) -> bool:
    """Return whether a delay is long enough for a user to notice, or adds up to much lost time."""
    slow, usual = alarm.abnormal, alarm.baseline
    now_s, usual_s = (_median(each, "request_time_s") for each in (slow, usual))
    if now_s < usual_s * thresholds.MIN_REQUEST_SLOWDOWN:
        return False
    if alarm.track.effect is Effect.MORE_CALLS:
        return True
    added_s = _median(slow, "time_s") - _median(usual, "time_s")
    # Nobody waits for background work, so only a stall of it matters.
    if has_flag(slow, Flag.IS_BACKGROUND | Flag.IS_ORPHAN).all():
        return added_s >= thresholds.STALL_S
    length_s = max(last_starts_s(slow).max() - slow["start_s"][0], STEP_S)
    lost_ratio = added_s * slow["weight"].sum() / length_s
    # Caches and compilers warm up after an incident, and a whole request sums up many
    # small delays. Both matter only if a user notices them.
    if alarm.is_aftermath or alarm.track.series.signal is Signal.REQUEST:
        lost_ratio = 0
    return bool(
        added_s >= thresholds.MIN_CALL_DELAY_S * _median(usual, "calls")
        and (
            added_s >= thresholds.NOTICEABLE_S
            or lost_ratio >= thresholds.MIN_LOST_RATIO
        )
    )


@rule
def _is_within_tail(alarm: Alarm) -> bool:
    """Return whether slow requests fit the usual long tail of an operation, such as an LLM call."""
    slow, usual = alarm.abnormal, alarm.baseline
    times_s, weights = usual["time_s"], usual["weight"]
    median_s, high_s = (
        quantile(times_s, weights),
        quantile(times_s, weights, thresholds.TAIL_QUANTILE),
    )
    is_heavy = high_s >= max(1, thresholds.HEAVY_TAIL_RATIO * median_s)
    if alarm.track.effect is not Effect.SLOW or not (
        is_heavy or has_flag(usual, Flag.IS_MODEL).any()
    ):
        return False
    if _is_concentrated(usual, high_s / 2, alarm.step_s):
        return False
    is_certain = alarm.evidence >= thresholds.HEAVY_TAIL_RATIO * thresholds.MIN_EVIDENCE
    return not is_certain or _median(slow, "time_s") < 2 * high_s


@rule
def _is_concentrated(cells: Array, limit_s: float, step_s: int) -> bool:
    """Return whether durations above `limit_s` occur only during part of the supposedly healthy time.

    A natural long tail appears in every busy step, so these indicate an earlier, undetected
    slowdown.
    """
    _, steps = np.unique(cells["start_s"] // step_s, return_inverse=True)
    counts = np.bincount(steps, cells["count"])
    has_tail = np.bincount(steps, cells["time_s"] >= limit_s) > 0
    is_tailless = ~has_tail & (counts >= _MIN_TAILLESS_COUNT)
    return bool(counts[is_tailless].sum() >= _MIN_TAILLESS_SHARE * counts.sum())
