"""Symptoms that their spans show to be no incident: stray requests, and processes that warm up."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.spans import Array
from zerostate.trace_analysis.changes.statistics import median
from zerostate.trace_analysis.changes.symptoms import Symptom
from zerostate.trace_analysis.changes.thresholds import (
    MAX_WARM_UP_DELAY_S,
    MIN_AFFECTED,
    MIN_BASELINE,
    WARM_UP_S,
)
from zerostate.trace_analysis.changes.timeline import Timeline
from zerostate.trace_analysis.changes.tracks import Effect

_MIN_YOUNG_SHARE: Final = 0.7
"""The other slow requests are the usual stalls."""

_MIN_FADING_RATIO: Final = 1.5
"""A fault ends abruptly if at all, whereas the delay of a warm-up keeps falling."""


def is_harmless(
    timeline: Timeline, own: Sequence[Symptom], found: Sequence[Symptom]
) -> bool:
    """Return whether the symptoms of one cause are no incident, given all that were found."""
    return _are_strays(timeline, own, found) or _is_warm_up(timeline, own)


def _are_strays(
    timeline: Timeline, own: Sequence[Symptom], found: Sequence[Symptom]
) -> bool:
    """Return whether there are only a few requests, and no more of their changes will follow."""

    def is_minor(symptom: Symptom) -> bool:
        change = symptom.change
        is_brief_slowdown = (
            change is not None
            and symptom.effect is Effect.SLOW
            and not change.is_open
            and change.progress.last_s <= timeline.end_s
            and symptom.rows["weight"].sum() < MIN_AFFECTED
        )
        return is_brief_slowdown or any(
            each.change is change and len(each.rows) >= MIN_AFFECTED for each in found
        )

    return sum(len(e.rows) for e in own) < MIN_AFFECTED and all(map(is_minor, own))


def _is_warm_up(timeline: Timeline, own: Sequence[Symptom]) -> bool:
    """Return whether only new processes were slow, mildly, and less so as they aged."""
    for each in own:
        # The spans cannot show what happens in the rest of a longer change.
        is_seen = each.change and each.change.progress.last_s <= timeline.end_s + 1
        is_mild = each.effect is Effect.SLOW and each.added_s < MAX_WARM_UP_DELAY_S
        if not (is_seen and is_mild):
            return False
    ages_s = _ages_s(np.concatenate([each.rows for each in own]), _births_s(timeline))
    count = np.count_nonzero(ages_s <= WARM_UP_S)
    if count < max(MIN_AFFECTED, _MIN_YOUNG_SHARE * len(ages_s)):
        return False
    added_s = np.concatenate([each.rows["time_s"] - each.usual_s for each in own])
    by_age = np.argsort(ages_s, kind="stable")[:count]
    younger_s, older_s = map(median, np.array_split(added_s[by_age], 2))
    return younger_s >= _MIN_FADING_RATIO * older_s


def _births_s(timeline: Timeline) -> Array:
    """Return the first request of each origin that joined its service, or else -inf.

    The last element stands for the origin -1.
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
    """Return the age of the younger of the processes on both sides of each row."""
    born_s = np.maximum(births_s[rows["origin"]], births_s[rows["callee"]])
    return np.asarray(rows["start_s"] - born_s)
