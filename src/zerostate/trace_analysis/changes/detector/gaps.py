"""The tests of whether a gap is unusual for a service or a periodic job, and of its end."""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.changes import thresholds
from zerostate.trace_analysis.changes.detector.records import (
    Change,
    Status,
)
from zerostate.trace_analysis.changes.measure.spans import Array
from zerostate.trace_analysis.changes.measure.summaries import (
    Flag,
    has_flag,
    last_starts_s,
)
from zerostate.trace_analysis.changes.thresholds import LOOKBACK_STEPS, STEP_S

RECENT_S: Final = 120
"""The rate before a gap is measured over this time, because it follows the hour of the day."""

_PERIOD_STEPS: Final = 2, 24.5
"""The periods of the jobs that a resolution watches. Several runs fit into its lookback."""

_JOB_REGULARITY: Final = 3, 0.2
_REQUEST_REGULARITY: Final = 5, 0.03
"""The intervals that make an operation periodic, and their largest relative deviation.
Requests and messages also arrive at random, so they need more proof than a job does."""

_RESUMED_REQUESTS: Final = 5
_RESUMED_RATIO: Final = 20
"""A service is back once this many requests arrive at its usual rate divided by this ratio.
A stray request, or an uptime check, does not end an outage."""

_BASELINE_S: Final = thresholds.BASELINE_STEPS * STEP_S


class Gap(NamedTuple):
    """A gap after `last_s`, which is unusual after `wait_s`, and the activity from `first_s`.

    A relapse follows shortly after an earlier silence.
    """

    first_s: float
    last_s: float
    wait_s: float
    usual_s: float
    is_relapse: bool = False


def may_be_silence(cells: Array, gaps_s: Array, _step_s: int) -> Array:
    """Return a mask that includes the cells after which a steady service fell silent."""
    starts_s, counts = cells["start_s"], np.append(0, cells["count"].cumsum())
    firsts = np.searchsorted(starts_s, starts_s - thresholds.BASELINE_STEPS * STEP_S)
    requests = counts[1:] - counts[firsts]
    # The baseline of `steady_gap` lies between these two, because it is aligned to steps.
    inner = np.searchsorted(
        starts_s, starts_s - (thresholds.BASELINE_STEPS - 2) * STEP_S
    )
    presence_s = np.maximum(starts_s - starts_s[inner], thresholds.MIN_PRESENCE_S / 2)
    waits_s = np.minimum(gaps_s, thresholds.MAX_WINDOW_STEPS * STEP_S)
    return np.asarray(waits_s * requests >= thresholds.MIN_MISSED_SECONDS * presence_s)


def may_be_missed_run(cells: Array, gaps_s: Array, step_s: int) -> Array:
    """Return a mask that includes the cells after which a periodic job stopped."""
    is_run = np.append(True, gaps_s[:-1] > step_s)
    runs = np.cumsum(is_run) - 1
    intervals_s = np.append(
        np.zeros(_JOB_REGULARITY[0]), np.diff(cells["start_s"][is_run])
    )
    latest_s = np.array([intervals_s[runs + at] for at in range(_JOB_REGULARITY[0])])
    is_regular = latest_s.max(0) <= 2 * latest_s.min(0)
    return np.asarray(is_regular & (latest_s[0] > 0) & (gaps_s > 2 * latest_s[-1]))


