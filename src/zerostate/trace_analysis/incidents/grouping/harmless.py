"""The rules that find slow requests harmless: scattered minor delays, and processes that warm up."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_LOST_RATIO,
    MOST_SHARE,
    NEARLY_ALL_SHARE,
    NOTICEABLE_S,
    QUIET_S,
    STALL_S,
    WARM_UP_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array

_WARM_UP_REQUESTS: Final = 5
"""The requests of each operation that load its code, however long after the start they come."""


_MIN_FADING_RATIO: Final = 1.5
"""A fault ends abruptly if at all, whereas the delay of a warm-up keeps falling."""


def hold_rule_of(timeline: Timeline, own: Sequence[Symptom]) -> str:
    """Return ``minor`` or ``warm_up`` if the requests in `own` deserve no incident, or else ''."""
    if _are_bystanders(timeline, own):
        return "minor"
    return "warm_up" if _is_warm_up(timeline, own) else ""


@rule
def _are_bystanders(timeline: Timeline, own: Sequence[Symptom]) -> bool:
    """Return whether minor delays were noticed only because something else was being diagnosed.

    They must also be unnoticeable, or leave a good part of their operations' requests unaffected.
    """
    loss = Loss(own)
    changes = [each.change for each in own if each.change]
    if not loss.is_minor or any(
        not each.track.is_pooled
        and loss.start_s - QUIET_S <= each.start_s
        and each.alarm_s <= loss.end_s + each.step_s
        for each in changes
    ):
        return False
    codes = {each.code for each in own}
    served = sum(len(timeline.during(code, loss.start_s, loss.end_s)) for code in codes)
    least_lost_s = MIN_LOST_RATIO * max(loss.end_s - loss.start_s, AFTERMATH_S) / 2
    is_slight = loss.delay_s < NOTICEABLE_S and loss.lost_s < least_lost_s
    return is_slight or len(loss.rows) < max(MIN_BASELINE, MOST_SHARE * served)


@rule
def _is_warm_up(timeline: Timeline, own: Sequence[Symptom]) -> bool:
    """Return whether only new processes were slow, mildly, and less so as they aged."""
    for each in own:
        # The spans cannot show what happens in the rest of a longer change.
        is_seen = each.change and each.change.progress.last_s <= timeline.end_s + 1
        is_mild = each.effect is Effect.SLOW and each.added_s < STALL_S
        if not (is_seen and is_mild):
            return False
    births_s = _births_s(timeline)
    ranks = [_ranks(timeline, each, births_s) for each in own]
    # An age of 1 is the end of the warm-up, by time or, where those are rare, by requests.
    parts = [
        np.minimum(_ages_s(each.rows, births_s) / WARM_UP_S, rank / _WARM_UP_REQUESTS)
        for each, rank in zip(own, ranks, strict=True)
    ]
    # The warm-up of a busy operation must not outnumber the fault of a rare one.
    for is_young in (each <= 1 for each in parts):
        if (~is_young).sum() >= MIN_BASELINE and is_young.mean() < MOST_SHARE:
            return False
    ages = np.concatenate(parts)
    count = np.count_nonzero(ages <= 1)
    if count < max(MIN_AFFECTED, MOST_SHARE * len(ages)):
        return False
    added_s = np.concatenate([each.rows["time_s"] - each.usual_s for each in own])
    by_age = np.argsort(ages, kind="stable")[:count]
    younger_s, older_s = map(median, np.array_split(added_s[by_age], 2))
    # The very first requests of each operation cannot show yet whether the delay falls.
    is_early = np.mean(np.concatenate(ranks) < MIN_AFFECTED) >= MOST_SHARE
    # The very first requests of a process may take longer.
    long_count = np.count_nonzero(added_s >= STALL_S)
    return bool(
        (is_early or younger_s >= _MIN_FADING_RATIO * older_s)
        and long_count < max(MIN_AFFECTED, (1 - NEARLY_ALL_SHARE) * len(added_s))
    )


def _ranks(timeline: Timeline, symptom: Symptom, births_s: Array) -> Array:
    """Return how many requests of its operation a new process had served before each row."""
    rows, served = symptom.rows, timeline.of(timeline.own(symptom.code))
    ranks = np.full(len(rows), np.inf)
    for origin in np.unique(rows["origin"][births_s[rows["origin"]] > -np.inf]):
        starts_s = served["request_start_s"][served["origin"] == origin]
        is_own = rows["origin"] == origin
        ranks[is_own] = np.searchsorted(starts_s, rows["request_start_s"][is_own])
    return ranks


def _births_s(timeline: Timeline) -> Array:
    """Return the time of each newly started process's first request, and -inf for older processes.

    The array is indexed by origin code. An extra last element serves the code -1, an unknown
    process.
    """
    births_s = np.full(len(timeline.origins) + 1, -np.inf)
    for service in timeline.services:
        rows = timeline.served({service}, -np.inf, np.inf)
        codes, firsts = np.unique(rows["origin"], return_index=True)
        # Every process serves its first request of the timeline at some point.
        is_new = firsts >= MIN_BASELINE * len(codes)
        births_s[codes[is_new]] = rows["start_s"][firsts[is_new]]
    return births_s


def _ages_s(rows: Array, births_s: Array) -> Array:
    """Return, for each observation, the age of the calling or the called process, whichever is less."""
    born_s = np.maximum(births_s[rows["origin"]], births_s[rows["callee"]])
    return np.asarray(rows["start_s"] - born_s)
