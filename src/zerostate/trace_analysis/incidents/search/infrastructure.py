"""The causes that lie between services and their callees: DNS, brokers and caches."""

from collections.abc import Iterator
from itertools import product
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom, fails_with
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.confinement import Confinement
from zerostate.trace_analysis.incidents.measure.saturation import host_of
from zerostate.trace_analysis.incidents.measure.scales import CALLS
from zerostate.trace_analysis.incidents.measure.statistics import (
    evidence,
    is_increase,
    median,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.search.context import SearchContext
from zerostate.trace_analysis.incidents.search.releases import release
from zerostate.trace_analysis.incidents.search.suspect import Mechanism, SuspectedCause
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    BASELINE_S,
    MIN_EVIDENCE,
    NEARLY_ALL_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.tables import conventions

NAME_RESOLUTION: Final = "name resolution"
BROKER: Final = "message broker"
"""Its name as a cause. The spans of messages are named after their queue, not their server."""

CONNECTION_ERRORS: Final = (
    r"(?i)connect|ECONN|ETIMEDOUT|broken pipe|unreachable|unavailable|not available"
    r"|no ?brokers|transport failure"
)
"""Matches the errors of a client that cannot reach its server, whatever it sends."""

UNREACHABLE_ERRORS: Final = rf"{CONNECTION_ERRORS}|timed? ?out"
"""Also matches timeouts, which prove the same only if they occur in a call to that server."""


_MIN_MISS_RISE: Final = 0.3


@rule
def name_resolution(context: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame DNS if several host names cannot be resolved. A single name may just be wrong."""

    def is_unresolved(symptom: Symptom) -> bool:
        return fails_with(context.timeline, symptom, conventions.NAME_RESOLUTION_ERRORS)

    if not is_unresolved(symptom := loss.core.main):
        return None
    failed = (e for e in context.losses if e.coincides(loss) and is_unresolved(e.main))
    if len({host_of(each.series.server) for each in failed}) <= 1:
        return None
    return SuspectedCause(symptom, NAME_RESOLUTION, Mechanism.NAME_RESOLUTION)


@rule
def broker(context: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame the broker if messages cannot be sent, because it cannot be reached."""
    timeline, symptom = context.timeline, loss.core.main
    if not fails_with(timeline, symptom, UNREACHABLE_ERRORS):
        return None
    is_queue = any(
        (each.signal, each.server) == (Signal.QUEUE, symptom.series.server)
        for each in timeline.series
    )
    return SuspectedCause(symptom, BROKER) if is_queue else None


@rule
def cache_misses(context: SearchContext) -> Iterator[tuple[Loss, SuspectedCause]]:
    """Blame a cache for database delays if far more of its lookups are now followed by a query."""
    calls = [
        each
        for each in context.losses
        if each.series.signal in (Signal.CALL, Signal.CONNECTION)
    ]
    proven: dict[Loss, SuspectedCause] = {}
    # Misses can only overload a database. One that fails no longer refills the cache.
    for loss in (each for each in calls if each.is_delay):
        for symptom in sorted(loss.symptoms, key=lambda each: -each.impact):
            if missed := _missed_cache(context.timeline, symptom):
                cache, proof = missed
                proven[loss] = SuspectedCause(
                    symptom, cache, Mechanism.CACHE_MISSES, (), proof
                )
                break
    # A release that bypasses a cache is no fault of the cache.
    proven = {loss: each for loss, each in proven.items() if not release(context, loss)}
    yield from proven.items()
    # The other users of the database suffer too.
    for (loss, suspect), other in product(proven.items(), calls):
        is_same_database = other.series.server == loss.series.server
        if is_same_database and other.coincides(loss) and loss.may_cause(other):
            yield (
                other,
                SuspectedCause(other.main, suspect.server, Mechanism.CACHE_MISSES),
            )


def _missed_cache(
    timeline: Timeline, symptom: Symptom
) -> tuple[str, Confinement] | None:
    def is_cache(server: str) -> bool:
        return server.partition(":")[0] in conventions.KEY_VALUE_SYSTEMS

    series, start_s = symptom.series, float(symptom.rows["request_start_s"][0])
    # The database may take a while to slow down.
    before_s = start_s - AFTERMATH_S - BASELINE_S, start_s - AFTERMATH_S
    ranges_s = (start_s, symptom.last_s), before_s

    def users(code: int) -> Array:
        return np.array([len(timeline.during(code, *each)) for each in ranges_s])

    # A miss costs the same queries as before. Many more are the work of new code.
    calls, usual_calls = (
        median(timeline.during(symptom.code, *each)["calls"]) for each in ranges_s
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
        # An operation reads through a cache only if nearly all its requests call it.
        if not lookups.all() or (lookups < NEARLY_ALL_SHARE * requests).any():
            continue
        queries = np.minimum(queries, lookups)
        share, usual = queries / lookups
        counts = [
            int(each) for each in (queries[0], lookups[0], queries[1], lookups[1])
        ]
        score = float(evidence(*counts))
        if share >= max(2 * usual, usual + _MIN_MISS_RISE) and score >= MIN_EVIDENCE:
            hits, size, other_hits, others = counts
            return cache.server, Confinement(hits, size, other_hits, others)
    return None
