"""The reference implementation of `Analysis`, in terms of the searches of a reader."""

import asyncio
import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, final

import pyarrow as pa

from zerostate.errors import QueryDeadlineError
from zerostate.stack.findings.population import population_of
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.capabilities.analysis import (
    Fields,
    Population,
    Sample,
    SpanRange,
    TraceSize,
    TraceValues,
    distinct_schema,
    values_schema,
)
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.result_memory import TooManySpansError
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.evaluation import TraceTree, values
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.evaluation.span_classes import (
    SpanClass,
    SpanClasses,
    feature_conditions,
    notable,
    value_fields,
)
from zerostate.stack.store.evaluation.values import first_label, span_matches
from zerostate.stack.store.evaluation.values import numbers as numeric
from zerostate.stack.store.model.records import StoredSpan, Trace
from zerostate.stack.store.model.summaries import trace_title
from zerostate.stack.traceql.syntax import (
    Expression,
    Filter,
    Type,
    Unary,
)
from zerostate.trace_analysis.labels.trace_title import Title

_MAX_SAMPLED_SPANS: Final = 100_000


def sample_rank(trace_id: bytes) -> str:
    return hashlib.md5(
        trace_id.hex().upper().encode(), usedforsecurity=False
    ).hexdigest()


def class_of(row: StoredSpan) -> SpanClass:
    tree = TraceTree(Trace(row.span.trace_id, (row,)))
    return (
        row.span.kind if row.span.kind in tuple(SpanKind) else 0,
        *(span_matches(each, row, tree) for each in feature_conditions()),
        *(first_label(values(each, row, tree)) for each in value_fields()),
    )


@final
class PlainAnalysis:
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
        return Sample(ids[:limit], max(1, len(ids) / limit))

    async def sampled_spans(
        self, spans: SpanRange, limit: int
    ) -> list[tuple[bytes, bytes]]:
        page = await self._reader.find_spans(spans.query(_MAX_SAMPLED_SPANS))
        ids = ((row.span.trace_id, row.span.span_id) for row in page.spans)
        return sorted(ids, key=lambda each: (sample_rank(each[0]), each[1]))[:limit]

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

    async def trace_values(self, spans, marked, keys, timeout_s) -> TraceValues:
        async def count(condition):
            query = spans._replace(condition=condition).query(_MAX_SAMPLED_SPANS)
            page = await self._reader.find_spans(replace(query, timeout_s=timeout_s))
            return Counter(row.span.trace_id for row in page.spans)

        counts = await count(spans.condition)
        marks = await count(all_of(spans.condition, marked))
        rows = [
            {"trace_id": key, "start_ns": row.span.start_ns, **own}
            | {"service": row.origin.service_name}
            for key, trace in (await self.traces(list(counts))).items()
            for row in trace.spans
            if (own := {k: str(v) for k, v in row.span.attributes if k in keys})
        ]
        return TraceValues(
            [(key, counts[key], marks[key]) for key in counts],
            pa.Table.from_pylist(rows, values_schema(keys)),
            is_complete=True,
        )

    async def _population(
        self, spans: SpanRange, condition: Expression | None
    ) -> Population:
        spanset = Filter(all_of(spans.condition, condition))
        return await population_of(self._reader, spanset, spans.first_ns, spans.last_ns)
