"""The queries behind findings and error groups, which a live view repeats every few seconds."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol, TypeAlias

import pyarrow as pa

from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.evaluation.span_classes import SpanClasses
from zerostate.stack.store.model.records import Trace, TraceQuery
from zerostate.stack.traceql.syntax import (
    Attribute,
    Expression,
    Field,
    Filter,
)
from zerostate.trace_analysis.labels.trace_title import Title

TIMEOUT: Final = "analysis timeout"
"""The cause of the omission that `newest_traces` and `split` report when they time out."""


class SpanRange(NamedTuple):
    """The spans that match a condition and start in an inclusive range."""

    condition: Expression | None
    first_ns: int
    last_ns: int

    def query(self, limit: int) -> TraceQuery:
        return TraceQuery(
            traceql=Filter(self.condition),
            start_min_ns=self.first_ns,
            start_max_ns=self.last_ns,
            limit=limit,
        )


class TraceSize(NamedTuple):
    """Totals of a trace, which change when it gains a span or a more complete copy of one."""

    span_count: int
    total_ns: float


class Population(NamedTuple):
    """Spans, by sampling weight. The median is within about 1 %.

    Spans within 0.2 % of the time range from one of its ends may be misplaced.
    """

    weight: float = 0
    median_ns: int = 0
    mean_start_ns: float = 0


class Sample(NamedTuple):
    """Traces, and the number for which each stands. It is infinite after a timeout."""

    trace_ids: list[bytes]
    weight: float

    @property
    def is_complete(self) -> bool:
        return self.weight == 1


class TraceValues(NamedTuple):
    """The traces that have some spans, and the values of attributes on any of their spans.

    Attributes:
        counts: The id of each trace, the number of those spans, and of those that are marked.
        values: A table of `values_schema`.
        is_complete: Whether neither has reached `MAX_VALUE_ROWS`.
    """

    counts: Sequence[tuple[bytes, int, int]]
    values: pa.Table
    is_complete: bool


MAX_VALUE_ROWS: Final = 1_000_000
"""These take a few seconds, and about 400 MB."""

Fields: TypeAlias = Mapping[str, Attribute | Field]
"""Fields of spans, by the name of their column."""


class Analysis(Protocol):
    @property
    def generation(self) -> int:
        """A number that changes when data is deleted on request."""

    async def newest_traces(self, spans: SpanRange, limit: int) -> list[bytes]:
        """Return the ids of the newest traces that have one of `spans`."""

    async def sampled_traces(self, spans: SpanRange, limit: int) -> Sample:
        """Return a uniform sample of the traces that have one of `spans`.

        It consists of the traces whose ids have the lowest hashes, so it changes little when
        the time range moves. It is empty on timeout.
        """

    async def sampled_spans(
        self, spans: SpanRange, limit: int
    ) -> list[tuple[bytes, bytes]]:
        """Return the trace and span ids of up to `limit` of `spans`, in the order of `sampled_traces`.

        Raises:
            QueryDeadlineError: The query timed out.
        """

    async def sizes(self, trace_ids: Sequence[bytes]) -> dict[bytes, TraceSize]:
        """Return the sizes of the stored traces among `trace_ids`."""

    async def titles(self, trace_ids: Sequence[bytes]) -> dict[bytes, Title]:
        """Return the titles of those traces whose root span is stored."""

    async def traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        """Load the stored traces among `trace_ids`."""

    async def classes(self, spans: SpanRange, timeout_s: float) -> SpanClasses:
        """Return at least the classes of the notable ones of `spans`, or mark the result as incomplete."""

    async def split(
        self, spans: SpanRange, by: Expression | None
    ) -> tuple[Population, Population]:
        """Return the spans that match `by` and those that do not; both empty on timeout."""

    async def distinct(
        self, spans: SpanRange, strings: Fields, numbers: Fields, limit: int
    ) -> pa.Table:
        """Return up to `limit` distinct combinations of the values of `spans`, in any order.

        The columns are those of `distinct_schema`, and null where a span has no such value.

        Raises:
            QueryDeadlineError: The query timed out.
            TooManySpansError: The combinations exceed the engine's memory.
        """

    async def trace_values(
        self,
        spans: SpanRange,
        marked: Expression | None,
        keys: Sequence[str],
        timeout_s: float,
    ) -> TraceValues:
        """Count `spans` by trace, and read the span attributes `keys` of those traces as text.

        Raises:
            QueryDeadlineError: The query timed out.
            TooManySpansError: The traces exceed the engine's memory.
        """


def values_schema(keys: Sequence[str]) -> pa.Schema:
    """Return the columns for each span that has one of `keys`. The others are null."""
    own = {"trace_id": pa.binary(), "start_ns": pa.int64(), "service": pa.string()}
    return pa.schema(own | dict.fromkeys(keys, pa.string()))


def distinct_schema(strings: Fields, numbers: Fields) -> pa.Schema:
    return pa.schema(
        dict.fromkeys(strings, pa.string()) | dict.fromkeys(numbers, pa.float64())
    )


def report_timeout() -> None:
    report_omission(TIMEOUT, "a query timed out; narrow the time range")
