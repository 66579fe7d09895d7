"""The `Analysis` of SQL backends, which merges the results of parts of a time range."""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final, Protocol, TypeVar, final

import numpy as np
import pyarrow as pa
from sqlglot import exp, parse_one, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.aggregates.span_metrics import (
    BUCKETS_PER_OCTAVE,
    MINUTE_NS,
    nearest_rank,
)
from zerostate.stack.store.capabilities.analysis import (
    Fields,
    Population,
    Sample,
    SpanRange,
    TraceSize,
    TraceValues,
    distinct_schema,
    report_timeout,
)
from zerostate.stack.store.evaluation.span_classes import SpanClasses
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S, Trace, TraceQuery
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSelection,
    BackendSnapshot,
    TooManySpansError,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.planner import plan_selections
from zerostate.stack.store.queries.search import newest_in
from zerostate.stack.store.queries.span_classes import classes_of
from zerostate.stack.store.queries.titles import find_titles
from zerostate.stack.store.queries.trace_values import find_trace_values
from zerostate.stack.traceql.syntax import (
    Expression,
    Field,
    Intrinsic,
    Type,
)
from zerostate.trace_analysis.labels.trace_title import Title
from zerostate.units import NS_PER_US

_Result = TypeVar("_Result")


_SIZES: Final = (
    select("trace_id", "count(*)", "sum(duration_ns)").from_(SPANS).group_by("trace_id")
)
_SAMPLE_TIMEOUT_S: Final = 10
_HISTOGRAMS: Final = f"""
    SELECT is_met, floor(ln(lasted + 1) / ln(2) * {BUCKETS_PER_OCTAVE}) AS bucket,
        start_ns - start_ns % {{step_ns}} AS step, sum(span_weight), sum(span_weight * lasted),
        sum(span_weight * (start_ns % {{step_ns}}))
    FROM {SPANS} GROUP BY is_met, bucket, step"""  # noqa: S608  # our own names
_HISTOGRAM_NAMES: Final = ("is_met", "bucket", "step", "weight", "total", "offsets")
_HISTOGRAM_SCHEMA: Final = pa.schema(dict.fromkeys(_HISTOGRAM_NAMES, pa.float64()))

_MIN_STEPS: Final = 512
"""Histograms divide a time range into this many steps, so that they can be cut to size."""


class _Run(Protocol):
    def __call__(
        self, query: Callable[[BackendSnapshot], _Result]
    ) -> Awaitable[_Result]: ...


@final
class SqlAnalysis:
    def __init__(self, run: _Run) -> None:
        self._run = run
        self.generation = 0

    async def newest_traces(self, spans: SpanRange, limit: int) -> list[bytes]:
        return await self._run(partial(_newest_traces, spans.query(limit)))

    async def sampled_traces(self, spans: SpanRange, limit: int) -> Sample:
        traces = select("trace_id").distinct().from_(SPANS).subquery("traces")
        counted = select("trace_id", "count(*) OVER ()").from_(traces)
        try:
            rows = await self._run(
                partial(_sample, spans, counted, limit, _SAMPLE_TIMEOUT_S)
            )
        except (QueryDeadlineError, TooManySpansError):
            report_timeout()
            return Sample([], math.inf)
        return Sample([key for key, _ in rows], rows[0][1] / len(rows) if rows else 1)

    async def sampled_spans(
        self, spans: SpanRange, limit: int
    ) -> list[tuple[bytes, bytes]]:
        ids = select("trace_id", "span_id").from_(SPANS)
        return await self._run(partial(_sample, spans, ids, limit, DEFAULT_TIMEOUT_S))

    async def sizes(self, trace_ids: Sequence[bytes]) -> dict[bytes, TraceSize]:
        def measure(stored: BackendSnapshot) -> dict[bytes, TraceSize]:
            snapshot = stored.from_memory()
            return snapshot.sizes(trace_ids, partial(_sizes, snapshot))

        return await self._run(measure)

    async def titles(self, trace_ids: Sequence[bytes]) -> dict[bytes, Title]:
        return await self._run(
            lambda snapshot: find_titles(trace_ids, snapshot, partial(_sizes, snapshot))
        )

    async def traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        if not trace_ids:
            return {}
        return await self._run(partial(_traces, trace_ids))

    async def classes(self, spans: SpanRange, timeout_s: float) -> SpanClasses:
        def list_classes(snapshot: BackendSnapshot) -> SpanClasses:
            return classes_of(spans, snapshot.with_deadline(monotonic() + timeout_s))

        with suppress(QueryDeadlineError, TooManySpansError):
            return await self._run(list_classes)
        return SpanClasses(frozenset(), is_complete=False)

    async def split(
        self, spans: SpanRange, by: Expression | None
    ) -> tuple[Population, Population]:
        with suppress(QueryDeadlineError):
            return await self._run(partial(_split, spans, by))
        report_timeout()
        return Population(), Population()

    async def distinct(
        self, spans: SpanRange, strings: Fields, numbers: Fields, limit: int
    ) -> pa.Table:
        columns = {name: Column(each, Type.STRING) for name, each in strings.items()}
        columns |= {name: Column(each, Type.NUMBER) for name, each in numbers.items()}
        statement = select(*columns).distinct().from_(SPANS).limit(limit)

        def read(snapshot: BackendSnapshot) -> pa.Table:
            snapshot = snapshot.with_deadline(monotonic() + DEFAULT_TIMEOUT_S)
            found = snapshot.select_range(
                spans.first_ns, spans.last_ns, spans.condition
            )
            return found.table(statement, columns, distinct_schema(strings, numbers))

        return await self._run(read)

    async def trace_values(
        self,
        spans: SpanRange,
        marked: Expression | None,
        keys: Sequence[str],
        timeout_s: float,
    ) -> TraceValues:
        def read(snapshot: BackendSnapshot) -> TraceValues:
            timed = snapshot.with_deadline(monotonic() + timeout_s)
            return find_trace_values(timed, spans, marked, keys)

        return await self._run(read)


