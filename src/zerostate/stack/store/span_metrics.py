"""What many spans add up to: how many there were, how many failed, how long they took."""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from zerostate.stack.store.records import END_OF_TIME_NS, StoredSpan
from zerostate.units import NS_PER_S

MINUTE_NS: Final = 60 * NS_PER_S
"""Spans are added up by the minute in which they started."""

OTHER_OPERATIONS: Final = "(other operations)"
"""Stands for operations that hardly recur, where there are thousands."""

BUCKETS_AN_OCTAVE: Final = 64
"""Buckets between a duration and twice that. The middle of a bucket differs from each
duration in it by less than 1 %."""

MAX_DURATION_NS: Final = 2**53 - 1
"""What longer durations count as, 104 days: up to there, floats are exact."""


def bucket_of(duration_ns: int) -> int:
    """Return the number of the bucket that holds a duration; longer ones have higher numbers."""
    duration_ns = max(duration_ns, 1)
    octave = duration_ns.bit_length() - 1
    return (octave - 1) * BUCKETS_AN_OCTAVE + (
        (duration_ns * BUCKETS_AN_OCTAVE) >> octave
    )


def bucket_begin_ns(bucket: float) -> float:
    """Return where a bucket begins; that of half a bucket more is its middle."""
    octave, place = divmod(bucket, BUCKETS_AN_OCTAVE)
    return float(2**octave * (1 + place / BUCKETS_AN_OCTAVE))


@dataclass(frozen=True, slots=True)
class Durations:
    """How long some spans took, exact to 1 %.

    Attributes:
        total_ns: All durations together, exactly.
        buckets: Numbers of buckets, see `bucket_of`, in ascending order.
        counts: How many spans are in each of them.
    """

    total_ns: int = 0
    buckets: tuple[int, ...] = ()
    counts: tuple[int, ...] = ()

    @property
    def span_count(self) -> int:
        """How many spans there were."""
        return sum(self.counts)

    @classmethod
    def of(cls, durations_ns: Iterable[int]) -> "Durations":
        """Return what some durations add up to."""
        given = list(durations_ns)
        found = sorted(Counter(map(bucket_of, given)).items())
        return cls(sum(given), tuple(b for b, _ in found), tuple(n for _, n in found))

    @classmethod
    def union(cls, parts: Iterable["Durations"]) -> "Durations":
        """Return the durations of all `parts` together."""
        given = list(parts)
        if len(given) == 1:
            return given[0]
        counts: Counter[int] = Counter()
        for one in given:
            for bucket, count in zip(one.buckets, one.counts, strict=True):
                counts[bucket] += count
        return cls(
            sum(one.total_ns for one in given),
            tuple(sorted(counts)),
            tuple(counts[bucket] for bucket in sorted(counts)),
        )

    def quantiles_ns(self, ratios: Iterable[float]) -> list[float]:
        """Return what each part of the spans did not exceed; 0 without spans."""
        if not self.counts:
            return [0.0 for _ in ratios]
        ranks = list(accumulate(self.counts))
        last = len(ranks) - 1
        places = (bisect_left(ranks, ratio * ranks[-1], hi=last) for ratio in ratios)
        return [bucket_begin_ns(self.buckets[at] + 0.5) for at in places]

    def up_to(self, bounds_ns: Iterable[int]) -> list[int]:
        """Return how many spans took no longer than each bound, to the bucket."""
        ranks = [0, *accumulate(self.counts)]
        return [
            ranks[bisect_right(self.buckets, bucket_of(bound_ns))]
            for bound_ns in bounds_ns
        ]


@dataclass(frozen=True, slots=True, order=True)
class Exemplar:
    """One of the spans that were added up."""

    duration_ns: int
    trace_id: bytes
    span_id: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsQuery:
    """Which spans to add up.

    Attributes:
        service: Their service; None for all.
        first_minute: The first minute, counted from 1970, in which they started.
        last_minute: The last one.
        step_minutes: How many minutes are one point in time; None for all of them.
        apart_minutes: For calls between services: how long before or after these minutes
            the other end may have started, at least.
    """

    service: str | None = None
    first_minute: int = 0
    last_minute: int = END_OF_TIME_NS // MINUTE_NS
    step_minutes: int | None = None
    apart_minutes: int = 60

    def point_of(self, start_ns: int) -> int | None:
        """Return the first minute of a span's point in time; None if it is not asked for."""
        minute = start_ns // MINUTE_NS
        if not self.first_minute <= minute <= self.last_minute:
            return None
        if self.step_minutes is None:
            return self.first_minute
        return minute - (minute - self.first_minute) % self.step_minutes


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationMetrics:
    """What the spans of one operation, kind and status add up to at a point in time.

    Attributes:
        minute: The point's first minute, counted from 1970.
        service: The service.
        operation: The name of the spans.
        kind: Their kind, as in OTLP.
        status: Their status, as in OTLP; 2 is an error.
        durations: How many there were, and how long they took.
        slowest: The one that took longest, or one of them.
    """

    minute: int
    service: str
    operation: str
    kind: int
    status: int
    durations: Durations
    slowest: Exemplar

    @property
    def key(self) -> tuple[int, str, str, int, int]:
        """What these spans have in common; metrics are sorted by it."""
        return self.minute, self.service, self.operation, self.kind, self.status


def operation_metrics(
    spans: Iterable[StoredSpan], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    """Return the answer to `query` over `spans`, one after the other."""
    found: defaultdict[tuple[int, str, str, int, int], list[Exemplar]]
    found = defaultdict(list)
    for row in spans:
        span, service = row.span, row.origin.service_name
        minute = query.point_of(span.start_ns)
        if minute is not None and query.service in (None, service):
            key = minute, service, span.name, span.kind, span.status.code
            length_ns = min(span.duration_ns, MAX_DURATION_NS)
            found[key].append(Exemplar(length_ns, span.trace_id, span.span_id))
    return tuple(
        OperationMetrics(
            minute=minute,
            service=service,
            operation=operation,
            kind=kind,
            status=status,
            durations=Durations.of(one.duration_ns for one in some),
            slowest=max(some),
        )
        for (minute, service, operation, kind, status), some in sorted(found.items())
    )
