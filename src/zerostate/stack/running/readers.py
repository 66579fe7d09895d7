"""Views of the running spans through parts of the `Reader` interface."""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from typing import final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.running.alignment import align_ends
from zerostate.stack.running.table import RunningSpans, SpanReport
from zerostate.stack.store import (
    Reader,
    SeriesPage,
    SeriesQuery,
    SpanOutline,
    StoredSpan,
    Trace,
)
from zerostate.stack.store.evaluation import (
    TraceTree,
    measured_series,
    sorted_series,
    values,
)
from zerostate.stack.store.evaluation.values import first_label
from zerostate.stack.store.forwarding import ForwardingReader
from zerostate.stack.store.model.outlines import (
    SpanLabels,
    collapse_outlines,
    outline_of,
    outline_table,
)
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.traceql.syntax import Expression
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState


@final
class LiveReader(ForwardingReader):
    """A `Reader` whose lookups by trace id include unfinished spans.

    Searches and metrics are delegated, and so see only finished spans. Each lookup lists
    the unfinished spans before it queries the store, so it never misses a span that
    finishes in between.
    """

    def __init__(self, stored: Reader, running: RunningSpans) -> None:
        super().__init__(stored)
        self._running = running

    async def trace(self, trace_id: bytes) -> Trace | None:
        entries = self._running.of_trace(trace_id)
        trace = await self._reader.trace(trace_id)
        if not entries:
            return trace
        stored = trace.spans if trace else ()
        rows = [*stored, *await self._rows(entries, (r.span.span_id for r in stored))]
        rows.sort(key=lambda row: (row.span.start_ns, row.span.span_id))
        return Trace(trace_id, tuple(rows))

    async def trace_part(
        self, trace_id: bytes, span_ids: Collection[bytes], starts_ns: tuple[int, int]
    ) -> tuple[StoredSpan, ...]:
        """Like `Reader.trace_part`, with the unfinished spans last."""
        wanted = set(span_ids)
        entries = [e for e in self._running.of_trace(trace_id) if e.key[1] in wanted]
        # A finished span may start earlier or later than its placeholder.
        bounds_ns = (0, END_OF_TIME_NS) if entries else starts_ns
        stored = await self._reader.trace_part(trace_id, span_ids, bounds_ns)
        return *stored, *await self._rows(entries, (r.span.span_id for r in stored))

    async def spans(self, trace_id: bytes, span_id: bytes) -> tuple[StoredSpan, ...]:
        entries = [e for e in self._running.of_trace(trace_id) if e.key[1] == span_id]
        stored = await self._reader.spans(trace_id, span_id)
        return stored or tuple(await self._rows(entries, ()))

    async def outlines(
        self, trace_id: bytes, of: Expression | None = None
    ) -> tuple[SpanOutline, ...]:
        entries = self._running.of_trace(trace_id)
        stored = await self._reader.outlines(trace_id, of)
        if not entries:
            return stored
        rows = await self._rows(entries, (span.stored_id for span in stored))
        tree = TraceTree(Trace(trace_id, tuple(rows)))
        unfinished = [
            outline_of(row, None if of is None else first_label(values(of, row, tree)))
            for row in rows
        ]
        return tuple(collapse_outlines([*stored, *unfinished]))

    async def span_labels(self, trace_id: bytes, of: Expression) -> SpanLabels:
        if self._running.of_trace(trace_id):
            return SpanLabels.of(await self.outlines(trace_id, of))
        return await self._reader.span_labels(trace_id, of)

    async def outline_table(self, trace_id: bytes) -> pa.Table:
        return (await self.outline_with_states(trace_id))[0]

    async def outline_with_states(
        self, trace_id: bytes
    ) -> tuple[pa.Table, Mapping[int, str]]:
        entries = self._running.of_trace(trace_id)
        table = await self._reader.outline_table(trace_id)
        if not entries:
            return table, {}
        ids = pa.array([entry.key[1] for entry in entries], pa.binary())
        finished = ids.filter(pc.is_in(ids, table["stored_id"].combine_chunks()))
        rows = await self._rows(entries, finished.to_pylist())
        unfinished = outline_table([outline_of(row, None) for row in rows])
        table = pa.concat_tables([table.cast(unfinished.schema), unfinished]).sort_by(
            [("start_ns", "ascending"), ("stored_id", "ascending")]
        )
        indices = pc.index_in(
            unfinished["stored_id"], table["stored_id"].combine_chunks()
        )
        states = (str(dict(row.span.attributes)[STATE_ATTRIBUTE]) for row in rows)
        return table, dict(zip(indices.to_pylist(), states, strict=True))

    async def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        ids = {i for i in self._running.trace_ids() if i.hex().startswith(prefix)}
        ids.update(await self._reader.trace_ids(prefix, limit))
        return tuple(sorted(ids)[:limit])

    async def _rows(
        self, entries: list[SpanReport], finished_ids: Iterable[bytes]
    ) -> list[StoredSpan]:
        """Decode the entries that are not finished, and remove the others from the table."""
        finished = set(finished_ids)
        self._running.finish([e.key for e in entries if e.key[1] in finished])
        unfinished = [entry for entry in entries if entry.key[1] not in finished]
        rows = await decode_rows(unfinished, self._running.clock.wall_ns())
        return await asyncio.to_thread(align_ends, rows) if len(rows) > 1 else rows


def live_reader(stored: Reader, running: RunningSpans) -> Reader:
    return LiveReader(stored, running)


@final
class StateReader:
    """The metrics queries of a `Reader`, over the spans that are now in one state.

    There is no history: every span is placed at the end of the queried range, with its
    current duration. An abandoned span counts for one step after it was abandoned.
    """

    def __init__(self, running: RunningSpans, state: SpanState) -> None:
        self._running = running
        self._state = state

    async def start_range(self) -> None:
        return None

    async def series(self, query: SeriesQuery) -> SeriesPage:
        now_ns = self._running.clock.wall_ns()
        entries = [
            entry
            for entry in self._running
            if entry.state(now_ns) is self._state
            and entry.deadline_ns > now_ns - query.step_ns
        ]
        rows = await decode_rows(entries, now_ns)
        return await asyncio.to_thread(_series, replace(query, by_end=True), rows)


def _series(query: SeriesQuery, rows: Iterable[StoredSpan]) -> SeriesPage:
    end_ns = query.end_ns - 1
    traces: dict[bytes, list[StoredSpan]] = {}
    for row in rows:
        span = replace(row.span, start_ns=end_ns - row.span.duration_ns, end_ns=end_ns)
        traces.setdefault(span.trace_id, []).append(replace(row, span=span))
    measured = measured_series(
        query, (Trace(trace_id, tuple(spans)) for trace_id, spans in traces.items())
    )
    return SeriesPage(sorted_series(measured))


async def decode_rows(entries: list[SpanReport], now_ns: int) -> list[StoredSpan]:
    """Return `SpanReport.row` of each entry, without blocking the event loop."""
    if not entries:
        return []
    return await asyncio.to_thread(lambda: [entry.row(now_ns) for entry in entries])
