"""The choice of the anomalies to diagnose together, and of the minutes whose spans are read."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    EXPLAINED_S,
)

_MIN_BASELINE_MINUTES: Final = thresholds.BASELINE_S // 60
_BUSY_MINUTE_SPANS: Final = 100_000
"""Such a minute takes about a second to read, which delays the notification."""

_MAX_FURTHER_SPANS: Final = 30_000
"""A window grows on each side until it has enough requests, or that many more spans."""


def clusters(changes: Iterable[Change]) -> Iterator[list[Change]]:
    """Group detected changes that start close together in one environment, and so may share a cause."""
    by_environment = defaultdict(list)
    for change in sorted(changes, key=lambda each: (each.start_s, each.key)):
        by_environment[change.track.series.environment].append(change)
    for first, *others in by_environment.values():
        cluster, end_s = [first], reach_s(first)
        for change in others:
            age_s = change.start_s - cluster[0].start_s
            is_same_onset = change.start_s - cluster[-1].start_s <= thresholds.ONSET_S
            max_age_s = EXPLAINED_S * (1.5 if is_same_onset else 1)
            if change.start_s > end_s + AFTERMATH_S or age_s > max_age_s:
                yield cluster
                cluster, end_s = [], 0
            cluster.append(change)
            end_s = max(end_s, reach_s(change))
        yield cluster


def reach_s(change: Change) -> float:
    is_silent = change.track.effect is Effect.SILENT and change.is_open
    return np.inf if is_silent else change.progress.end_s


def window_s(cluster: Sequence[Change], counts: Mapping[int, int]) -> tuple[int, int]:
    """Return the time range whose spans are read to diagnose a group of related changes.

    It is aligned to minutes. `counts` has the spans per minute, which limit its length.
    """
    gaps_s = [e.usual_gap_s for e in cluster if e.track.effect is not Effect.SILENT]
    wanted_s = min(
        thresholds.EXPLAINED_REQUESTS * min(gaps_s, default=0), thresholds.DAY_S
    )
    further = int(wanted_s - EXPLAINED_S) // 60

    def extended(minute: int, direction: int) -> int:
        minutes = (minute + direction * (each + 1) for each in range(further))
        totals = accumulate(counts.get(each, 0) for each in minutes)
        return minute + direction * sum(each <= _MAX_FURTHER_SPANS for each in totals)

    first = extended(int(cluster[0].start_s - EXPLAINED_S) // 60, -1)
    is_frequent = wanted_s <= thresholds.BASELINE_S
    for minute in range(first, int(cluster[0].start_s // 60) - _MIN_BASELINE_MINUTES):
        following = range(minute + 1, minute + 1 + _MIN_BASELINE_MINUTES)
        if is_frequent and all(
            counts.get(each, 0) > _BUSY_MINUTE_SPANS for each in following
        ):
            first = minute + 1
    last = extended(int(cluster[-1].start_s + EXPLAINED_S) // 60, 1)
    end_s = min(max(map(reach_s, cluster)) + 2 * AFTERMATH_S, last * 60)
    return first * 60, int(end_s) // 60 * 60 + 60
