"""What goes into a reader and what comes out of it."""

from dataclasses import dataclass, field
from typing import Final, Literal, TypeAlias

from zerostate.stack.otlp import Resource, Scope, Span
from zerostate.stack.traceql.syntax import Metrics, Spans
from zerostate.stack.traceql.tags import TagCondition

END_OF_TIME_NS: Final = 2**64 - 1
"""The latest start that OTLP can express."""

MAX_LINKS: Final = 1_000
"""Links returned for one trace: what a page can show."""

DEFAULT_SEARCH_TRACES: Final = 100
"""Traces a search returns unless told otherwise: Jaeger's default."""


DEFAULT_TIMEOUT_S: Final = 30.0
"""How long a search may take unless told otherwise."""


@dataclass(frozen=True, slots=True)
class Accepted:
    """What became of the spans of one request.

    Attributes:
        span_count: Spans stored.
        rejected_spans: Spans that cannot be stored.
        rejected_because: Why, for the sender; empty when there are none.
        is_repeated: Whether they had been stored before, when the same request came.
    """

    span_count: int
    rejected_spans: int = 0
    rejected_because: str = ""
    is_repeated: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class SpanOrigin:
    """What all spans of one scope of one resource have in common."""

    resource: Resource
    scope: Scope
    resource_schema_url: str
    scope_schema_url: str
    service_name: str


@dataclass(frozen=True, slots=True)
class StoredSpan:
    """A span and where it came from."""

    span: Span
    origin: SpanOrigin


@dataclass(frozen=True, slots=True)
class ServiceSpans:
    """How many spans of a trace are of one service, and how many of them failed."""

    service: str
    span_count: int
    error_count: int


@dataclass(frozen=True, slots=True)
class TraceSummary:
    """A trace in a few numbers.

    Attributes:
        start_ns: When its first span began.
        end_ns: When its last span ended.
        services: Its spans by service, sorted.
        orphan_count: Spans whose parent is not stored.
        root: Service and name of the earliest span without a parent; None when there is
            none.
        root_duration_ns: How long that span took.
    """

    start_ns: int
    end_ns: int
    services: tuple[ServiceSpans, ...]
    orphan_count: int = 0
    root: tuple[str, str] | None = None
    root_duration_ns: int = 0

    @property
    def span_count(self) -> int:
        """How many spans the trace has."""
        return sum(one.span_count for one in self.services)


@dataclass(frozen=True, slots=True)
class Trace:
    """The stored spans of one trace, without duplicates, by start and span id.

    May be incomplete: a parent that was never exported is simply not there.

    Attributes:
        trace_id: Its id.
        spans: They; none if there is a summary.
        summary: What they add up to, where `TraceQuery.summarised` asked for no more.
    """

    trace_id: bytes
    spans: tuple[StoredSpan, ...]
    summary: TraceSummary | None = None

    @property
    def start_ns(self) -> int:
        """When the first span began."""
        return self.summary.start_ns if self.summary else self.spans[0].span.start_ns


@dataclass(frozen=True, slots=True, order=True)
class Operation:
    """A span name of a service, with its kind (a number of `SpanKind`)."""

    name: str
    kind: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceQuery:
    """Which traces to find: those with one span that meets every condition.

    Attributes:
        traceql: What selects spans by TraceQL, looking at the whole trace; None for all.
        service: Its resource's service name; None for any.
        operation: The span's name; None for any.
        tags: Conditions on its attributes, all of which must hold.
        start_min_ns: The earliest start, inclusive.
        start_max_ns: The latest start, inclusive.
        duration_min_ns: The shortest duration, inclusive; None for any.
        duration_max_ns: The longest duration, inclusive; None for any.
        limit: The most traces to return, at least 1.
        after: Where the page before this one ended: the first start and the id of its
            last trace; of its last span, where spans are looked for.
        longest_first: Whether the order is that of the longest spans that meet it, not
            of the newest ones. `after` has no meaning then.
        outlined: Whether the spans of traces MAY come without attributes, events and
            links of their own, which lists of traces have no use for.
        summarised: Whether traces MAY come as a `Trace.summary` without spans.
        timeout_s: Seconds after which what was found by then is returned.
    """

    traceql: Spans | None = None
    service: str | None = None
    operation: str | None = None
    tags: tuple[TagCondition, ...] = field(default=())
    start_min_ns: int = 0
    start_max_ns: int = END_OF_TIME_NS
    duration_min_ns: int | None = None
    duration_max_ns: int | None = None
    limit: int = DEFAULT_SEARCH_TRACES
    after: tuple[int, bytes] | None = None
    longest_first: bool = False
    outlined: bool = False
    summarised: bool = False
    timeout_s: float = DEFAULT_TIMEOUT_S


@dataclass(frozen=True, slots=True)
class TracePage:
    """Some of the traces that a query describes.

    Attributes:
        traces: They, newest first.
        is_partial: The time for the query ran out, and there may be more, newer ones
            among them.
    """

    traces: tuple[Trace, ...]
    is_partial: bool = False


@dataclass(frozen=True, slots=True)
class SpanPage:
    """Some of the spans that a query describes.

    Attributes:
        spans: They, newest first.
        is_partial: The time for the query ran out, and there may be more, newer ones
            among them.
    """

    spans: tuple[StoredSpan, ...]
    is_partial: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class SeriesQuery:
    """What to compute from the spans that started in a range, step by step.

    Attributes:
        metrics: How, by TraceQL.
        start_ns: Where the first step begins.
        end_ns: Where the last one ends at the latest, exclusive.
        step_ns: How long each takes, at least 1.
        timeout_s: Seconds after which what was computed by then is returned.
    """

    metrics: Metrics
    start_ns: int
    end_ns: int
    step_ns: int
    timeout_s: float = DEFAULT_TIMEOUT_S

    @property
    def step_count(self) -> int:
        """How many steps there are; the last may be shorter."""
        return max(0, -((self.start_ns - self.end_ns) // self.step_ns))


Label: TypeAlias = str | float | None
"""What spans of a group have in common; None if they lack it."""

Labels: TypeAlias = tuple[tuple[str, Label], ...]
"""Labels by what they are of."""


@dataclass(frozen=True, slots=True)
class MetricSeries:
    """One number for each step.

    Attributes:
        labels: What the spans behind it have in common.
        values: The numbers, where there are any. Durations are in seconds.
    """

    labels: Labels
    values: tuple[float | None, ...]


@dataclass(frozen=True, slots=True)
class SeriesPage:
    """What a `SeriesQuery` asks for.

    Attributes:
        series: The series, by their labels.
        is_partial: The time for the query ran out, and the first steps are missing.
    """

    series: tuple[MetricSeries, ...]
    is_partial: bool = False


@dataclass(frozen=True, slots=True, order=True)
class TraceLink:
    """A link between a span of the trace asked for and a span of another.

    Attributes:
        direction: ``out`` when the trace asked for holds the link, ``in`` when the
            other trace does.
        trace_id: The other trace, which need not be stored.
        span_id: The span at the other end, in the other trace.
        own_span_id: The span at this end, in the trace asked for.
    """

    direction: Literal["in", "out"]
    trace_id: bytes
    span_id: bytes
    own_span_id: bytes


@dataclass(frozen=True, slots=True, order=True)
class Dependency:
    """How often spans of service `child` had a parent of service `parent`."""

    parent: str
    child: str
    call_count: int
