"""An in-memory store, whose reader is the reference for the contract tests."""

import asyncio
import itertools
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, final

import pyarrow as pa

from kit.stack.call_reference import edge_parts
from kit.stack.plain_analysis import PlainAnalysis
from kit.stack.plain_samples import PlainSamples
from kit.stack.span_index import GenerationIndex
from zerostate.stack.otlp import TraceBatch, decode_protobuf
from zerostate.stack.store.aggregates.call_metrics import CallMetrics, call_metrics
from zerostate.stack.store.aggregates.span_metrics import (
    MetricsQuery,
    OperationMetrics,
    operation_metrics,
)
from zerostate.stack.store.evaluation import (
    TraceTree,
    measured_series,
    sorted_series,
    values,
)
from zerostate.stack.store.evaluation.links import TraceLinks, resolve_links
from zerostate.stack.store.evaluation.matching import (
    deduplicate_and_sort,
    longest_first,
    matching_spans,
    newest_first,
)
from zerostate.stack.store.evaluation.values import first_label
from zerostate.stack.store.model.outlines import (
    SpanLabels,
    SpanOutline,
    outline_of,
    outline_table,
    separate_outlines,
)
from zerostate.stack.store.model.records import (
    MAX_LINKS,
    Accepted,
    Dependency,
    Labels,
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
from zerostate.stack.store.model.shared_ids import separate_shared_ids
from zerostate.stack.traceql.syntax import Attribute, Expression, Scope

_TRACES_PER_YIELD: Final = 256
"""Traces to scan before yielding to the event loop: about 1 ms of work."""


@final
class MemoryReader:
    """A `Reader` over in-memory generations, which its owner adds and drops.

    Not thread-safe: modify `generations` only on the event loop's thread. Query
    timeouts are ignored, because this reader is meant for small data sets.
    """

    def __init__(self) -> None:
        self.generations: dict[int, GenerationIndex] = {}
        self.analysis, self.samples = PlainAnalysis(self), PlainSamples(self)

    async def trace_part(self, trace_id, span_ids, starts_ns):
        whole = await self.trace(trace_id) or Trace(trace_id, ())
        return tuple(row for row in whole.spans if row.span.span_id in span_ids)

    async def outline_with_states(self, trace_id):
        return await self.outline_table(trace_id), {}

    async def span_labels(self, trace_id, of):
        return SpanLabels.of(await self.outlines(trace_id, of))

    async def services(self) -> tuple[str, ...]:
        return tuple(
            sorted(
                {
                    name
                    for generation in self._newest_first()
                    for name in generation.operations
                }
            )
        )

    async def start_range(self) -> tuple[int, int] | None:
        starts = [row.span.start_ns for trace in self._traces() for row in trace.spans]
        return (min(starts), max(starts)) if starts else None

    async def operations(
        self, service: str, kind: int | None = None
    ) -> tuple[Operation, ...]:
        operations: set[Operation] = set()
        for generation in self._newest_first():
            operations |= generation.operations.get(service, set())
        return tuple(
            sorted(
                operation
                for operation in operations
                if kind is None or operation.kind == kind
            )
        )

    async def trace(self, trace_id: bytes) -> Trace | None:
        return self._trace(trace_id)

    async def outlined_traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        return {
            trace_id: trace
            for trace_id in trace_ids
            if (trace := self._trace(trace_id))
        }

    async def outlines(
        self, trace_id: bytes, of: Expression | None = None
    ) -> tuple[SpanOutline, ...]:
        trace = self._trace(trace_id)
        if trace is None:
            return ()
        tree = TraceTree(trace)
        return tuple(
            outline_of(row, None if of is None else first_label(values(of, row, tree)))
            for row in trace.spans
        )

    async def outline_table(self, trace_id: bytes) -> pa.Table:
        return outline_table(separate_outlines(await self.outlines(trace_id)))

    async def spans(self, trace_id: bytes, span_id: bytes) -> tuple[StoredSpan, ...]:
        rows = deduplicate_and_sort(self._rows(trace_id))
        return tuple(row for row in rows if row.span.span_id == span_id)

    async def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        first, last = (bytes.fromhex(prefix.ljust(32, digit)) for digit in "0f")
        ids: set[bytes] = set()
        for generation in self._newest_first():
            ids.update(
                trace_id for trace_id in generation.traces if first <= trace_id <= last
            )
            await asyncio.sleep(0)
        return tuple(sorted(ids)[:limit])

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        if query.longest_first:
            page = await self.find_spans(replace(query, limit=sys.maxsize))
            ids = dict.fromkeys(row.span.trace_id for row in page.spans)
            longest = map(self._trace, itertools.islice(ids, query.limit))
            return tuple(filter(None, longest))
        query = self._with_links(query)
        traces: list[Trace] = []
        after = None if query.after is None else (-query.after[0], query.after[1])
        for number, trace_id in enumerate(self._candidates(query)):
            if number % _TRACES_PER_YIELD == _TRACES_PER_YIELD - 1:
                await asyncio.sleep(0)
            trace = self._trace(trace_id)
            # Retention may have dropped the trace while this task yielded.
            if trace is None or not any(matching_spans(query, trace)):
                continue
            if after is None or (-trace.spans[0].span.start_ns, trace_id) > after:
                traces.append(trace)
            if len(traces) >= query.limit:
                break
        return tuple(traces)

    async def find_page(self, query: TraceQuery) -> TracePage:
        return TracePage(await self.find_traces(query))

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        query = self._with_links(query)
        rows = [
            row
            for trace_id in self._candidates(query)
            if (trace := self._trace(trace_id)) is not None
            for row in matching_spans(query, trace)
        ]
        rows.sort(key=longest_first if query.longest_first else newest_first)
        if query.after is not None and not query.longest_first:
            start_ns, span_id = query.after
            last = (-start_ns, span_id)
            rows = [row for row in rows if newest_first(row)[:2] > last]
        return SpanPage(tuple(rows[: query.limit]))

    async def series(self, query: SeriesQuery) -> SeriesPage:
        estimated: set[tuple[int, Labels]] = set()
        series = measured_series(query, self._traces(), estimated)
        return SeriesPage(sorted_series(series), estimated=frozenset(estimated))

    async def attributes(self) -> tuple[Attribute, ...]:
        attributes = {
            Attribute(scope, name)
            for generation in self._newest_first()
            for rows in generation.traces.values()
            for row in rows.rows
            for scope, name in attribute_names(row)
        }
        return tuple(sorted(attributes, key=str))

    async def truncated_listings(self) -> frozenset[str]:
        return frozenset()

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        trace_ids = {
            trace_id
            for generation in self._newest_first()
            for trace_id in generation.traces
        }
        return operation_metrics(
            (
                row
                for trace_id in trace_ids
                for row in deduplicate_and_sort(self._rows(trace_id))
            ),
            query,
        )

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        trace_ids = {
            trace_id
            for generation in self._newest_first()
            for trace_id in generation.traces
        }
        traces = [deduplicate_and_sort(self._rows(trace_id)) for trace_id in trace_ids]
        return call_metrics(lambda period: edge_parts(traces, period), query)

    async def links(self, trace_id: bytes) -> tuple[TraceLink, ...]:
        links: set[TraceLink] = set()
        for generation in self._newest_first():
            links |= generation.links.get(trace_id, set())
        return tuple(sorted(links)[:MAX_LINKS])

    async def dependencies(
        self, start_min_ns: int, start_max_ns: int
    ) -> tuple[Dependency, ...]:
        calls: Counter[tuple[str, str]] = Counter()
        trace_ids = {
            trace_id
            for generation in self._newest_first()
            for trace_id, rows in generation.traces.items()
            if rows.last_start_ns >= start_min_ns
            and rows.first_start_ns <= start_max_ns
        }
        for number, trace_id in enumerate(trace_ids):
            if number % _TRACES_PER_YIELD == _TRACES_PER_YIELD - 1:
                await asyncio.sleep(0)
            rows = separate_shared_ids(deduplicate_and_sort(self._rows(trace_id)))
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
        traceql = resolve_links(query.traceql, TraceLinks(self._traces()))
        return replace(query, traceql=traceql)

    def _traces(self) -> Iterator[Trace]:
        for trace_id in {
            trace_id
            for generation in self._newest_first()
            for trace_id in generation.traces
        }:
            if (trace := self._trace(trace_id)) is not None:
                yield trace

    def _newest_first(self) -> list[GenerationIndex]:
        return [self.generations[number] for number in sorted(self.generations)[::-1]]

    def _rows(self, trace_id: bytes) -> list[StoredSpan]:
        parts = [
            entry.rows
            for generation in self.generations.values()
            if (entry := generation.traces.get(trace_id)) is not None
        ]
        return parts[0] if len(parts) == 1 else list(itertools.chain(*parts))

    def _trace(self, trace_id: bytes) -> Trace | None:
        rows = self._rows(trace_id)
        return Trace(trace_id, tuple(deduplicate_and_sort(rows))) if rows else None

    def _candidates(self, query: TraceQuery) -> list[bytes]:
        """Return the ids of candidate traces by service and time range, newest first."""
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
        return sorted(overlapping, key=lambda key: (-self._start_ns(key), key))

    def _start_ns(self, trace_id: bytes) -> int:
        # Deduplicate first: a discarded copy of a span may start earlier.
        return deduplicate_and_sort(self._rows(trace_id))[0].span.start_ns


@final
class MemoryStore:
    """An unbounded, non-durable store for tests and for inspecting a few traces.

    It follows the `Writer` contract, except that acknowledged batches exist only in memory.
    """

    def __init__(self) -> None:
        self.reader = MemoryReader()
        self._index = GenerationIndex()
        self.reader.generations[0] = self._index

    async def write(self, batch: TraceBatch) -> None:
        self._index.add(batch.resource_spans)

    async def write_protobuf(self, body: bytes) -> Accepted:
        request = decode_protobuf(body)
        await self.write(request.batch)
        return Accepted(
            request.batch.span_count, request.rejected_spans, request.rejected_because
        )


def attribute_names(row: StoredSpan) -> Iterator[tuple[Scope, str]]:
    """Yield the scope and name of every attribute of a span, including nested ones."""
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
