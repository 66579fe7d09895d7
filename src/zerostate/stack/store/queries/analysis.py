"""The `Analysis` of SQL backends, which merges the results of parts of a time range."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Final, Protocol, TypeVar, final

import numpy as np
import pyarrow as pa
from sqlglot import exp, parse_one

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.analysis import (
    FailedTraces,
    Population,
    SpanRange,
    TraceSize,
)
from zerostate.stack.store.failure_shapes import SCHEMA, merge_failed_traces
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSelection,
    BackendSnapshot,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.failed_spans import failed_traces_query
from zerostate.stack.store.queries.planner import plan_selections
from zerostate.stack.store.records import DEFAULT_TIMEOUT_S, Trace, TraceQuery
from zerostate.stack.store.span_metrics import BUCKETS_PER_OCTAVE, nearest_rank
from zerostate.stack.traceql.syntax import Expression, Field, Filter, Intrinsic, Type

MAX_FAILED_TRACES: Final = 500_000
"""Maximum number of failed traces per query: 30 MB, and 0.2 s to merge."""

_Result = TypeVar("_Result")


def _statement(text: str) -> exp.Select:
    return parse_one(text.format(spans=SPANS), dialect="duckdb", into=exp.Select)


_NEWEST: Final = _statement(
    "SELECT trace_id, min(start_ns) AS earliest FROM {spans}"
    " GROUP BY trace_id ORDER BY earliest DESC, trace_id"
)
_SIZES: Final = _statement(
    "SELECT trace_id, count(*), sum(duration_ns) FROM {spans} GROUP BY trace_id"
)
_HISTOGRAMS: Final = _statement(
    f"SELECT is_met, floor(ln(lasted + 1) / ln(2) * {BUCKETS_PER_OCTAVE}) AS bucket,"  # noqa: S608  # our own names
    " sum(span_weight), sum(span_weight * lasted), sum(span_weight * start_ns)"
    " FROM {spans} GROUP BY is_met, bucket"
)
_HISTOGRAM_NAMES: Final = ("is_met", "bucket", "weight", "total_ns", "starts_ns")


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

    async def sizes(self, trace_ids: Sequence[bytes]) -> dict[bytes, TraceSize]:
        return await self._run(
            lambda snapshot: snapshot.sizes(trace_ids, partial(_sizes, snapshot))
        )

    async def traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        return await self._run(lambda snapshot: snapshot.traces(trace_ids))

    async def failed_traces(
        self, spans: SpanRange, limit: int, timeout_s: float
    ) -> FailedTraces:
        limit = min(limit, MAX_FAILED_TRACES)
        return await self._run(partial(_failed_traces, spans, limit, timeout_s))

    async def split(
        self, spans: SpanRange, by: Expression | None
    ) -> tuple[Population, Population]:
        with suppress(QueryDeadlineError):
            return await self._run(partial(_split, spans, by))
        return Population(), Population()


def _newest_traces(query: TraceQuery, snapshot: BackendSnapshot) -> list[bytes]:
    snapshot = snapshot.with_deadline(monotonic() + query.timeout_s)
    newest: dict[bytes, int] = {}
    with suppress(QueryDeadlineError):
        for selection in plan_selections(snapshot, snapshot.adapt_query(query)):
            if (
                len(newest) == query.limit
                and min(newest.values()) > selection.last_start_ns
            ):
                break
            newest |= selection.rows(_NEWEST.limit(query.limit))
            ordered = sorted(newest.items(), key=lambda item: (-item[1], item[0]))
            newest = dict(ordered[: query.limit])
    return list(newest)


def _sizes(
    snapshot: BackendSnapshot, trace_ids: Sequence[bytes]
) -> dict[bytes, TraceSize]:
    rows = snapshot.of_traces(trace_ids).rows(_SIZES) if trace_ids else ()
    return {key: TraceSize(count, total_ns) for key, count, total_ns in rows}


def _failed_traces(
    spans: SpanRange, limit: int, timeout_s: float, snapshot: BackendSnapshot
) -> FailedTraces:
    statement, columns = failed_traces_query(snapshot.dialect, MAX_FAILED_TRACES + 1)
    snapshot = snapshot.with_deadline(monotonic() + timeout_s)
    parts, count, is_truncated = [], 0, False
    try:
        for part in snapshot.partial_results(
            spans, "failed", lambda part: part.table(statement, columns, SCHEMA)
        ):
            parts.append(part)
            count += len(part)
            if is_truncated := count > limit:
                break
    except QueryDeadlineError:
        is_truncated = True
    return merge_failed_traces(parts)[:limit], is_truncated


def _split(
    spans: SpanRange, by: Expression | None, snapshot: BackendSnapshot
) -> tuple[Population, Population]:
    columns = {
        "is_met": Column(by, Type.BOOLEAN),
        "lasted": Column(Field(Intrinsic.DURATION), Type.NUMBER),
        "span_weight": Column(Field(Intrinsic.WEIGHT), Type.NUMBER),
    }

    def histograms(part: BackendSelection) -> pa.Table:
        rows = np.array(part.rows(_HISTOGRAMS, columns), float)
        values = rows.reshape(-1, len(_HISTOGRAM_NAMES)).T
        return pa.table(list(values), _HISTOGRAM_NAMES)

    snapshot = snapshot.with_deadline(monotonic() + DEFAULT_TIMEOUT_S)
    if not (parts := list(snapshot.partial_results(spans, Filter(by), histograms))):
        return Population(), Population()
    is_met, *values = (column.to_numpy() for column in pa.concat_tables(parts).columns)
    return (
        _population(*(column[is_met != 0] for column in values)),
        _population(*(column[is_met == 0] for column in values)),
    )


def _population(
    buckets: np.ndarray, weights: np.ndarray, totals_ns: np.ndarray, starts: np.ndarray
) -> Population:
    if not len(buckets):
        return Population()
    indices = buckets.astype(np.int64)
    counts = np.bincount(indices, weights)
    middle = nearest_rank(counts.cumsum().tolist(), 0.5)
    median_ns = totals_ns[indices == middle].sum() / counts[middle]
    weight = float(counts.sum())
    return Population(weight, round(median_ns), float(starts.sum()) / weight)
