"""The `Reader` for SQL backends, which runs queries in a thread pool."""

from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Protocol, TypeVar, final

import pyarrow as pa

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.aggregates.call_metrics import CallMetrics
from zerostate.stack.store.aggregates.partial_minutes import merged_metrics
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.store.context.cancellation import run_in_thread
from zerostate.stack.store.context.urgent_reads import is_urgent
from zerostate.stack.store.model.outlines import SpanLabels, SpanOutline
from zerostate.stack.store.model.records import (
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
from zerostate.stack.store.queries import links_and_dependencies
from zerostate.stack.store.queries.all_matches import all_trace_ids
from zerostate.stack.store.queries.analysis import SqlAnalysis
from zerostate.stack.store.queries.backend import BackendSnapshot
from zerostate.stack.store.queries.outlines import (
    find_labels,
    find_outline_table,
    find_outlines,
)
from zerostate.stack.store.queries.series import find_series
from zerostate.stack.store.queries.span_samples import Run, SqlSamples
from zerostate.stack.store.queries.span_search import find_spans
from zerostate.stack.store.queries.truncation import find_page
from zerostate.stack.traceql.syntax import Attribute, Expression

_QUERY_THREADS: Final = 4
"""Maximum number of concurrent queries. Others are queued; see `MAX_QUEUED_S`."""

_Result = TypeVar("_Result")


class QueryRunner(Protocol):
    def run(self, query: Callable[[BackendSnapshot], _Result]) -> _Result:
        """Call `query` with the current snapshot and return its result. Blocks."""


@final
class SqlReader:
    def __init__(
        self, runner: QueryRunner, samples: Callable[[Run], SqlSamples]
    ) -> None:
        self._runner = runner
        self._is_closed = False
        self._threads = ThreadPoolExecutor(
            _QUERY_THREADS, thread_name_prefix="zerostate-query"
        )
        self._urgent_thread = ThreadPoolExecutor(1, "zerostate-urgent-query")
        self.analysis = SqlAnalysis(self._run)
        self.samples = samples(self._run)

    async def services(self) -> tuple[str, ...]:
        operations = await self._run(lambda snapshot: snapshot.operations())
        return tuple(sorted({service for service, _ in operations}))

    async def start_range(self) -> tuple[int, int] | None:
        return await self._run(lambda snapshot: snapshot.start_range())

    async def operations(
        self, service: str, kind: int | None = None
    ) -> tuple[Operation, ...]:
        operations = await self._run(lambda snapshot: snapshot.operations())
        return tuple(
            sorted(
                operation
                for name, operation in operations
                if name == service and kind in (None, operation.kind)
            )
        )

    async def trace(self, trace_id: bytes) -> Trace | None:
        traces = await self._run(lambda snapshot: snapshot.traces([trace_id]))
        return traces.get(trace_id)

    async def trace_part(
        self, trace_id: bytes, span_ids: Collection[bytes], starts_ns: tuple[int, int]
    ) -> tuple[StoredSpan, ...]:
        traces = await self._run(
            lambda snapshot: snapshot.traces(
                [trace_id], span_ids=span_ids, starts_ns=starts_ns
            )
        )
        return traces[trace_id].spans if traces else ()

    async def outlined_traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        if not trace_ids:
            return {}
        return await self._run(
            lambda snapshot: snapshot.traces(trace_ids, outlined=True)
        )

    async def outlines(
        self, trace_id: bytes, of: Expression | None = None
    ) -> tuple[SpanOutline, ...]:
        return await self._run(lambda snapshot: find_outlines(snapshot, trace_id, of))

    async def span_labels(self, trace_id: bytes, of: Expression) -> SpanLabels:
        return await self._run(lambda snapshot: find_labels(snapshot, trace_id, of))

    async def outline_table(self, trace_id: bytes) -> pa.Table:
        return await self._run(lambda snapshot: find_outline_table(snapshot, trace_id))

    async def outline_with_states(
        self, trace_id: bytes
    ) -> tuple[pa.Table, Mapping[int, str]]:
        return await self.outline_table(trace_id), {}

    async def spans(self, trace_id: bytes, span_id: bytes) -> tuple[StoredSpan, ...]:
        traces = await self._run(lambda snapshot: snapshot.traces([trace_id], span_id))
        return traces[trace_id].spans if traces else ()

    async def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        return await self._run(lambda snapshot: snapshot.trace_ids(prefix, limit))

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        return (await self.find_page(query)).traces

    async def find_page(self, query: TraceQuery) -> TracePage:
        return await self._run(lambda snapshot: find_page(snapshot, query))

    async def all_trace_ids(self, query: TraceQuery, limit: int) -> list[bytes]:
        return await self._run(lambda snapshot: all_trace_ids(snapshot, query, limit))

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        return await self._run(lambda snapshot: find_spans(snapshot, query))

    async def series(self, query: SeriesQuery) -> SeriesPage:
        return await self._run(lambda snapshot: find_series(snapshot, query))

    async def attributes(self) -> tuple[Attribute, ...]:
        attributes = await self._run(lambda snapshot: snapshot.attributes())
        return tuple(sorted(attributes, key=str))

    async def truncated_listings(self) -> frozenset[str]:
        return await self._run(lambda snapshot: snapshot.truncated_listings())

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        return await self._run(
            lambda snapshot: merged_metrics(snapshot.operation_metrics, query)
        )

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        return await self._run(lambda snapshot: snapshot.call_metrics(query))

    async def links(self, trace_id: bytes) -> tuple[TraceLink, ...]:
        return await self._run(
            lambda snapshot: links_and_dependencies.links(snapshot, trace_id)
        )

    async def dependencies(
        self, start_min_ns: int, start_max_ns: int
    ) -> tuple[Dependency, ...]:
        return await self._run(
            lambda snapshot: links_and_dependencies.dependencies(
                snapshot, start_min_ns, start_max_ns
            )
        )

    def invalidate(self) -> None:
        """Discard cached diagnoses. Call this after deleting spans or log records."""
        self.analysis.generation += 1

    def close(self) -> None:
        """Wait for queries in flight, then shut down their threads."""
        self._is_closed = True
        self._threads.shutdown()
        self._urgent_thread.shutdown()

    async def _run(self, query: Callable[[BackendSnapshot], _Result]) -> _Result:
        if self._is_closed:
            raise StoreUnavailableError("the store is closed")
        threads = self._urgent_thread if is_urgent() else self._threads
        return await run_in_thread(threads, lambda: self._runner.run(query))
