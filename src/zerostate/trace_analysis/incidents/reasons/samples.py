"""The choice of the requests whose spans are read as evidence."""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.confinement import (
    EARLIEST,
    ComparedRequests,
)
from zerostate.trace_analysis.incidents.measure.saturation import ComparedRanges
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    CERTAIN_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array, by_start

_MAX_REQUESTS: Final = 80
"""Of the affected requests, and of the concurrent others. Half as many are earlier ones."""


class RequestSample(NamedTuple):
    """The requests that are examined as evidence, one per trace, in time order."""

    rows: Array
    requests: ComparedRequests

    @property
    def affected(self) -> Array:
        return np.asarray(self.rows[self.requests.is_affected])

    @property
    def healthy(self) -> Array:
        return np.asarray(self.rows[~self.requests.is_affected])


def sample_of(timeline: Timeline, symptoms: Sequence[Symptom]) -> RequestSample:
    """Sample the affected requests, and healthy ones of the same operations."""
    none = timeline.rows[:0]
    abnormal = np.concatenate([none, *(each.rows for each in symptoms)])["trace_low"]
    # Requests with minor delays suffer from the others, so they have nothing in common.
    symptoms = Loss(symptoms).core.symptoms if symptoms else ()
    affected = by_start(np.concatenate([none, *(each.rows for each in symptoms)]))
    concurrent, earlier = [none], [none]
    pools: dict[tuple[str, ...], list[Symptom]] = {}
    for each in symptoms:
        pools.setdefault(each.series[3:], []).append(each)
    for each in symptoms:
        pool = pools[each.series[3:]]
        first_s, last_s = min(e.start_s for e in pool), max(e.last_s for e in pool)
        # The baseline of a comparison may cover the same time as its selection.
        starts_s = each.baseline["start_s"]
        is_during = (starts_s >= first_s) & (starts_s <= last_s)
        rows = np.concatenate(
            [timeline.during(each.code, first_s, last_s), each.baseline[is_during]]
        )
        concurrent.append(rows[~(rows["request_failed"] | rows["request_rejected"])])
        earlier.append(each.baseline[~is_during])
    healthy = [np.concatenate(each) for each in (concurrent, earlier)]
    healthy = [e[~np.isin(e["trace_low"], abnormal)] for e in healthy]
    sample = _sample(affected, *healthy)
    if len(affected):
        ratio = len(np.unique(abnormal)) / len(np.unique(affected["trace_low"]))
        sample.requests.weights[sample.requests.is_affected] *= ratio
    return sample


def longest_sample(
    timeline: Timeline, service: str, ranges: ComparedRanges
) -> RequestSample:
    """Sample a service's longest requests during a fault, and earlier requests for comparison.

    Weights are shares of the total request time. The sample is empty unless the longest requests
    alone could have kept the service busy.
    """
    now, before = (timeline.served({service}, *each) for each in ranges)
    now = now[~(now["is_open_ended"] | now["is_orphan"]) & (now["weight"] == 1)]
    longest = now[np.argsort(-now["request_time_s"], kind="stable")[:_MAX_REQUESTS]]
    total_s, (start_s, end_s) = now["request_time_s"].sum(), ranges.during_s
    if longest["request_time_s"].sum() <= max(end_s - start_s, CERTAIN_SHARE * total_s):
        return _sample(now[:0], now[:0], now[:0])
    # The requests that cause a slowdown begin before the first one that suffers.
    rows, requests = _sample(
        longest, now[:0], before[before["start_s"] < start_s - AFTERMATH_S]
    )
    return RequestSample(
        rows, requests._replace(weights=rows["request_time_s"] / total_s)
    )


def _sample(affected: Array, concurrent: Array, earlier: Array) -> RequestSample:
    affected, concurrent, earlier = map(_one_per_trace, (affected, concurrent, earlier))
    # The requests nearest to the start show whether a value arrived with it.
    parts = [
        (affected[:EARLIEST], EARLIEST),
        (affected[EARLIEST:], _MAX_REQUESTS - EARLIEST),
        (concurrent, _MAX_REQUESTS),
        (earlier[-EARLIEST:], EARLIEST),
        (earlier[:-EARLIEST], _MAX_REQUESTS // 2 - EARLIEST),
    ]
    # Ranking by trace id is random, and independent of the order in which spans arrived.
    chosen = [
        rows[np.argsort(rows["trace_low"], kind="stable")[:count]]
        for rows, count in parts
    ]
    sizes = list(map(len, chosen))
    weights = [
        len(rows) / max(size, 1) for (rows, _), size in zip(parts, sizes, strict=True)
    ]
    rows = np.concatenate(chosen)
    order = np.argsort(rows["start_s"], kind="stable")
    requests = ComparedRequests(
        np.repeat([True, True, False, False, False], sizes)[order],
        np.repeat([False, False, False, True, True], sizes)[order],
        np.repeat(weights, sizes)[order],
        rows["series"][order],
    )
    return RequestSample(rows[order], requests)


def _one_per_trace(rows: Array) -> Array:
    """Keep the first row of each trace, because its others are no further evidence."""
    rows = by_start(rows)
    return np.asarray(rows[np.sort(np.unique(rows["trace_low"], return_index=True)[1])])
