"""Answers questions about stored spans, on threads of its own."""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Protocol, TypeVar, final

import pyarrow as pa

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.call_metrics import CallMetrics
from zerostate.stack.store.cancellation import ask_aside
from zerostate.stack.store.outlines import SpanOutline
from zerostate.stack.store.queries import links_and_dependencies
from zerostate.stack.store.queries.backend import Stored
from zerostate.stack.store.queries.outlines import find_outline_table, find_outlines
from zerostate.stack.store.queries.search import Search
from zerostate.stack.store.queries.series import find_series
from zerostate.stack.store.queries.span_search import find_longest, find_spans
from zerostate.stack.store.records import (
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
from zerostate.stack.store.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.traceql.syntax import Attribute, Expression

_QUERY_THREADS: Final = 4
"""Questions answered at the same time; others wait."""

_Answer = TypeVar("_Answer")


class Respondent(Protocol):
    """Puts questions to what is stored."""

    def answer(self, question: Callable[[Stored], _Answer]) -> _Answer:
        """Return what `question` returns for what is stored now. Blocks."""


@final
class StoredReader:
    """A `Reader` of what an engine has stored."""

    def __init__(self, respondent: Respondent) -> None:
        self._respondent = respondent
        self._is_closed = False
        self._threads = ThreadPoolExecutor(
            _QUERY_THREADS, thread_name_prefix="zerostate-query"
        )

    async def services(self) -> tuple[str, ...]:
        """See `Reader.services`."""
        done = await self._ask(lambda stored: stored.operations())
        return tuple(sorted({service for service, _ in done}))

    async def operations(
        self, service: str, kind: int | None = None
    ) -> tuple[Operation, ...]:
        """See `Reader.operations`."""
        done = await self._ask(lambda stored: stored.operations())
        return tuple(
            sorted(
                one for of, one in done if of == service and kind in (None, one.kind)
            )
        )

    async def trace(self, trace_id: bytes) -> Trace | None:
        """See `Reader.trace`."""
        found = await self._ask(lambda stored: stored.traces([trace_id]))
        return found.get(trace_id)

    async def outlined_traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        """See `Reader.outlined_traces`."""
        if not trace_ids:
            return {}
        return await self._ask(lambda stored: stored.traces(trace_ids, outlined=True))

    async def outlines(
        self, trace_id: bytes, of: Expression | None = None
    ) -> tuple[SpanOutline, ...]:
        """See `Reader.outlines`."""
        return await self._ask(lambda stored: find_outlines(stored, trace_id, of))

    async def outline_table(self, trace_id: bytes) -> pa.Table:
        """See `Reader.outline_table`."""
        return await self._ask(lambda stored: find_outline_table(stored, trace_id))

    async def spans(self, trace_id: bytes, span_id: bytes) -> tuple[StoredSpan, ...]:
        """See `Reader.spans`."""
        found = await self._ask(lambda stored: stored.traces([trace_id], span_id))
        return found[trace_id].spans if found else ()

    async def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        """See `Reader.trace_ids`."""
        return await self._ask(lambda stored: stored.trace_ids(prefix, limit))

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        """See `Reader.find_traces`."""
        return (await self.find_page(query)).traces

    async def find_page(self, query: TraceQuery) -> TracePage:
        """See `Reader.find_page`."""
        if query.longest_first:
            return await self._ask(lambda stored: find_longest(stored, query))
        return await self._ask(lambda stored: Search(stored, query).run())

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        """See `Reader.find_spans`."""
        return await self._ask(lambda stored: find_spans(stored, query))

    async def series(self, query: SeriesQuery) -> SeriesPage:
        """See `Reader.series`."""
        return await self._ask(lambda stored: find_series(stored, query))

    async def attributes(self) -> tuple[Attribute, ...]:
        """See `Reader.attributes`."""
        found = await self._ask(lambda stored: stored.attributes())
        return tuple(sorted(found, key=str))

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        """See `Reader.operation_metrics`."""
        return await self._ask(lambda stored: stored.operation_metrics(query))

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        """See `Reader.call_metrics`."""
        return await self._ask(lambda stored: stored.call_metrics(query))

    async def links(self, trace_id: bytes) -> tuple[TraceLink, ...]:
        """See `Reader.links`. At most `MAX_LINKS`."""
        return await self._ask(
            lambda stored: links_and_dependencies.links(stored, trace_id)
        )

    async def dependencies(
        self, start_min_ns: int, start_max_ns: int
    ) -> tuple[Dependency, ...]:
        """See `Reader.dependencies`."""
        return await self._ask(
            lambda stored: links_and_dependencies.dependencies(
                stored, start_min_ns, start_max_ns
            )
        )

    def close(self) -> None:
        """End the threads; questions under way are answered first."""
        self._is_closed = True
        self._threads.shutdown()

    async def _ask(self, question: Callable[[Stored], _Answer]) -> _Answer:
        if self._is_closed:
            raise StoreUnavailableError("the store is closed")
        return await ask_aside(self._threads, lambda: self._respondent.answer(question))
