"""What every store backend must do.

`tests/contract/test_store_contract.py` holds each backend to this text. A backend that
cannot do something opts out there by name; nothing is opted into.
"""

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

import pyarrow as pa

from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store.call_metrics import CallMetrics
from zerostate.stack.store.outlines import SpanOutline
from zerostate.stack.store.records import (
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
from zerostate.stack.store.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.traceql.syntax import Attribute, Expression


class Writer(Protocol):
    """Takes batches of spans."""

    async def write(self, batch: TraceBatch) -> None:
        """Store `batch`.

        MUST return only when the batch is durable: it survives the death of this
        process, and of the machine as far as its disk keeps promises. A backend that
        acknowledges earlier MUST say so in its class docstring. When it has returned,
        a reader of the same store MUST see the batch.

        MUST accept the same batch more than once (a client that saw no answer sends
        again); readers then show each span once. SHOULD store a batch that came a short
        time ago no second time, for whoever counts. MUST accept a batch without spans.
        MAY be called concurrently; batches are not ordered among each other. A batch
        is stored as a whole or not at all, as far as the caller is told.

        Cancellation: the batch may or may not have been stored.

        Raises:
            StoreUnavailableError: The backend cannot write now, or is closed. Nothing
                was acknowledged; the batch MAY turn up after a restart all the same.
        """


@runtime_checkable
class ProtobufWriter(Writer, Protocol):
    """A `Writer` that decodes by itself, into the form that it keeps."""

    async def write_protobuf(self, body: bytes) -> Accepted:
        """Store the spans of an ``ExportTraceServiceRequest``, as `write` does.

        Spans that cannot be stored are left out and counted in the answer.

        Raises:
            OtlpDecodeError: `body` is no such request; nothing was stored.
            StoreUnavailableError: See `write`.
        """


class Reader(Protocol):
    """Answers questions about stored spans.

    Every method MAY run for long and MUST let other work of the event loop go on
    meanwhile. What it returns is immutable and the caller's to keep. What is written
    while a method runs MAY be missing from its answer. A question about what is not
    there has an empty answer, not an error.

    Two rows equal in trace id, span id, kind and start are one span: which of the two
    is returned is not specified. Spans of one trace may have been written in any
    number of batches, in any order.
    """

    async def services(self) -> tuple[str, ...]:
        """Return the names of all services with a stored span, sorted."""

    async def operations(
        self, service: str, kind: int | None = None
    ) -> tuple[Operation, ...]:
        """Return the operations of `service`, sorted, of all kinds or of one.

        Where there are thousands, MAY leave out those that hardly recur.
        """

    async def trace(self, trace_id: bytes) -> Trace | None:
        """Return all stored spans of a trace, or None when there are none.

        MUST return a trace whose root or parents are missing as it is.
        """

    async def outlined_traces(self, trace_ids: Sequence[bytes]) -> dict[bytes, Trace]:
        """Return those of some traces that are stored, as with `TraceQuery.outlined`."""

    async def outlines(
        self, trace_id: bytes, of: Expression | None = None
    ) -> tuple[SpanOutline, ...]:
        """Return the spans of `trace`, in the same order, without their contents.

        Each has the value of `of`, an attribute or another field, or whether it meets it.
        MAY refuse a trace of more than a million spans.
        """

    async def outline_table(self, trace_id: bytes) -> pa.Table:
        """Return what `outlines` does by column, see `OUTLINE_COLUMNS`.

        The two ends of a call that share an id are told apart, as in `separate_outlines`.
        """

    async def spans(self, trace_id: bytes, span_id: bytes) -> tuple[StoredSpan, ...]:
        """Return the spans of a trace that have an id: mostly one, or none."""

    async def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        """Return the ids of stored traces that begin with `prefix`, sorted.

        Args:
            prefix: 1 to 32 lower-case hex digits.
            limit: How many ids at most: the first ones.
        """

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        """Return the traces that `query` describes, whole, newest first.

        One span MUST meet all conditions of the query; the trace's other spans come
        with it. Newest is by the start of the trace's earliest span; among equals the
        order is that of the trace ids. At most `TraceQuery.limit` traces.
        """

    async def find_page(self, query: TraceQuery) -> TracePage:
        """Return what `find_traces` does, and whether `TraceQuery.timeout_s` ran out.

        With `TraceQuery.after`, the traces that come after that one. With
        `TraceQuery.longest_first`, those with the longest spans that meet the query.
        """

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        """Return the spans that `query` describes, newest first.

        Or the longest first. Among equals the order is that of the span ids.
        """

    async def series(self, query: SeriesQuery) -> SeriesPage:
        """Return the series that `query` describes, sorted by their labels' texts.

        What is computed of a span counts for the step that the span started in.
        """

    async def attributes(self) -> tuple[Attribute, ...]:
        """Return the attributes that stored spans have, sorted by their texts.

        Where there are thousands, MAY leave some out.
        """

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        """Return what the spans that `query` describes add up to, sorted.

        Once for each point in time, service, operation, kind and status that has spans.
        A span that came in two requests that differ MAY count twice. Where there are
        thousands of operations, those that hardly recur MAY be one, `OTHER_OPERATIONS`.
        """

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        """Return what the calls from service to service add up to, sorted.

        Once for each point in time, client, server and kind of connection. A call belongs
        to the minute in which its client or producer span started, and to both services.
        It has a server or consumer span, whose parent that is and which started within an
        hour of it, or an attribute that names whom it called. Where several server spans
        have one client span, all but one MAY be overlooked.

        Producer and consumer spans that name a topic also count as a call each, to it and
        from it.
        """

    async def links(self, trace_id: bytes) -> tuple[TraceLink, ...]:
        """Return the links between this trace and others, in both directions, sorted.

        Each once. A link to a trace that is not stored is returned too. Links within
        the trace are not. Works for a trace that is not stored itself, but that others
        link to. MAY be bounded; a bound MUST be at least 1,000 links.
        """

    async def dependencies(
        self, start_min_ns: int, start_max_ns: int
    ) -> tuple[Dependency, ...]:
        """Return the calls from service to service, sorted.

        Counts each span that started in the range and whose parent is stored, also
        when both belong to one service; the parent may have started outside of the
        range, but one that did by more than an hour MAY be overlooked. A server span
        that shares its client's id is the client span's child (`separate_shared_ids`).
        Of more than a million spans, MAY count only what `call_metrics` does.
        """