def steady_gap(cells: Array, silences: Sequence[Change]) -> Gap | None:
    """Judge the gap after the requests of a service, ignoring its earlier silences."""
    last_s = float(last_starts_s(cells).max())
    oldest_s = (last_s // STEP_S - thresholds.BASELINE_STEPS + 1) * STEP_S
    cells = cells[cells["start_s"] >= oldest_s]
    lasts_s = np.maximum.accumulate(last_starts_s(cells))
    gaps_s = cells["start_s"][1:] - lasts_s[:-1]
    is_silence = np.zeros(len(gaps_s), bool)
    for each in silences:
        is_silence |= (lasts_s[:-1] >= each.start_s) & (
            lasts_s[:-1] < each.progress.end_s
        )
    first_s = float(cells["start_s"][0])
    steps, groups = np.unique(cells["start_s"] // STEP_S, return_inverse=True)
    seconds = np.minimum(cells["count"], np.floor(cells["length_s"]) + 1)
    seconds = np.minimum(np.bincount(groups, seconds), STEP_S)
    presence_s = last_s - first_s - gaps_s[is_silence].sum()
    recent = seconds[(steps + 1) * STEP_S > last_s - RECENT_S].sum()
    usual_s = presence_s / seconds.sum()
    if not is_silence.any():
        usual_s = max(usual_s, min(presence_s, RECENT_S) / recent)
    wait_s = max(
        thresholds.MIN_SILENCE_S,
        thresholds.MIN_GAP_RATIO * gaps_s[~is_silence].max(initial=0),
        thresholds.MIN_MISSED_SECONDS * usual_s,
    )
    relapsed = [
        each
        for each in silences
        if each.progress.status is Status.RECOVERED
        and each.progress.end_s > last_s - _BASELINE_S
    ]
    if presence_s < thresholds.MIN_PRESENCE_S:
        if not relapsed:
            return None
        # A service that came back only briefly is judged by its rate before the outage.
        usual_s = relapsed[-1].usual_gap_s
        wait_s = max(thresholds.MIN_SILENCE_S, thresholds.MIN_MISSED_SECONDS * usual_s)
    if wait_s > thresholds.MAX_WINDOW_STEPS * STEP_S:
        return None
    return Gap(first_s, last_s, float(wait_s), float(usual_s), bool(relapsed))


def missed_runs(cells: Array, silences: Sequence[Change], step_s: int) -> Gap | None:
    """Judge the gap after the runs of an operation."""
    lasts_s = np.maximum.accumulate(last_starts_s(cells))
    silences_s = [each.start_s for each in silences]
    pauses_s = np.append(np.inf, cells["start_s"][1:] - lasts_s[:-1])
    is_run = pauses_s > step_s
    follows_silence = np.isin(np.append(0, lasts_s[:-1]), silences_s)[is_run]
    runs_s = cells["start_s"][is_run]
    if len(runs_s) <= _JOB_REGULARITY[0] or follows_silence[1:].all():
        return None
    intervals_s = np.diff(runs_s)[~follows_silence[1:]]
    wait_s = thresholds.MISSED_PERIODS * float(intervals_s[-1])
    oldest_s = lasts_s[-1] + wait_s - (LOOKBACK_STEPS - 2) * step_s
    is_job = has_flag(cells[-1:], Flag.IS_JOB).all()
    count, tolerance = _JOB_REGULARITY if is_job else _REQUEST_REGULARITY
    is_recent = (runs_s[:-1] >= oldest_s)[~follows_silence[1:]]
    intervals_s = intervals_s[is_recent]
    # The runs of a sampled job are missing by chance.
    if len(intervals_s) < count or (cells["weight"] > cells["count"]).any():
        return None
    period_s = float(np.median(intervals_s))
    is_regular = np.abs(intervals_s - period_s).max() <= tolerance * period_s + 1
    if not (is_regular and _PERIOD_STEPS[0] <= period_s / step_s <= _PERIOD_STEPS[1]):
        return None
    return Gap(runs_s[-1] - count * period_s, float(lasts_s[-1]), wait_s, period_s)


def resumption(silence: Change, cells: Array) -> tuple[float, float]:
    """Return when a track resumed and when that was certain, given its later cells."""
    count = 1 if silence.track.series.operation else _RESUMED_REQUESTS
    at = np.repeat(np.arange(len(cells)), np.minimum(cells["count"], count))
    firsts, lasts = at[: max(0, len(at) - count + 1)], at[count - 1 :]
    limit_s = min(count * _RESUMED_RATIO * silence.usual_gap_s, _BASELINE_S)
    starts_s = cells["start_s"]
    found = np.flatnonzero(starts_s[lasts] - starts_s[firsts] <= limit_s)
    if not len(found):
        return math.inf, math.inf
    return float(starts_s[firsts[found[0]]]), float(starts_s[lasts[found[0]]])
