"""Query and result types of the span store."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple, TypeAlias

from zerostate.stack.otlp import Resource, Scope, Span
from zerostate.stack.store.model.coverage import Coverage
from zerostate.stack.traceql.syntax import Expression, Metrics, SpansetExpression
from zerostate.stack.traceql.tags import TagCondition

END_OF_TIME_NS: Final = 2**64 - 1

MAX_LINKS: Final = 1_000
"""Maximum number of links returned per trace; the web UI cannot usefully show more."""

DEFAULT_SEARCH_TRACES: Final = 100
"""Default search limit, the same as Jaeger's."""


DEFAULT_TIMEOUT_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class Accepted:
    """The outcome of one export request.

    Attributes:
        rejected_because: The error message for the client; empty if no span was rejected.
        is_repeated: Whether the request was a duplicate of one already stored.
    """

    span_count: int
    rejected_spans: int = 0
    rejected_because: str = ""
    is_repeated: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class SpanOrigin:
    """The resource and instrumentation scope shared by a group of spans.

    If `is_stringified`, the store keeps attribute values as strings, and arrays as JSON.
    """

    resource: Resource
    scope: Scope
    resource_schema_url: str
    scope_schema_url: str
    service_name: str
    is_stringified: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class StoredSpan:
    span: Span
    origin: SpanOrigin


@dataclass(frozen=True, slots=True)
class ServiceSpans:
    service: str
    span_count: int
    error_count: int


@dataclass(frozen=True, slots=True)
class TraceSummary:
    """Summary statistics of a trace.

    Attributes:
        start_ns: The earliest span start time.
        end_ns: The latest span end time.
        services: Span counts per service, sorted by name.
        orphan_count: The number of spans whose parent is not stored.
        root: The service and name of the earliest root span, or None if there is none.
        root_duration_ns: The duration of that root span.
        is_partial: Whether it was not sampled, and has only failed or slow work.
    """

    start_ns: int
    end_ns: int
    services: tuple[ServiceSpans, ...]
    orphan_count: int = 0
    root: tuple[str, str] | None = None
    root_duration_ns: int = 0
    is_partial: bool = False

    @property
    def span_count(self) -> int:
        return sum(service.span_count for service in self.services)


@dataclass(frozen=True, slots=True)
class Trace:
    """The stored spans of one trace, deduplicated and sorted by start time and span id.

    The trace may be incomplete, for example if a parent span was never exported. If
    `TraceQuery.summarised` allows it, `summary` may be set and `spans` empty.
    `omitted_spans` counts the spans that `TraceQuery.truncated` left out.
    """

    trace_id: bytes
    spans: tuple[StoredSpan, ...]
    summary: TraceSummary | None = None
    omitted_spans: int = 0

    @property
    def start_ns(self) -> int:
        return self.summary.start_ns if self.summary else self.spans[0].span.start_ns


@dataclass(frozen=True, slots=True, order=True)
class Operation:
    name: str
    kind: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceQuery:
    """A trace search. A trace matches if one of its spans matches every condition.

    Attributes:
        traceql: A TraceQL spanset expression, evaluated on the entire trace.
        service: The service name, or None for any.
        operation: The span name, or None for any.
        tags: Attribute conditions, all of which must match.
        start_min_ns: The earliest span start time, inclusive.
        start_max_ns: The latest span start time, inclusive.
        end_min_ns: The earliest span end time, inclusive; see `matching.overlapping`.
        duration_min_ns: The minimum span duration, inclusive.
        duration_max_ns: The maximum span duration, inclusive.
        limit: The maximum number of results, at least 1.
        after: The pagination cursor: the start time and id of the last trace on the
            previous page, or of the last span in a span search.
        longest_first: Order by the longest matching span instead of by start time.
            `after` is then ignored.
        outlined: The store MAY omit span attributes, events and links, which trace
            lists do not need.
        summarised: The store MAY return `Trace.summary` instead of spans.
        timeout_s: The timeout, after which a partial result is returned.
        truncated: If the traces exceed the memory for results, the store MAY omit the
            latest spans of the largest ones instead of rejecting the query.
    """

    traceql: SpansetExpression | None = None
    service: str | None = None
    operation: str | None = None
    tags: tuple[TagCondition, ...] = field(default=())
    start_min_ns: int = 0
    start_max_ns: int = END_OF_TIME_NS
    end_min_ns: int = 0
    duration_min_ns: int | None = None
    duration_max_ns: int | None = None
    limit: int = DEFAULT_SEARCH_TRACES
    after: tuple[int, bytes] | None = None
    longest_first: bool = False
    outlined: bool = False
    summarised: bool = False
    timeout_s: float = DEFAULT_TIMEOUT_S
    truncated: bool = False


