"""The capabilities of built-in readers beyond `Reader`, and their defaults for others.

`Reader` is public, so it cannot gain methods. New ones go into `FullReader`.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any, Final, Protocol, final

import pyarrow as pa

from zerostate.errors import InvalidQueryError
from zerostate.stack.store.aggregates.call_metrics import CallMetrics
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.store.capabilities.analysis import Analysis, PlainAnalysis
from zerostate.stack.store.capabilities.span_samples import PlainSamples, SpanSamples
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.model.outlines import SpanLabels
from zerostate.stack.store.model.records import (
    SpanPage,
    StoredSpan,
    Trace,
    TracePage,
    TraceQuery,
)
from zerostate.stack.store.queries.reader import SqlReader
from zerostate.stack.traceql.syntax import Expression

_ADDED_METHODS: Final = ("start_range", "truncated_listings")
"""The methods of `Reader` that release 14f290e9 lacks."""


class FullReader(Reader, Protocol):
    @property
    def analysis(self) -> Analysis: ...

    @property
    def samples(self) -> SpanSamples: ...

    @property
    def loads_parts(self) -> bool:
        """Whether `trace_part` needs less memory than `trace`.

        If so, `trace` MAY raise `ResultTooLargeError` within a request.
        """

    async def trace_part(
        self, trace_id: bytes, span_ids: Collection[bytes], starts_ns: tuple[int, int]
    ) -> tuple[StoredSpan, ...]:
        """Return the spans of a trace that have one of `span_ids`.

        MAY ignore the rows that start outside the inclusive range `starts_ns`.
        """

    async def outline_with_states(
        self, trace_id: bytes
    ) -> tuple[pa.Table, Mapping[int, str]]:
        """Return `outline_table`, and the state of each unfinished span by row index."""

    async def span_labels(self, trace_id: bytes, of: Expression) -> SpanLabels:
        """Return `SpanLabels.of` the `outlines`, which may take much less memory."""


def adapt_reader(reader: Reader) -> FullReader:
    """Return a built-in reader unchanged, and any other with defaults for what it lacks.

    Every public entry point that accepts a `Reader` and uses its later additions calls this.
    """
    if isinstance(reader, SqlReader | ForwardingReader):
        return reader
    if all(_implements(reader, name) for name in _ADDED_METHODS):
        return _PlainReader(reader)
    return _ReleasedReader(reader)


class ForwardingReader:
    """The base class of a `FullReader` that replaces some methods of another."""

    def __init__(self, reader: FullReader) -> None:
        self._reader = reader

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401  # typed by `FullReader`
        return getattr(self._reader, name)


class _PlainReader(ForwardingReader):
    """The defaults of `FullReader`, in terms of `Reader`."""

    def __init__(self, reader: Any) -> None:  # noqa: ANN401  # may lack any addition
        super().__init__(reader)
        self.analysis: Analysis = PlainAnalysis(self)
        self.samples: SpanSamples = PlainSamples(self)
        self.loads_parts = hasattr(reader, "trace_part")

    async def trace_part(
        self, trace_id: bytes, span_ids: Collection[bytes], starts_ns: tuple[int, int]
    ) -> tuple[StoredSpan, ...]:
        if self.loads_parts:
            return await self._reader.trace_part(trace_id, span_ids, starts_ns)
        whole = await self._reader.trace(trace_id) or Trace(trace_id, ())
        wanted = set(span_ids)
        return tuple(row for row in whole.spans if row.span.span_id in wanted)

    async def outline_with_states(
        self, trace_id: bytes
    ) -> tuple[pa.Table, Mapping[int, str]]:
        return await self._reader.outline_table(trace_id), {}

    async def span_labels(self, trace_id: bytes, of: Expression) -> SpanLabels:
        return SpanLabels.of(await self._reader.outlines(trace_id, of))


def _implements(reader: Reader, name: str) -> bool:
    # An explicit subclass of the protocol inherits its empty methods.
    is_stub = getattr(type(reader), name, None) is getattr(Reader, name)
    return hasattr(reader, name) and not is_stub


@final
class _ReleasedReader(_PlainReader):
    """Supplies the added methods, and handles query fields that the reader would ignore.

    The added fields of `SeriesQuery` need no handling: ignoring them yields the
    released behaviour.
    """

    async def start_range(self) -> tuple[int, int] | None:
        if _implements(self._reader, "start_range"):
            return await self._reader.start_range()
        return None

    async def truncated_listings(self) -> frozenset[str]:
        if _implements(self._reader, "truncated_listings"):
            return await self._reader.truncated_listings()
        return frozenset()

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        return await self._reader.find_traces(_by_start(query))

    async def find_page(self, query: TraceQuery) -> TracePage:
        return await self._reader.find_page(_by_start(query))

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        return await self._reader.find_spans(_by_start(query))

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        return await self._reader.operation_metrics(_without_environment(query))

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        return await self._reader.call_metrics(_without_environment(query))


def _by_start(query: TraceQuery) -> TraceQuery:
    """Undo `matching.overlapping`, whose widened range relies on `end_min_ns`."""
    start_min_ns = max(query.start_min_ns, query.end_min_ns)
    return replace(query, start_min_ns=start_min_ns, end_min_ns=0)


def _without_environment(query: MetricsQuery) -> MetricsQuery:
    if query.environment is not None:
        raise InvalidQueryError(
            "this store cannot filter by environment; omit the parameter 'environment'"
        )
    return query
