"""The queries behind findings and error groups, which a live view repeats every few seconds."""

import asyncio
import statistics
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple, Protocol, TypeAlias, final

import pyarrow as pa

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.aggregates.failure_shapes import failed_traces_of
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.result_memory import TooManySpansError
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.evaluation import TraceTree, values
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.evaluation.span_classes import SpanClasses, class_of, notable
from zerostate.stack.store.evaluation.values import numbers as numeric
from zerostate.stack.store.model.records import SeriesQuery, Trace, TraceQuery
from zerostate.stack.store.model.summaries import trace_title
from zerostate.stack.traceql.syntax import (
    Attribute,
    Expression,
    Field,
    Filter,
    Intrinsic,
    MetricsFunction,
    SeriesExpression,
    SpansetExpression,
    Type,
    Unary,
)
from zerostate.trace_analysis.labels.trace_title import Title
from zerostate.units import NS_PER_S

TIMEOUT: Final = "analysis timeout"
"""The cause of the omission that `newest_traces` and `split` report when they time out."""

_MAX_FAILED_SPANS: Final = 10_000
"""Maximum number of failed spans that `PlainAnalysis` loads."""

_MAX_SAMPLED_SPANS: Final = 100_000
"""Maximum number of spans from whose traces `PlainAnalysis` draws a sample."""

RANK_FACTORS: Final = {4: 0x85EBCA6B, 12: 0x9E3779B1}
"""The factor of the four bytes at each offset of a trace id; see `sample_rank`."""

_STEPS: Final = 12
_COUNT: Final = MetricsFunction("count_over_time", None, (), ())
_MEDIAN: Final = MetricsFunction(
    "quantile_over_time", Field(Intrinsic.DURATION), (0.5,), ()
)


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
    trace_ids: list[bytes]
    is_complete: bool
    """Whether it has every trace."""


Fields: TypeAlias = Mapping[str, Attribute | Field]
"""Fields of spans, by the name of their column."""

FailedTraces: TypeAlias = tuple[pa.Table, bool]
"""A table of `failure_shapes.SCHEMA`, newest first, and whether older traces may be missing."""


class Analysis(Protocol):
    @property
    def generation(self) -> int:
        """A number that changes when data is deleted on request."""

    async def newest_traces(self, spans: SpanRange, limit: int) -> list[bytes]:
        """Return the ids of the newest traces that have one of `spans`."""

    async def sampled_traces(self, spans: SpanRange, limit: int) -> Sample:
        """Return a uniform sample of the traces that have one of `spans`.

        It consists of the traces with the lowest `sample_rank`, so it changes little when
        the time range moves. It is empty on timeout.
        """

    async def sizes(self, trace_ids: Sequence[bytes]) -> dict[bytes, TraceSize]:
        """Return the sizes of the stored traces among `trace_ids`."""

    async def titles(self, trace_ids: Sequence[bytes]) -> dict[bytes, Title]:
        """Return the titles of those traces whose root span is stored."""

    async def traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        """Load the stored traces among `trace_ids`."""

    async def failed_traces(
        self, spans: SpanRange, limit: int, timeout_s: float
    ) -> FailedTraces:
        """Return the shapes of the traces of `spans`, which must select only failed spans."""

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


def distinct_schema(strings: Fields, numbers: Fields) -> pa.Schema:
    return pa.schema(
        dict.fromkeys(strings, pa.string()) | dict.fromkeys(numbers, pa.float64())
    )


def sample_rank(trace_id: bytes) -> int:
    """Return a hash that all backends can compute, and that also shuffles sequential ids."""
    words = (
        int.from_bytes(trace_id[at : at + 4]) * f for at, f in RANK_FACTORS.items()
    )
    return sum(words) % 2**32


def report_timeout() -> None:
    report_omission(TIMEOUT, "a query timed out; narrow the time range")


