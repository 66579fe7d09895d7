"""The interface that a SQL backend implements for this package."""

from collections.abc import (
    Callable,
    Collection,
    Hashable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from types import MappingProxyType
from typing import Any, Final, Protocol, Self, TypeAlias

import pyarrow as pa
from sqlglot import exp

from zerostate.stack.store.aggregates.call_metrics import CallMetrics
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.store.capabilities.analysis import SpanRange, TraceSize
from zerostate.stack.store.context.result_memory import (
    TooManySpansError as TooManySpansError,  # noqa: PLC0414  # part of this interface
)
from zerostate.stack.store.model.records import Operation, Trace, TraceQuery
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.syntax import Attribute, Expression, Type
from zerostate.trace_analysis.reading.columns.spans import Spans

MAX_PARENT_GAP_NS: Final = 3600 * 10**9
"""Maximum gap between the start times of a parent and its child that are joined.

It applies in both directions, because of clock skew.
"""

SPANS: Final = "spans"
"""The virtual table that queries select from. It may contain duplicate spans.

Columns: ``trace_id``, ``span_id``, ``parent_id`` (null for a root), ``start_ns``,
``duration_ns``, ``kind``, ``status``, ``operation``, ``service``, ``resource`` (an
opaque key per resource) and ``links``, a list of ``(trace_id, span_id)``. Ids are
bytes.
"""

CLIENTS: Final = "clients"
"""A virtual table of client span ids, in the backend's own format.

Conditions and columns use it to detect server spans that share their client's id.
"""

ID_COLUMNS: Final = (
    "trace_id",
    "span_id",
    "parent_id",
    "other_trace_id",
    "other_span_id",
    "stored_id",
)
"""Columns that hold binary ids, in `SPANS` and in query results."""


STRUCTURE_COLUMNS: Final = (
    "trace_id",
    "span_id",
    "parent_id",
    "start_ns",
    "duration_ns",
    "kind",
)

MATCHED: Final = "matched"
"""The column of `BackendSelection.complete_traces` that flags the selected spans."""

Columns: TypeAlias = Mapping[str, Column]

Summarise: TypeAlias = Callable[[Sequence[bytes]], dict[bytes, Trace]]
"""A function that returns summary-only traces for those ids that are stored."""

Measure: TypeAlias = Callable[[Sequence[bytes]], dict[bytes, TraceSize]]

MAX_LOADED_SPANS: Final = 4_000_000
"""Maximum number of spans loaded for trace-level evaluation: about 300 MB."""

NO_COLUMNS: Final[Columns] = MappingProxyType({})


_IDS: Final = pa.array([], pa.binary())
_TYPES: Final = {Type.BOOLEAN: pa.bool_(), Type.STRING: pa.string()}


def empty_spans_table(columns: Columns) -> pa.Table:
    linking = dict.fromkeys(STRUCTURE_COLUMNS, pa.array([], pa.int64()))
    linking |= dict.fromkeys(STRUCTURE_COLUMNS[:3], _IDS)
    values = {
        name: pa.array([], _TYPES.get(column.type, pa.float64()))
        for name, column in columns.items()
    }
    return pa.table({**linking, MATCHED: pa.array([], pa.bool_()), **values})


def check_size(spans: pa.Table) -> pa.Table:
    """Return `spans` if the table is small enough to evaluate in memory.

    Raises:
        TooManySpansError: It has more than `MAX_LOADED_SPANS` rows.
    """
    if len(spans) > MAX_LOADED_SPANS:
        raise TooManySpansError(
            f"query matches traces with more than {MAX_LOADED_SPANS:,} spans; "
            "narrow the time range or add filters"
        )
    return spans


def referenced_columns(columns: Columns, statement: exp.Query) -> Columns:
    """Return the subset of `columns` that `statement` references."""
    names = {column.name for column in statement.find_all(exp.Column)}
    return {name: column for name, column in columns.items() if name in names}


class Selection(Protocol):
    """A lazily evaluated subset of the stored spans."""

    @property
    def last_start_ns(self) -> int:
        """An upper bound on the start times of the selected spans."""

    def rows(
        self, statement: exp.Query, columns: Columns = NO_COLUMNS
    ) -> list[tuple[Any, ...]]:
        """Run `statement` with `SPANS` bound to this selection plus `columns`."""

    def present_attributes(
        self, attributes: Iterable[Attribute], /
    ) -> Iterable[Attribute]:
        """Filter `attributes` to those that the selected spans may have."""

    def with_attribute(self, attribute: Attribute, /) -> "Selection":
        """Return a subset that still contains every selected span with `attribute`."""


class BackendSelection(Selection, Protocol):
    """A selection that the backend evaluates and can expand to complete traces."""

    def table(
        self, statement: exp.Query, columns: Columns, schema: pa.Schema
    ) -> pa.Table:
        """Like `rows`, but return an Arrow table, for large results.

        `columns` must not reference `CLIENTS`.
        """

    def distinct(self, columns: Columns, limit: int) -> pa.Table:
        """Return up to `limit` distinct combinations of the values of `columns`.

        A column may be missing if it is null or false for all spans, but at least one must not be.
        """

    def narrowed(
        self, first_ns: int, last_ns: int, trace_ids: Collection[bytes] = ()
    ) -> "BackendSelection":
        """Return the selected spans that started in a range, optionally only in some traces."""

    def reaching(self, first_ns: int, last_ns: int) -> "BackendSelection":
        """Return the same spans, whose `complete_traces` lack none that started in a range."""

    def analysed_traces(self) -> Spans:
        """Return the spans of `complete_traces` as analyses read them.

        Raises:
            TooManySpansError: They are too many.
        """

    def complete_traces(self, columns: Columns) -> pa.Table:
        """Return all spans of the traces that have a selected span.

        Spans that started more than `MAX_PARENT_GAP_NS` earlier or later may be missing,
        and traces without a selected span may be included. The table has the columns
        `STRUCTURE_COLUMNS`, `MATCHED` and `columns`.
        """


class BackendSnapshot(Protocol):
    """A point-in-time view of a backend's spans.

    Methods of the snapshot and of its selections are blocking. They raise
    `QueryDeadlineError` on timeout and `StoreUnavailableError` if the engine fails.
    """

    def with_deadline(self, deadline_s: float) -> Self:
        """Return this snapshot with a query deadline on the monotonic clock."""

    def from_memory(self) -> Self:
        """Return a snapshot of the same spans that reads the newest from memory, if it can.

        It has no stored rollups of those, so it serves only reads of spans.
        """

    def start_range(self) -> tuple[int, int] | None:
        """Return the earliest and latest span start times, or None without spans."""

    def slice_starts(self, first_ns: int, last_ns: int) -> list[int]:
        """Return ascending times that divide a range into slices that are stored together.

        The first is `first_ns`.
        """

    def operations(self) -> frozenset[tuple[str, Operation]]:
        """Return all (service, operation) pairs."""

    def operation_metrics(self, query: MetricsQuery) -> tuple[OperationMetrics, ...]:
        """Return aggregated span metrics; see `Reader.operation_metrics`."""

    def attributes(self) -> frozenset[Attribute]:
        """Return the known attribute names, which may be incomplete."""

    def truncated_listings(self) -> frozenset[str]:
        """See `Reader.truncated_listings`."""

    def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        """Return aggregated call metrics; see `Reader.call_metrics`."""

    def traces(
        self,
        trace_ids: Sequence[bytes],
        span_id: bytes | None = None,
        *,
        outlined: bool = False,
        span_ids: Collection[bytes] | None = None,
        starts_ns: tuple[int, int] | None = None,
    ) -> dict[bytes, Trace]:
        """Load the stored traces among `trace_ids`, or only their spans with `span_id`.

        `span_ids` selects several spans, and rows that start outside `starts_ns` may be
        ignored. For `outlined`, see `TraceQuery.outlined`. The memory is charged with `result_memory.reserve`.
        """

    def summaries(
        self, trace_ids: Sequence[bytes], summarise: Summarise
    ) -> dict[bytes, Trace]:
        """Return trace summaries, calling `summarise` for those that are not cached."""

    def prefetch(self, trace_ids: Sequence[bytes], /) -> None:
        """Prepare for several reads of these traces. It changes no result."""

    def sizes(
        self, trace_ids: Sequence[bytes], measure: Measure
    ) -> dict[bytes, TraceSize]:
        """Return trace sizes, calling `measure` for those that are not cached."""

    def partial_results(
        self,
        spans: SpanRange,
        key: Hashable,
        compute: Callable[[BackendSelection], pa.Table],
        /,
    ) -> Iterator[pa.Table]:
        """Yield the results of `compute` for disjoint parts of `spans`, newest first.

        A part MAY exceed the time range, and its result MAY come from an earlier call with
        the same condition and `key`.
        """

    def possibly_failed(self, spans: BackendSelection, /) -> set[bytes] | None:
        """Return at least the traces of `spans` that have one of `Sign.OF_FAILED`.

        The result is None unless they are few, and the backend knows them without a query.
        """

    def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        """Return the lowest `limit` trace ids that start with the hex digits `prefix`."""

    def adapt_query(self, query: TraceQuery) -> TraceQuery:
        """Rewrite `query` for the backend's representation of attribute values."""

    def matching(
        self,
        query: TraceQuery,
        condition: Expression | None = None,
        *,
        in_memory: bool = False,
    ) -> Iterator[BackendSelection]:
        """Yield the matching spans in chunks of increasing size, newest first.

        With `in_memory`, chunks stay small enough for `complete_traces`.

        Only the time range of `query` applies; `condition` holds everything else. The
        result is exact unless `condition` contains a `TagCondition`.
        """

    def select_range(
        self,
        first_ns: int,
        last_ns: int,
        condition: Expression | None,
        *,
        overlap: bool = False,
    ) -> BackendSelection:
        """Select exactly the spans that started in the range and match `condition`.

        `overlap` extends the range as `matching.overlapping` does.
        """

    def of_traces(self, trace_ids: Iterable[bytes]) -> BackendSelection:
        """Select all spans of the given traces."""

    def linking_to(self, trace_id: bytes) -> Selection:
        """Select the spans that link to a trace. May include false positives."""

    def select_with_parents(self, first_ns: int, last_ns: int) -> Selection:
        """Select the spans that started in the range, and their potential parents.

        Raises:
            TooManySpansError: The range contains too many spans.
        """


def references_clients(parts: Iterable[exp.Expr]) -> bool:
    tables = (table for part in parts for table in part.find_all(exp.Table))
    return any(table.name == CLIENTS for table in tables)


def with_ctes(tables: Mapping[str, str], text: str) -> str:
    """Prepend `tables`, SQL queries keyed by name, to `text` as common table expressions."""
    ctes = ", ".join(f"{name} AS ({rows})" for name, rows in tables.items())
    # Merge with the statement's own WITH clause, if any.
    rest = f", {text[5:]}" if text.startswith("WITH ") else f" {text}"
    return f"WITH {ctes}{rest}" if ctes else text
