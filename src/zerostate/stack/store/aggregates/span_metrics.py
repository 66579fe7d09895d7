"""Span metrics: request counts, error counts and duration histograms."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from zerostate.stack.store.model.records import END_OF_TIME_NS, StoredSpan
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.store.model.service_identity import Service
from zerostate.units import NS_PER_S

MINUTE_NS: Final = 60 * NS_PER_S
"""The aggregation interval. Spans are assigned to a minute by start time."""

OTHER_OPERATIONS: Final = "(other operations)"
"""The name under which rare operations are merged if there are thousands."""

BUCKETS_PER_OCTAVE: Final = 64
"""Histogram buckets per power of two. Bucket midpoints have less than 1% error."""

MAX_DURATION_NS: Final = 2**53 - 1
"""Durations are clamped to this value (104 days), which floats represent exactly."""

RANK_TOLERANCE: Final = 1e-6
"""Absorbs the rounding errors in sums of weights, which differ between engines."""


def nearest_rank(cumulative: Sequence[float], ratio: float) -> int:
    """Return the index of the first cumulative weight that reaches `ratio` of the total.

    This defines quantiles in every API.
    """
    rank = ratio * cumulative[-1] - RANK_TOLERANCE
    return bisect_left(cumulative, rank, hi=len(cumulative) - 1)


def minutes_of(start_ns: int, end_ns: int) -> range:
    """Return the minutes that overlap a time range, which excludes its end."""
    return range(start_ns // MINUTE_NS, -(-end_ns // MINUTE_NS))


def bucket_of(duration_ns: int) -> int:
    """Return the histogram bucket index of a duration. Indices increase with duration."""
    duration_ns = max(duration_ns, 1)
    octave = duration_ns.bit_length() - 1
    return (octave - 1) * BUCKETS_PER_OCTAVE + (
        (duration_ns * BUCKETS_PER_OCTAVE) >> octave
    )


def bucket_lower_bound_ns(bucket: float) -> float:
    """Return the lower bound of `bucket`. Pass ``bucket + 0.5`` for the midpoint."""
    octave, offset = divmod(bucket, BUCKETS_PER_OCTAVE)
    return float(2**octave * (1 + offset / BUCKETS_PER_OCTAVE))


@dataclass(frozen=True, slots=True)
class Durations:
    """A sparse log-linear duration histogram with 1% relative error.

    Attributes:
        total_ns: The weighted sum of all durations.
        buckets: The indices of non-empty buckets, ascending; see `bucket_of`.
        counts: The total sampling weight of the spans in each bucket.
        is_estimate: Whether any span has a weight other than 1.
    """

    total_ns: int = 0
    buckets: tuple[int, ...] = ()
    counts: tuple[float, ...] = ()
    is_estimate: bool = False

    @property
    def weight(self) -> float:
        """The number of spans before sampling. Use this for rates and ratios."""
        return sum(self.counts)

    @property
    def span_count(self) -> int:
        """`weight`, rounded."""
        return round(self.weight)

    @classmethod
    def of(
        cls, durations_ns: Iterable[int], weights: Iterable[float] | None = None
    ) -> "Durations":
        values = list(durations_ns)
        factors = [1] * len(values) if weights is None else weights
        return cls.union(
            cls(round(value * weight), (bucket_of(value),), (weight,), weight != 1)
            for value, weight in zip(values, factors, strict=True)
        )

    @classmethod
    def union(cls, parts: Iterable["Durations"]) -> "Durations":
        histograms = list(parts)
        if len(histograms) == 1:
            return histograms[0]
        counts: defaultdict[int, float] = defaultdict(int)
        for histogram in histograms:
            pairs = zip(histogram.buckets, histogram.counts, strict=True)
            if counts:
                for bucket, count in pairs:
                    counts[bucket] += count
            else:
                counts.update(pairs)
        buckets = tuple(sorted(counts))
        return cls(
            sum(histogram.total_ns for histogram in histograms),
            buckets,
            tuple(map(counts.__getitem__, buckets)),
            any(histogram.is_estimate for histogram in histograms),
        )

    def scaled(self, ratio: float) -> "Durations":
        """Return the estimate that is a multiple of these counts."""
        counts = tuple(count * ratio for count in self.counts)
        total_ns = round(self.total_ns * ratio)
        return Durations(total_ns, self.buckets, counts, is_estimate=True)

    def quantiles_ns(self, ratios: Iterable[float]) -> list[float]:
        """Estimate the quantiles `ratios`. An empty histogram yields zeros."""
        if not self.counts:
            return [0.0 for _ in ratios]
        ranks = list(accumulate(self.counts))
        indices = (nearest_rank(ranks, ratio) for ratio in ratios)
        return [bucket_lower_bound_ns(self.buckets[index] + 0.5) for index in indices]

    def up_to(self, bounds_ns: Iterable[int]) -> list[int]:
        """Return the cumulative count for each upper bound, at bucket resolution."""
        ranks = [0, *accumulate(self.counts)]
        return [
            round(ranks[bisect_right(self.buckets, bucket_of(bound_ns))])
            for bound_ns in bounds_ns
        ]


@dataclass(frozen=True, slots=True, order=True)
class Exemplar:
    duration_ns: int
    trace_id: bytes
    span_id: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsQuery:
    """A query for aggregated span or call metrics.

    Attributes:
        service: A service name, which matches in every namespace, or a
            `Service.qualified_name`. None selects all services.
        environment: The deployment environment, or None for all.
        first_minute: The first minute of span start times, since the Unix epoch.
        last_minute: The last minute, inclusive.
        step_minutes: The step width, or None for a single step over the entire range.
        apart_minutes: For call metrics, the minimum margin around the range in which to
            search for the other span of a call.
        merges_operations: The store MAY merge all operations under an empty name.
        starts_ns: The start times to count, if they cover only a part of the first or the
            last minute. The store reads the spans of such a minute.
    """

    service: str | None = None
    environment: str | None = None
    first_minute: int = 0
    last_minute: int = END_OF_TIME_NS // MINUTE_NS
    step_minutes: int | None = None
    apart_minutes: int = 60
    merges_operations: bool = False
    starts_ns: range | None = None

    def selects(self, service: Service) -> bool:
        is_named = self.service in (None, service.name, service.qualified_name)
        return is_named and self.environment in (None, service.environment)

    def point_of(self, start_ns: int) -> int | None:
        """Return the first minute of the step containing `start_ns`; None if out of range."""
        minute = start_ns // MINUTE_NS
        if not self.first_minute <= minute <= self.last_minute:
            return None
        if self.starts_ns is not None and start_ns not in self.starts_ns:
            return None
        return self.step_of(minute)

    def step_of(self, minute: int) -> int:
        """Return the first minute of the step that contains a minute of the range."""
        if self.step_minutes is None:
            return self.first_minute
        return minute - (minute - self.first_minute) % self.step_minutes


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationMetrics:
    """Aggregated spans of one operation, kind and status in one time step.

    `minute` is the first minute of the step, since the Unix epoch. `kind` and `status` are
    OTLP values. Ties for `slowest` are broken arbitrarily.
    """

    minute: int
    service: str
    operation: str
    kind: int
    status: int
    durations: Durations
    slowest: Exemplar
    namespace: str = ""
    environment: str = ""

    @property
    def identity(self) -> Service:
        return Service(self.service, self.namespace, self.environment)

    @property
    def key(self) -> tuple[int, str, str, int, int]:
        """The grouping key within one namespace and environment."""
        return self.minute, self.service, self.operation, self.kind, self.status


def sorted_metrics(rows: Iterable[OperationMetrics]) -> tuple[OperationMetrics, ...]:
    return tuple(
        sorted(rows, key=lambda row: (row.key, row.namespace, row.environment))
    )


def operation_metrics(
    spans: Iterable[StoredSpan], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    """Aggregate `spans` for `query`. This is the reference implementation."""
    groups: defaultdict[
        tuple[int, Service, str, int, int], list[tuple[Exemplar, float]]
    ]
    groups = defaultdict(list)
    for row in spans:
        span, service = row.span, Service.of(row.origin.resource)
        minute = query.point_of(span.start_ns)
        if minute is not None and query.selects(service):
            key = minute, service, span.name, span.kind, span.status.code
            duration_ns = min(span.duration_ns, MAX_DURATION_NS)
            exemplar = Exemplar(duration_ns, span.trace_id, span.span_id)
            groups[key].append((exemplar, weight_of(span.trace_state)))
    return sorted_metrics(
        OperationMetrics(
            minute=minute,
            service=service.name,
            namespace=service.namespace,
            environment=service.environment,
            operation=operation,
            kind=kind,
            status=status,
            durations=Durations.of(
                (exemplar.duration_ns for exemplar, _ in samples),
                (weight for _, weight in samples),
            ),
            slowest=max(samples)[0],
        )
        for (minute, service, operation, kind, status), samples in groups.items()
    )
