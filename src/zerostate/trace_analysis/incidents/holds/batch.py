"""The hold for jobs that began after a pause, and may have finished their work."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents import thresholds
from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.detector.gaps import RECENT_STEPS
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.detector.traffic import totals
from zerostate.trace_analysis.incidents.holds.pauses import LEARNED_S
from zerostate.trace_analysis.incidents.holds.situation import PAST_STEP_S, Situation
from zerostate.trace_analysis.incidents.measure.spans import Array
from zerostate.trace_analysis.incidents.measure.summaries import (
    Flag,
    has_flag,
    last_starts_s,
)
from zerostate.trace_analysis.incidents.wording.facts import define

RULE: Final = "batch"

_REASON: Final = define(
    "held_as_batch",
    "It ran only jobs, for less than {limit_s:length} since a pause, so a batch may have"
    " finished.",
)

_MAX_BATCH_S: Final = 3 * 3_600
"""Jobs that have run without a pause for longer than this are a service, not a batch."""

_MIN_LONG_RUNS: Final = 2
_MIN_SOLE_RUN_S: Final = 12 * 3_600
"""A single long run may have been a backfill, unless it lasted this long."""

_MIN_BUSY_SHARE: Final = 0.1
"""Jobs at a lower share of the last rate, such as a periodic one, do not prolong a run."""

_MAX_SIMILAR_RATIO: Final = 2
"""Two runs are similar if neither is more than this many times as long as the other."""


@rule
def judge(situation: Situation) -> Hold | None:
    change = situation.change
    cells = situation.surroundings.traffic.requests(change.track)
    ages_s = change.start_s - cells["start_s"]
    last = cells[(ages_s >= 0) & (ages_s < RECENT_STEPS * change.step_s)]
    if (
        change.track.series.operation
        or not has_flag(last, Flag.IS_JOB | Flag.IS_ORPHAN).all()
        or not _follows_pause(
            situation,
            is_polling=has_flag(last, Flag.IS_ORPHAN | Flag.IS_BACKGROUND).any(),
        )
        or _usually_runs_longer(situation)
    ):
        return None
    return Hold(RULE, _REASON(limit_s=_MAX_BATCH_S), change.alarm_s, is_final=True)


def _usually_runs_longer(situation: Situation) -> bool:
    """Return whether earlier days show a service, which has never finished this soon."""
    runs_s = _run_lengths_s(situation)
    is_long = runs_s > _MAX_BATCH_S
    long_s = runs_s[is_long]
    if len(long_s) < _MIN_LONG_RUNS and long_s.sum() < _MIN_SOLE_RUN_S:
        return False
    if is_long[-1]:
        return True  # The pause was only a brief interruption, such as a restart.
    length_s, short_s = runs_s[-1], runs_s[:-1][~is_long[:-1]]
    is_similar = (short_s * _MAX_SIMILAR_RATIO >= length_s) & (
        short_s <= length_s * _MAX_SIMILAR_RATIO
    )
    return bool(long_s.sum() > short_s.sum() and not is_similar.any())


def _run_lengths_s(situation: Situation) -> Array:
    """Return the lengths of the recent periods of work, ending with the one that has stopped."""
    change = situation.change
    first_s = (change.start_s - LEARNED_S) // PAST_STEP_S * PAST_STEP_S
    edges_s = np.arange(first_s, change.start_s + PAST_STEP_S + 1, PAST_STEP_S)
    weights = totals(situation.requests(first_s, change.start_s + 1), edges_s)
    is_busy = weights >= _MIN_BUSY_SHARE * PAST_STEP_S / change.usual_gap_s
    is_busy[-1] = True  # The stop cuts this step short.
    starts, ends = np.flatnonzero(np.diff(np.r_[0, is_busy, 0])).reshape(-1, 2).T
    lengths_s = (ends - starts) * PAST_STEP_S
    # A run that began before these steps may have been longer.
    return np.asarray(lengths_s[(starts > 0) | (lengths_s > _MAX_BATCH_S)])


def _follows_pause(situation: Situation, *, is_polling: object) -> bool:
    """Return whether the jobs have recently paused, except for an outage."""
    change, first_s = situation.change, situation.change.start_s - _MAX_BATCH_S
    past = situation.traffic(60, first_s, change.start_s)
    # The pause may also precede the first job, while other services were running.
    since_s = max(first_s, past.cells["start_s"].min(initial=change.start_s))
    if change.start_s - since_s < thresholds.MIN_SERVICE_PRESENCE_S:
        return True  # The data may begin with a batch.
    # If every earlier outage counted, one at the start would make all later batches outages.
    oldest_s = change.alarm_s - thresholds.LOOKBACK_STEPS * change.step_s
    outages = [each for each in situation.outages if each.closed_s > oldest_s]
    pause_s = change.wait_s
    if is_polling:
        # A worker that polls also pauses for a restart, but not as long as a script.
        pause_s, outages = max(pause_s, thresholds.MIN_SERVICE_PRESENCE_S), []
    own = past.requests(change.track)
    own = own[(own["start_s"] >= since_s) & (own["start_s"] <= change.start_s)]
    lasts_s = np.maximum.accumulate(np.append(since_s, last_starts_s(own)))[:-1]
    return any(
        not any(e.start_s - 60 <= at_s < e.progress.end_s for e in outages)
        for at_s in lasts_s[own["start_s"] - lasts_s >= pause_s].tolist()
    )
