"""The reader over generations in memory, and the store that has nothing else."""

import asyncio
import itertools
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, final

import pyarrow as pa

from zerostate.stack.otlp import TraceBatch, decode_protobuf
from zerostate.stack.store.call_metrics import CallMetrics, call_metrics
from zerostate.stack.store.evaluation import (
    TraceTree,
    measured_series,
    sorted_series,
    values,
)
from zerostate.stack.store.evaluation.links import TraceLinks, followed
from zerostate.stack.store.evaluation.values import label
from zerostate.stack.store.index import GenerationIndex
from zerostate.stack.store.matching import (
    collapse,
    longest_first,
    matching_spans,
    newest_first,
)
from zerostate.stack.store.outlines import (
    SpanOutline,
    outline_of,
    outline_table,
    separate_outlines,
)
from zerostate.stack.store.records import (
    MAX_LINKS,
    Accepted,
    Dependency,
    Operation,
    SeriesPage,
    SeriesQuery,
    SpanPage,
    StoredSpan,
    Trace,
    TraceLink,
    TracePage,
    TraceQuery,
)
from zerostate.stack.store.shared_ids import separate_shared_ids
from zerostate.stack.store.span_metrics import (
    MetricsQuery,
    OperationMetrics,
    operation_metrics,
)
from zerostate.stack.traceql.syntax import Attribute, Expression, Scope

_TRACES_A_TURN: Final = 256
"""Traces looked at before others may run: about 1 ms of work."""


