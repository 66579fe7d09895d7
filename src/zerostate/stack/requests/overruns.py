"""The durations of endpoints whose operations outlast the requests that callers abandoned."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from zerostate.stack.store.aggregates.span_metrics import (
    RANK_TOLERANCE,
    Durations,
    Exemplar,
    bucket_lower_bound_ns,
    bucket_of,
)
from zerostate.trace_analysis.incidents.measure.request_counts import Key


def without_overruns(
    durations: Durations, slowest: Exemplar, counted: Iterable[tuple[Key, float]]
) -> tuple[Durations, Exemplar]:
    """Replace the duration of each abandoned operation by that of its request."""
    overruns = [(key, weight) for key, weight in counted if key.span_ns]
    if not overruns:
        return durations, slowest
    counts = defaultdict(float, zip(durations.buckets, durations.counts, strict=True))
    excess_ns = 0.0
    for key, weight in overruns:
        source = bucket_of(key.span_ns)
        target = bucket_of(key.request_ns)
        # The weight of a sample may exceed the spans that have its duration.
        moved = min(weight, counts[source])
        counts[source] -= moved
        counts[target] += moved
        excess_ns += moved * (key.span_ns - key.request_ns)
    buckets = sorted(each for each, count in counts.items() if count > RANK_TOLERANCE)
    if bucket_of(slowest.duration_ns) > buckets[-1]:
        longest_ns = round(bucket_lower_bound_ns(buckets[-1]))
        slowest = replace(slowest, duration_ns=longest_ns)
    corrected = replace(
        durations,
        total_ns=durations.total_ns - round(excess_ns),
        buckets=tuple(buckets),
        counts=tuple(counts[each] for each in buckets),
    )
    return corrected, slowest
