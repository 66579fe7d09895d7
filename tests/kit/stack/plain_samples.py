"""The reference implementation of `SpanSamples`, in terms of the searches of a reader."""

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, final

import pyarrow as pa

from zerostate.stack.otlp import StatusCode
from zerostate.stack.store.aggregates.failure_shapes import FailedTraces, shapes_of
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.capabilities.span_samples import message_spans
from zerostate.stack.store.capabilities.window_sample import (
    KEY_COLUMNS,
    LOOKBACK_NS,
    candidates,
    cut_steps_s,
    sample_factors,
    sample_keys,
)
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.model.records import END_OF_TIME_NS, StoredSpan
from zerostate.stack.store.model.span_records import columns_of, records_of
from zerostate.stack.traceql.parser import condition_of
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.requests import MIN_ABANDONED_NS
from zerostate.trace_analysis.reading.signs import Sign

_MAX_SPANS: Final = 200_000


def _window(rows: Sequence[StoredSpan], first_ns: int, last_ns: int) -> Spans:
    if not rows:
        return Spans.of(())
    values = (
        (
            *(span.trace_id, span.span_id, span.parent_span_id or None),
            *(span.start_ns, span.duration_ns, row.origin.service_name),
            *(span.name, span.kind, span.status.code),
        )
        for row in rows
        for span in [row.span]
    )
    types = {"parent_id": pa.binary(), "start_ns": pa.uint64()}
    columns = zip(KEY_COLUMNS, zip(*values, strict=True), strict=True)
    table = pa.table({name: pa.array(each, types.get(name)) for name, each in columns})
    keys = sample_keys(table)
    at, steps = candidates(keys, first_ns, last_ns)
    keys = keys.take(at)
    factors = sample_factors(keys, steps)
    kept = records_of(rows[each] for each in at[factors > 0])
    sample = Spans.of(
        record._replace(weight=record.weight * factor)
        for record, factor in zip(kept, factors[factors > 0].tolist(), strict=True)
    )
    return sample._replace(
        cut_steps_s=cut_steps_s(keys, steps, first_ns),
        is_sample=bool((factors != 1).any()),
    )


def _sign(row: StoredSpan) -> Sign:
    [record] = records_of([row])
    if row.span.status.code == StatusCode.ERROR:
        return Sign.ERROR_STATUS
    if record.shape.is_implied_failure:
        return Sign.IMPLIED_FAILURE
    if record.shape.may_be_awaited and row.span.duration_ns >= MIN_ABANDONED_NS:
        return Sign.LONG_OPERATION
    return Sign.NONE


@final
class PlainSamples:
    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._counts: Mapping[int, int] = {}

    async def minute_counts(self) -> Mapping[int, int]:
        rows = await self._find(SpanRange(None, 0, END_OF_TIME_NS))
        counts = dict(Counter(row.span.start_ns // MINUTE_NS for row in rows))
        if counts != self._counts:
            self._counts = counts
        return self._counts

    async def of_window(self, first_ns: int, last_ns: int) -> Spans:
        spans = SpanRange(None, max(0, first_ns - LOOKBACK_NS), last_ns)
        rows = await self._find(spans, first_ns)
        return await asyncio.to_thread(_window, rows, first_ns, last_ns)

    async def of_range(self, first_ns: int, last_ns: int, buckets: int) -> Spans:
        rows = await self._find(SpanRange(None, first_ns, last_ns))
        sample = (r for r in rows if int.from_bytes(r.span.trace_id[-2:]) < buckets)
        return await asyncio.to_thread(columns_of, sample)

    async def of_messages(
        self, first_ns: int, last_ns: int, names: Sequence[str]
    ) -> Spans:
        spans = SpanRange(condition_of(message_spans(names)), first_ns, last_ns)
        return await asyncio.to_thread(columns_of, await self._find(spans))

    async def of_traces(self, trace_ids: Sequence[bytes]) -> Spans:
        traces = [await self._reader.trace(key) for key in trace_ids]
        rows = (row for trace in traces if trace for row in trace.spans)
        return await asyncio.to_thread(columns_of, rows)

    async def failed_traces(
        self, sign: Sign, starts_ns: range, limit: int, timeout_s: float
    ) -> FailedTraces:
        last_ns = min(starts_ns.stop - 1, END_OF_TIME_NS)
        rows = await self._find(SpanRange(None, starts_ns.start, last_ns))
        table = shapes_of(row for row in rows if _sign(row) is sign)
        return table[:limit], len(table) > limit

    async def _find(
        self, spans: SpanRange, end_min_ns: int = 0
    ) -> Sequence[StoredSpan]:
        query = replace(spans.query(_MAX_SPANS), end_min_ns=end_min_ns)
        page = await self._reader.find_spans(query)
        if page.is_partial or len(page.spans) == _MAX_SPANS:
            report_omission("sample", "only the newest spans were analysed")
        return page.spans