@final
class MemoryReader:
    """A `Reader` over generations that its owner adds and drops.

    For one event loop: the owner changes `generations` on the loop's thread only.
    """

    def __init__(self) -> None:
        self.generations: dict[int, GenerationIndex] = {}

    async def services(self) -> tuple[str, ...]:
        """See `Reader.services`."""
        return tuple(
            sorted({name for one in self._newest_first() for name in one.operations})
        )

    async def operations(
        self, service: str, kind: int | None = None
    ) -> tuple[Operation, ...]:
        """See `Reader.operations`."""
        found: set[Operation] = set()
        for generation in self._newest_first():
            found |= generation.operations.get(service, set())
        return tuple(sorted(one for one in found if kind is None or one.kind == kind))

    async def trace(self, trace_id: bytes) -> Trace | None:
        """See `Reader.trace`."""
        return self._trace(trace_id)

    async def outlined_traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        """See `Reader.outlined_traces`."""
        return {one: trace for one in trace_ids if (trace := self._trace(one))}

    async def outlines(
        self, trace_id: bytes, of: Expression | None = None
    ) -> tuple[SpanOutline, ...]:
        """See `Reader.outlines`."""
        trace = self._trace(trace_id)
        if trace is None:
            return ()
        tree = TraceTree(trace)
        return tuple(
            outline_of(one, None if of is None else label(values(of, one, tree)))
            for one in trace.spans
        )

    async def outline_table(self, trace_id: bytes) -> pa.Table:
        """See `Reader.outline_table`."""
        return outline_table(separate_outlines(await self.outlines(trace_id)))

    async def spans(self, trace_id: bytes, span_id: bytes) -> tuple[StoredSpan, ...]:
        """See `Reader.spans`."""
        found = collapse(self._rows(trace_id))
        return tuple(one for one in found if one.span.span_id == span_id)

    async def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        """See `Reader.trace_ids`."""
        first, last = (bytes.fromhex(prefix.ljust(32, digit)) for digit in "0f")
        found: set[bytes] = set()
        for generation in self._newest_first():
            found.update(one for one in generation.traces if first <= one <= last)
            await asyncio.sleep(0)
        return tuple(sorted(found)[:limit])

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        """See `Reader.find_traces`."""
        if query.longest_first:
            page = await self.find_spans(replace(query, limit=sys.maxsize))
            ids = dict.fromkeys(row.span.trace_id for row in page.spans)
            longest = map(self._trace, itertools.islice(ids, query.limit))
            return tuple(filter(None, longest))
        query = self._with_links(query)
        found: list[Trace] = []
        after = None if query.after is None else (-query.after[0], query.after[1])
        for number, trace_id in enumerate(self._candidates(query)):
            if number % _TRACES_A_TURN == _TRACES_A_TURN - 1:
                await asyncio.sleep(0)
            trace = self._trace(trace_id)
            # Retention may have dropped it while we let others run.
            if trace is None or not any(matching_spans(query, trace)):
                continue
            if after is None or (-trace.spans[0].span.start_ns, trace_id) > after:
                found.append(trace)
            if len(found) >= query.limit:
                break
        return tuple(found)

    async def find_page(self, query: TraceQuery) -> TracePage:
        """See `Reader.find_page`. Has no deadline: it holds but a handful."""
        return TracePage(await self.find_traces(query))

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        """See `Reader.find_spans`. Has no deadline either."""
        query = self._with_links(query)
        found = [
            row
            for trace_id in self._candidates(query)
            if (trace := self._trace(trace_id)) is not None
            for row in matching_spans(query, trace)
        ]
        found.sort(key=longest_first if query.longest_first else newest_first)
        if query.after is not None and not query.longest_first:
            start_ns, span_id = query.after
            last = (-start_ns, span_id)
            found = [row for row in found if newest_first(row)[:2] > last]
        return SpanPage(tuple(found[: query.limit]))

    async def series(self, query: SeriesQuery) -> SeriesPage:
        """See `Reader.series`. Has no deadline either."""
        return SeriesPage(sorted_series(measured_series(query, self._traces())))

    async def attributes(self) -> tuple[Attribute, ...]:
        """See `Reader.attributes`."""
        found = {
            Attribute(scope, name)
            for held in self._newest_first()
            for rows in held.traces.values()
            for row in rows.rows
            for scope, name in attribute_names(row)
        }
        return tuple(sorted(found, key=str))

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        """See `Reader.operation_metrics`."""
        trace_ids = {one for each in self._newest_first() for one in each.traces}
        return operation_metrics(
            (row for one in trace_ids for row in collapse(self._rows(one))), query
        )

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        """See `Reader.call_metrics`."""
        trace_ids = {one for each in self._newest_first() for one in each.traces}
        return call_metrics((collapse(self._rows(one)) for one in trace_ids), query)

    async def links(self, trace_id: bytes) -> tuple[TraceLink, ...]:
        """See `Reader.links`. At most `MAX_LINKS`."""
        found: set[TraceLink] = set()
        for generation in self._newest_first():
            found |= generation.links.get(trace_id, set())
        return tuple(sorted(found)[:MAX_LINKS])

    async def dependencies(
        self, start_min_ns: int, start_max_ns: int
    ) -> tuple[Dependency, ...]:
        """See `Reader.dependencies`."""
        calls: Counter[tuple[str, str]] = Counter()
        trace_ids = {
            trace_id
            for generation in self._newest_first()
            for trace_id, rows in generation.traces.items()
            if rows.last_start_ns >= start_min_ns
            and rows.first_start_ns <= start_max_ns
        }
        for number, trace_id in enumerate(trace_ids):
            if number % _TRACES_A_TURN == _TRACES_A_TURN - 1:
                await asyncio.sleep(0)
            rows = separate_shared_ids(collapse(self._rows(trace_id)))
            service_of = {row.span.span_id: row.origin.service_name for row in rows}
            for row in rows:
                parent = service_of.get(row.span.parent_span_id)
                child = row.origin.service_name
                within = start_min_ns <= row.span.start_ns <= start_max_ns
                if parent is not None and within:
                    calls[parent, child] += 1
        return tuple(
            sorted(Dependency(parent, child, n) for (parent, child), n in calls.items())
        )

    def _with_links(self, query: TraceQuery) -> TraceQuery:
        if query.traceql is None:
            return query
        traceql = followed(query.traceql, TraceLinks(self._traces()))
        return replace(query, traceql=traceql)

    def _traces(self) -> Iterator[Trace]:
        for one in {one for held in self._newest_first() for one in held.traces}:
            if (trace := self._trace(one)) is not None:
                yield trace

    def _newest_first(self) -> list[GenerationIndex]:
        return [self.generations[number] for number in sorted(self.generations)[::-1]]

    def _rows(self, trace_id: bytes) -> list[StoredSpan]:
        parts = [
            found.rows
            for one in self.generations.values()
            if (found := one.traces.get(trace_id)) is not None
        ]
        return parts[0] if len(parts) == 1 else list(itertools.chain(*parts))

    def _trace(self, trace_id: bytes) -> Trace | None:
        rows = self._rows(trace_id)
        return Trace(trace_id, tuple(collapse(rows))) if rows else None

    def _candidates(self, query: TraceQuery) -> list[bytes]:
        """Return ids of traces that may fit by service and time, newest first."""
        overlapping: set[bytes] = set()
        for generation in self.generations.values():
            for trace_id, rows in generation.traces.items():
                if (
                    rows.last_start_ns >= query.start_min_ns
                    and rows.first_start_ns <= query.start_max_ns
                ):
                    overlapping.add(trace_id)
        if query.service is not None:
            overlapping &= {
                trace_id
                for generation in self.generations.values()
                for trace_id in generation.traces_of_service.get(query.service, ())
            }
        return sorted(overlapping, key=lambda one: (-self._start_ns(one), one))

    def _start_ns(self, trace_id: bytes) -> int:
        # Of the copy of each span that is kept: another may start earlier.
        return collapse(self._rows(trace_id))[0].span.start_ns


@final
class MemoryStore:
    """A store that keeps nothing: `write` acknowledges what is in memory only.

    Deviates from `Writer` in that alone. Unbounded; for tests and for looking at a
    handful of traces.
    """

    def __init__(self) -> None:
        self.reader = MemoryReader()
        self._index = GenerationIndex()
        self.reader.generations[0] = self._index

    async def write(self, batch: TraceBatch) -> None:
        """See `Writer.write`."""
        self._index.add(batch.resource_spans)

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `ProtobufWriter.write_protobuf`."""
        request = decode_protobuf(body)
        await self.write(request.batch)
        return Accepted(
            request.batch.span_count, request.rejected_spans, request.rejected_because
        )


def attribute_names(row: StoredSpan) -> Iterator[tuple[Scope, str]]:
    """Yield the attributes of a span, of what it belongs to and of what is in it."""
    span, origin = row.span, row.origin
    yield Scope.RESOURCE, "service.name"
    for scope, attributes in (
        (Scope.SPAN, span.attributes),
        (Scope.RESOURCE, origin.resource.attributes),
        (Scope.INSTRUMENTATION, origin.scope.attributes),
        *((Scope.EVENT, event.attributes) for event in span.events),
        *((Scope.LINK, link.attributes) for link in span.links),
    ):
        yield from ((scope, name) for name, _ in attributes)
