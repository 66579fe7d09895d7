"""The causes that several resources have in common: name resolution or a cache."""

from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.blame import Blame, Mechanism
from zerostate.trace_analysis.changes.contrast import Confinement
from zerostate.trace_analysis.changes.impact import Loss
from zerostate.trace_analysis.changes.measure.charges import Signal
from zerostate.trace_analysis.changes.measure.scales import CALLS
from zerostate.trace_analysis.changes.measure.spans import Array
from zerostate.trace_analysis.changes.measure.statistics import (
    evidence,
    is_increase,
    median,
)
from zerostate.trace_analysis.changes.measure.timeline import Timeline
from zerostate.trace_analysis.changes.saturation import host_of
from zerostate.trace_analysis.changes.symptoms import Symptom, fails_with
from zerostate.trace_analysis.changes.thresholds import (
    AFTERMATH_S,
    BASELINE_S,
    MIN_EVIDENCE,
)

NAME_RESOLUTION: Final = "name resolution"


_MIN_LOOKUP_SHARE: Final = 0.9
"""An operation reads through a cache if this share of its requests calls it."""

_MIN_MISS_RISE: Final = 0.3


def with_shared_causes(timeline: Timeline, blames: Sequence[Blame]) -> list[Blame]:
    """Replace the blames of the symptoms that a shared cause explains."""
    found = (*_name_resolution(timeline, blames), *_cache_misses(timeline, blames))
    shared = {id(each.symptom): each for each in found}
    return [shared.get(id(each.symptom), each) for each in blames]


def _overlap(one: Symptom, other: Symptom) -> bool:
    return Loss([one]).coincides(Loss([other]))


def _name_resolution(timeline: Timeline, blames: Sequence[Blame]) -> Iterator[Blame]:
    """Calls to several hosts fail because their names cannot be resolved."""
    found = [
        each.symptom
        for each in blames
        if fails_with(timeline, each.symptom, conventions.NAME_RESOLUTION_ERRORS)
    ]
    for symptom in found:
        hosts = {host_of(e.series.server) for e in found if _overlap(e, symptom)}
        if len(hosts) > 1:
            yield Blame(symptom, NAME_RESOLUTION, Mechanism.NAME_RESOLUTION)


def _cache_misses(timeline: Timeline, blames: Sequence[Blame]) -> Iterator[Blame]:
    """Requests that read a cache now query a database as well, which they seldom did."""
    calls = [
        each.symptom
        for each in blames
        if each.mechanism is not Mechanism.DEPLOYMENT
        and each.symptom.series.signal in (Signal.CALL, Signal.CONNECTION)
    ]
    found = [
        (each, *missed) for each in calls if (missed := _missed_cache(timeline, each))
    ]
    # The other users of the database suffer too. A symptom's own proof comes last, and wins.
    for symptom, cache, _ in found:
        for each in calls:
            if each.series.server == symptom.series.server and _overlap(each, symptom):
                yield Blame(each, cache, Mechanism.CACHE_MISSES)
    for symptom, cache, proof in found:
        yield Blame(symptom, cache, Mechanism.CACHE_MISSES, proof=proof)


def _missed_cache(
    timeline: Timeline, symptom: Symptom
) -> tuple[str, Confinement] | None:
    def is_cache(server: str) -> bool:
        return server.partition(":")[0] in conventions.KEY_VALUE_SYSTEMS

    series, start_s = symptom.series, symptom.start_s
    # The database may take a while to slow down.
    before_s = start_s - AFTERMATH_S - BASELINE_S, start_s - AFTERMATH_S
    periods_s = (start_s, symptom.last_s), before_s

    def users(code: int) -> Array:
        return np.array([len(timeline.during(code, *each)) for each in periods_s])

    # A miss costs the same queries as before. Many more are the work of new code.
    calls, usual_calls = (
        median(timeline.during(symptom.code, *each)["calls"]) for each in periods_s
    )
    if usual_calls and is_increase(calls, usual_calls, CALLS):
        return None
    for code, cache in enumerate(timeline.series):
        if (
            cache[:3] != series[:3]
            or not is_cache(cache.server)
            or is_cache(series.server)
        ):
            continue
        lookups, queries = users(code), users(symptom.code)
        requests = users(timeline.own(code))
        if not lookups.all() or (lookups < _MIN_LOOKUP_SHARE * requests).any():
            continue
        queries = np.minimum(queries, lookups)
        share, usual = queries / lookups
        counts = [
            int(each) for each in (queries[0], lookups[0], queries[1], lookups[1])
        ]
        score = float(evidence(*counts))
        if share >= max(2 * usual, usual + _MIN_MISS_RISE) and score >= MIN_EVIDENCE:
            hits, size, other_hits, others = counts
            proof = Confinement(hits, size, other_hits, others, score, is_new=False)
            return cache.server, proof
    return None