@final
class PlainAnalysis:
    """The reference implementation, for any `Reader`."""

    generation: Final = 0

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    async def newest_traces(self, spans: SpanRange, limit: int) -> list[bytes]:
        query = replace(spans.query(limit), summarised=True)
        return [trace.trace_id for trace in await self._reader.find_traces(query)]

    async def sampled_traces(self, spans: SpanRange, limit: int) -> Sample:
        page = await self._reader.find_spans(spans.query(_MAX_SAMPLED_SPANS))
        if page.is_partial or len(page.spans) == _MAX_SAMPLED_SPANS:
            report_omission("sample", "only the newest spans were analysed")
            limit = min(limit, len({row.span.trace_id for row in page.spans}) - 1)
        ids = sorted({row.span.trace_id for row in page.spans}, key=sample_rank)
        return Sample(ids[:limit], len(ids) <= limit)

    async def sizes(self, trace_ids: Sequence[bytes]) -> dict[bytes, TraceSize]:
        return {
            key: TraceSize(
                len(trace.spans), sum(row.span.duration_ns for row in trace.spans)
            )
            for key, trace in (await self._reader.outlined_traces(trace_ids)).items()
        }

    async def titles(self, trace_ids: Sequence[bytes]) -> dict[bytes, Title]:
        traces = (await self.traces(trace_ids)).items()
        return {key: title for key, trace in traces if (title := trace_title(trace))}

    async def traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        return {
            key: trace for key in trace_ids if (trace := await self._reader.trace(key))
        }

    async def failed_traces(
        self, spans: SpanRange, limit: int, timeout_s: float
    ) -> FailedTraces:
        query = replace(spans.query(_MAX_FAILED_SPANS), timeout_s=timeout_s)
        page = await self._reader.find_spans(query)
        table = await asyncio.to_thread(failed_traces_of, page.spans)
        is_full = len(page.spans) == query.limit or len(table) > limit
        return table[:limit], is_full or page.is_partial

    async def classes(self, spans: SpanRange, timeout_s: float) -> SpanClasses:
        spans = spans._replace(condition=all_of(spans.condition, notable()))
        query = replace(spans.query(_MAX_SAMPLED_SPANS), timeout_s=timeout_s)
        page = await self._reader.find_spans(query)
        classes = await asyncio.to_thread(frozenset, map(class_of, page.spans))
        is_cut = page.is_partial or len(page.spans) == query.limit
        return SpanClasses(classes, is_complete=not is_cut)

    async def split(
        self, spans: SpanRange, by: Expression | None
    ) -> tuple[Population, Population]:
        if by is None:
            return await self._population(spans, None), Population()
        return (
            await self._population(spans, by),
            await self._population(spans, Unary("!", by, Type.BOOLEAN)),
        )

    async def distinct(
        self, spans: SpanRange, strings: Fields, numbers: Fields, limit: int
    ) -> pa.Table:
        page = await self._reader.find_spans(spans.query(_MAX_SAMPLED_SPANS))
        if page.is_partial:
            raise QueryDeadlineError("the query timed out; narrow the time range")
        if len(page.spans) == _MAX_SAMPLED_SPANS:
            raise TooManySpansError("too many spans match; narrow the time range")
        found: set[tuple[object, ...]] = set()
        for row in page.spans:
            tree = TraceTree(Trace(row.span.trace_id, (row,)))
            columns: list[Iterator[object]] = [
                (value for value in values(field, row, tree) if isinstance(value, str))
                for field in strings.values()
            ]
            columns += (numeric(values(f, row, tree)) for f in numbers.values())
            found.add(tuple(next(column, None) for column in columns))
        schema = distinct_schema(strings, numbers)
        rows = [dict(zip(schema.names, each, strict=True)) for each in found]
        return pa.Table.from_pylist(rows[:limit], schema)

    async def _population(
        self, spans: SpanRange, condition: Expression | None
    ) -> Population:
        spanset = Filter(all_of(spans.condition, condition))
        return await population_of(self._reader, spanset, spans.first_ns, spans.last_ns)


async def population_of(
    reader: Reader, spanset: SpansetExpression, first_ns: int, last_ns: int
) -> Population:
    """Measure the matching spans of an inclusive range. The result is empty on timeout."""
    length_ns = last_ns + 1 - first_ns
    step_ns = -(-length_ns // _STEPS)
    results = []
    for function, width_ns in ((_MEDIAN, length_ns), (_COUNT, step_ns)):
        page = await reader.series(
            SeriesQuery(
                metrics=SeriesExpression(spanset, function),
                start_ns=first_ns,
                end_ns=last_ns + 1,
                step_ns=width_ns,
                extrapolate=True,
            )
        )
        if page.is_partial:
            report_timeout()
        if page.is_partial or not page.series:
            return Population()
        results.append([value or 0 for value in page.series[0].values])
    [median_s], counts = results
    if not any(counts):
        return Population()
    mean_step = statistics.fmean(range(len(counts)), counts) + 0.5
    return Population(
        sum(counts),
        round(median_s * NS_PER_S),
        first_ns + mean_step * step_ns,
    )