def _newest_traces(query: TraceQuery, snapshot: BackendSnapshot) -> list[bytes]:
    snapshot = snapshot.with_deadline(monotonic() + query.timeout_s)
    newest: dict[bytes, int] = {}
    try:
        for selection in plan_selections(snapshot, snapshot.adapt_query(query)):
            if (
                len(newest) == query.limit
                and min(newest.values()) > selection.last_start_ns
            ):
                break
            newest |= newest_in(selection, query.limit)
            ordered = sorted(newest.items(), key=lambda item: (-item[1], item[0]))
            newest = dict(ordered[: query.limit])
    except QueryDeadlineError:
        report_timeout()
    return list(newest)


def _sample(
    spans: SpanRange,
    statement: exp.Select,
    limit: int,
    timeout_s: float,
    snapshot: BackendSnapshot,
) -> list[tuple[Any, ...]]:
    """Return the rows of a statement whose trace ids have the lowest hashes."""
    snapshot = snapshot.with_deadline(monotonic() + timeout_s)
    found = snapshot.select_range(spans.first_ns, spans.last_ns, spans.condition)
    # The second column orders the rows of one trace.
    return found.rows(statement.order_by("md5(hex(trace_id))", "2").limit(limit))


def _traces(
    trace_ids: Sequence[bytes], snapshot: BackendSnapshot
) -> dict[bytes, Trace]:
    snapshot = snapshot.from_memory()
    snapshot.prefetch(trace_ids)
    return snapshot.traces(trace_ids)


def _sizes(
    snapshot: BackendSnapshot, trace_ids: Sequence[bytes]
) -> dict[bytes, TraceSize]:
    rows = snapshot.of_traces(trace_ids).rows(_SIZES) if trace_ids else ()
    return {key: TraceSize(count, total_ns) for key, count, total_ns in rows}


def _split(
    spans: SpanRange, by: Expression | None, snapshot: BackendSnapshot
) -> tuple[Population, Population]:
    columns = {
        "is_met": Column(by, Type.BOOLEAN),
        "lasted": Column(Field(Intrinsic.DURATION), Type.NUMBER),
        "span_weight": Column(Field(Intrinsic.WEIGHT), Type.NUMBER),
    }
    step_ns = _step_ns(spans)
    text = _HISTOGRAMS.format(step_ns=step_ns)
    statement = parse_one(text, dialect="duckdb", into=exp.Select)

    def histograms(part: BackendSelection) -> pa.Table:
        rows = np.array(part.rows(statement, columns), float)
        values = rows.reshape(-1, len(_HISTOGRAM_NAMES)).T
        return pa.table(list(values), _HISTOGRAM_NAMES)

    snapshot = snapshot.with_deadline(monotonic() + DEFAULT_TIMEOUT_S)
    parts = snapshot.partial_results(spans, (by, step_ns), histograms)
    table = _steps_inside(list(parts), spans)
    is_met, buckets, steps, weights, totals_ns, offsets_ns = (
        column.to_numpy() for column in table.columns
    )
    starts_ns = steps + offsets_ns / weights
    met, others = (
        _population(*(each[mask] for each in (buckets, weights, totals_ns, starts_ns)))
        for mask in (is_met != 0, is_met == 0)
    )
    return met, others


def _step_ns(spans: SpanRange) -> int:
    """Return a step that similar ranges share, and with it their cached histograms."""
    most_ns, step_ns = (spans.last_ns - spans.first_ns) // _MIN_STEPS, 5 * MINUTE_NS
    while step_ns > max(1, most_ns):
        step_ns //= 2
    return step_ns


def _steps_inside(parts: Sequence[pa.Table], spans: SpanRange) -> pa.Table:
    """Return the rows of histograms whose mean start lies in a range."""
    table = pa.concat_tables([_HISTOGRAM_SCHEMA.empty_table(), *parts])
    steps, weights, offsets_ns = (
        table[name].to_numpy() for name in ("step", "weight", "offsets")
    )
    starts_ns = steps + offsets_ns / weights
    # Times as floats are rounded to a microsecond.
    is_inside = (starts_ns >= spans.first_ns - NS_PER_US) & (
        starts_ns <= spans.last_ns + NS_PER_US
    )
    # That tolerance must not admit the first step after the range.
    is_inside &= steps < spans.last_ns - NS_PER_US
    return table.filter(is_inside)


def _population(
    buckets: np.ndarray,
    weights: np.ndarray,
    totals_ns: np.ndarray,
    starts_ns: np.ndarray,
) -> Population:
    if not len(buckets):
        return Population()
    indices = buckets.astype(np.int64)
    counts = np.bincount(indices, weights)
    middle = nearest_rank(counts.cumsum().tolist(), 0.5)
    median_ns = totals_ns[indices == middle].sum() / counts[middle]
    weight = float(counts.sum())
    return Population(
        weight, round(median_ns), float(np.average(starts_ns, weights=weights))
    )
