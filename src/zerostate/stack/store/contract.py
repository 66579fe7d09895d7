"""The interface that every storage backend implements.

`tests/contract/test_store_contract.py` verifies each backend against these docstrings.
Every test applies to every backend unless the backend explicitly opts out.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Protocol, runtime_checkable

import pyarrow as pa

from zerostate.errors import StoreUnavailableError
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store.aggregates.call_metrics import CallMetrics
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.store.capabilities.analysis import Analysis
from zerostate.stack.store.capabilities.span_samples import SpanSamples
from zerostate.stack.store.model.outlines import SpanLabels, SpanOutline
from zerostate.stack.store.model.records import (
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
from zerostate.stack.traceql.syntax import Attribute, Expression


class Writer(Protocol):
    async def write(self, batch: TraceBatch) -> None:
        """Store `batch`.

        MUST return only once the batch is durable: it survives a process crash, and a
        power failure if the disk honours fsync. A backend that acknowledges earlier
        MUST document this in its class docstring. After this method returns, readers of
        the same store MUST see the batch.

        MUST accept duplicate batches, because clients retry after a lost response;
        readers then return each span once. SHOULD skip a recently stored batch, so that
        counts stay accurate. MUST accept an empty batch. MAY be called concurrently,
        with no ordering between batches. The reported outcome applies to the entire
        batch.

        If the call is cancelled, the batch may or may not have been stored.

        Raises:
            StoreUnavailableError: The backend is closed or temporarily cannot write.
                The batch is not acknowledged, but MAY still appear after a restart.
        """


@runtime_checkable
class ProtobufWriter(Writer, Protocol):
    """A `Writer` that decodes OTLP protobuf directly into its storage format."""

    async def write_protobuf(self, body: bytes) -> Accepted:
        """Store the spans of an ``ExportTraceServiceRequest``, as `write` does.

        Invalid spans are dropped and counted in the result.

        Raises:
            OtlpDecodeError: `body` is malformed; nothing was stored.
            StoreUnavailableError: See `write`.
        """


class Reader(Protocol):
    """The query interface of a span store.

    Every method MAY be slow and MUST NOT block the event loop. Results are immutable
    and owned by the caller. Spans written during a query MAY be missing from its
    result. A query for data that does not exist returns an empty result, not an error.

    Rows with the same trace id, span id, kind and start time are duplicates of one
    span; which of them is returned is unspecified. The spans of a trace may have been
    written in any number of batches, in any order.
    """

    @property
    def analysis(self) -> Analysis: ...

    @property
    def samples(self) -> SpanSamples: ...

    async def services(self) -> tuple[str, ...]:
        """Return the names of all services with a stored span, sorted."""

    async def start_range(self) -> tuple[int, int] | None:
        """Return the earliest and latest span start times, or None without spans."""

    async def operations(
        self, service: str, kind: int | None = None
    ) -> tuple[Operation, ...]:
        """Return the operations of `service`, sorted, optionally filtered by span kind.

        MAY omit rare operations if there are thousands.
        """

    async def trace(self, trace_id: bytes) -> Trace | None:
        """Return all stored spans of a trace, or None when there are none.

        MUST also return a trace whose root or parent spans are missing.
        """

    async def outlined_traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        """Return the stored traces among `trace_ids`; see `TraceQuery.outlined`."""

    async def outlines(
        self, trace_id: bytes, of: Expression | None = None
    ) -> tuple[SpanOutline, ...]:
        """Return outlines of a trace's spans, in the same order as `trace`.

        `SpanOutline.value` holds the result of `of`: the value of an attribute or
        intrinsic, or whether the span matches a condition. MAY reject traces of more
        than a million spans.
        """

    async def outline_table(self, trace_id: bytes) -> pa.Table:
        """Return the outlines of a trace as a table with the schema `OUTLINE_COLUMNS`.

        Client and server spans that share an id are separated, as in `separate_outlines`.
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

    async def spans(self, trace_id: bytes, span_id: bytes) -> tuple[StoredSpan, ...]:
        """Return the spans of a trace that have `span_id`, usually at most one."""

    async def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        """Return the ids of stored traces that start with `prefix`, sorted.

        Args:
            prefix: 1 to 32 lower-case hex digits.
            limit: The maximum number of ids; the lowest are returned.
        """

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        """Return up to `TraceQuery.limit` complete traces that match `query`.

        A single span MUST match all conditions of the query. Traces are ordered newest
        first by the start time of their earliest span, and ties by trace id.
        """

    async def find_page(self, query: TraceQuery) -> TracePage:
        """Return the result of `find_traces`, and whether the query timed out.

        `TraceQuery.after` resumes after the given trace. `TraceQuery.longest_first`
        orders traces by the duration of their longest matching span.
        """

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        """Return the spans that match `query`, newest or longest first.

        Ties are ordered by span id.
        """

    async def series(self, query: SeriesQuery) -> SeriesPage:
        """Evaluate a TraceQL metrics query and return its series, sorted by label.

        Each span contributes to the step that contains its start time, or its end time
        with `SeriesQuery.by_end`.
        """

    async def attributes(self) -> tuple[Attribute, ...]:
        """Return the attribute names in use, sorted by their TraceQL spelling.

        MAY omit some if there are thousands.
        """

    async def truncated_listings(self) -> frozenset[str]:
        """Return which of the listings "attributes" and "operations" may omit entries."""

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        """Return aggregated metrics for the spans that match `query`, sorted.

        There is one entry for each non-empty combination of time step, service,
        operation, kind and status. A span received in two different requests MAY be
        counted twice. If there are thousands of operations, rare ones MAY be merged
        into `OTHER_OPERATIONS`.
        """

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        """Return aggregated metrics for calls between services, sorted.

        There is one entry per time step, client, server and connection type;
        The tests' `call_reference` defines the calls. The two spans of a call must start within an
        hour of each other. If they are stored far apart, the call MAY be missed when the
        parent has another callee, or when it is a frequent operation that otherwise
        calls no service.

        A producer or consumer span that names a topic also counts as a call to or from
        that topic.
        """

    async def links(self, trace_id: bytes) -> tuple[TraceLink, ...]:
        """Return the links between this trace and others, in both directions, sorted.

        The result has no duplicates. It includes links to traces that are not stored
        and excludes links within the trace. The trace itself need not be stored. The
        number of links MAY be limited, but the limit MUST be at least 1,000.
        """

    async def dependencies(
        self, start_min_ns: int, start_max_ns: int
    ) -> tuple[Dependency, ...]:
        """Return call counts between services, sorted.

        Counts each span that started in the range and whose parent is stored, even if
        both belong to the same service. The parent may have started outside the range,
        but MAY be ignored if it is more than an hour outside. A server span that shares
        its client's id is that client span's child (`separate_shared_ids`). Above a
        million spans, MAY count only the calls that `call_metrics` counts.
        """


class WriteStalledError(StoreUnavailableError):
    """Writes arrive faster than the store can process them."""