@dataclass(frozen=True, slots=True)
class TracePage:
    """One page of traces, newest first.

    If `is_partial`, the query timed out and matches may be missing, including newer ones.
    """

    traces: tuple[Trace, ...]
    is_partial: bool = False


@dataclass(frozen=True, slots=True)
class SpanPage:
    """One page of spans, newest first. See `TracePage` for `is_partial`."""

    spans: tuple[StoredSpan, ...]
    is_partial: bool = False


class InferredWeight(NamedTuple):
    """A factor for the weight of the spans that start in a range and meet a condition."""

    condition: Expression
    starts_ns: range
    weight: float


@dataclass(frozen=True, slots=True, kw_only=True)
class SeriesQuery:
    """A TraceQL metrics range query over span start times in [`start_ns`, `end_ns`).

    `step_ns` is at least 1. After `timeout_s`, a partial result is returned. With
    `extrapolate`, each span counts with its recorded sampling weight, times the first of
    `inferred_weights` that applies. With `by_end`, the range and
    the steps apply to end times, which ``compare()`` does not support. ``rate()``
    divides by the part of each step that is within `coverage`.

    With `sample_spans`, the store MAY draw about that many spans of each group, and return
    them as `SeriesPage.samples`. It then estimates the series of ``compare()`` from them,
    and omits those of other functions.
    """

    metrics: Metrics
    start_ns: int
    end_ns: int
    step_ns: int
    timeout_s: float = DEFAULT_TIMEOUT_S
    extrapolate: bool = False
    inferred_weights: tuple[InferredWeight, ...] = ()
    by_end: bool = False
    coverage: Coverage = field(default_factory=Coverage)
    sample_spans: int = 0

    @property
    def step_count(self) -> int:
        """The number of steps. The last step may be shorter than `step_ns`."""
        return max(0, -((self.start_ns - self.end_ns) // self.step_ns))


Label: TypeAlias = str | float | None
"""A label value, or None if the spans lack the grouping field."""

Labels: TypeAlias = tuple[tuple[str, Label], ...]


def is_in_groups(series: Labels, groups: Collection[Labels]) -> bool:
    """Return whether a series is computed from any of some groups of a ``by`` clause."""
    # A series starts with its group's labels; an ungrouped operand has none.
    return any(series[:size] in groups for size in range(len(series) + 1))


@dataclass(frozen=True, slots=True)
class MetricSeries:
    """A time series with one value per step, None where it has no data.

    Durations are in seconds.
    """

    labels: Labels
    values: tuple[float | None, ...]


class SampledSpan(NamedTuple):
    trace_id: bytes
    span_id: bytes
    kind: int
    """Distinguishes a server span from a client span with the same id."""


@dataclass(frozen=True, slots=True)
class SpanSample:
    """A sample of a group of spans.

    Attributes:
        ids: The sampled spans. Any prefix is a sample too.
        stored_spans: The size of the group.
        is_complete: Whether it has all spans of the group.
        is_of_large_range: Whether other spans would cost much more to load than these.
        is_weighted: Whether any span of the query has a sampling weight other than 1.
    """

    ids: tuple[SampledSpan, ...]
    stored_spans: int
    is_complete: bool
    is_of_large_range: bool
    is_weighted: bool


@dataclass(frozen=True, slots=True)
class SeriesPage:
    """Series sorted by label.

    Attributes:
        is_partial: Whether a timeout cut off the earliest steps.
        estimated: The steps and ``by`` labels in which `SeriesQuery.extrapolate` applied
            a weight other than 1. Not reported for ``compare()``.
        samples: The samples by the group names of ``compare()``. For other functions, all
            spans belong to the selection.
    """

    series: tuple[MetricSeries, ...]
    is_partial: bool = False
    estimated: frozenset[tuple[int, Labels]] = frozenset()
    samples: Mapping[str, SpanSample] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True, order=True)
class TraceLink:
    """A span link between the queried trace and another trace.

    Attributes:
        direction: ``out`` if the queried trace holds the link, ``in`` if the other does.
        trace_id: The id of the other trace, which need not be stored.
        span_id: The span in the other trace.
        own_span_id: The span in the queried trace.
    """

    direction: Literal["in", "out"]
    trace_id: bytes
    span_id: bytes
    own_span_id: bytes


@dataclass(frozen=True, slots=True, order=True)
class Dependency:
    """The number of spans in service `child` whose parent is in service `parent`."""

    parent: str
    child: str
    call_count: int
