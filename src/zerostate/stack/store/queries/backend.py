"""What an engine provides, so that the questions of this package can be put to it."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, Protocol, Self, TypeAlias

import pyarrow as pa
from sqlglot import exp

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.call_metrics import CallMetrics
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.records import Operation, Trace, TraceQuery
from zerostate.stack.store.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.traceql.syntax import Attribute, Expression, Type

CALLER_WITHIN_NS: Final = 3600 * 10**9
"""How long before its child, or by the clock of another machine after it, a parent may
have started to be counted as its caller."""

SPANS: Final = "spans"
"""The table that questions are about. Its columns: ``trace_id``, ``span_id``,
``parent_id`` (null for none), ``start_ns``, ``duration_ns``, ``kind``, ``status``,
``operation``, ``service``, ``resource`` (a text that the spans of one share) and ``links``, a
list of ``(trace_id, span_id)``. Ids are bytes. A span may be in it more than once."""

CLIENTS: Final = "clients"
"""A table that conditions and columns may ask: the ids of client spans, as the engine
names them. A server may share its client's."""

ID_COLUMNS: Final = (
    "trace_id",
    "span_id",
    "parent_id",
    "other_trace_id",
    "other_span_id",
    "stored_id",
)
"""Columns that hold ids, in `SPANS` and in answers."""


LINKING: Final = ("trace_id", "span_id", "parent_id", "start_ns", "duration_ns", "kind")
"""The columns that tell how the spans of a trace relate."""

MATCHED: Final = "matched"
"""The column that tells, of whole traces, which spans are in a selection."""

Columns: TypeAlias = Mapping[str, Column]
"""What is to be computed of each span, by the name of its column."""

Summarise: TypeAlias = Callable[[Sequence[bytes]], dict[bytes, Trace]]
"""Returns those of some traces that are stored, each as its summary alone."""

MOST_OF_TRACES: Final = 4_000_000
"""Spans of whole traces that are looked at together: some 300 MB."""

NONE: Final[Columns] = MappingProxyType({})


class TooManySpansError(StoreUnavailableError):
    """A question about each of so many spans would take minutes, if there is room for it."""


_IDS: Final = pa.array([], pa.binary())
_TYPES: Final = {Type.BOOLEAN: pa.bool_(), Type.STRING: pa.string()}


def no_spans(columns: Columns) -> pa.Table:
    """Return whole traces where there are none: see `SelectionOfStored.whole_traces`."""
    linking = dict.fromkeys(LINKING, pa.array([], pa.int64()))
    linking |= dict.fromkeys(LINKING[:3], _IDS)
    values = {
        name: pa.array([], _TYPES.get(column.type, pa.float64()))
        for name, column in columns.items()
    }
    return pa.table({**linking, MATCHED: pa.array([], pa.bool_()), **values})


def check_size(spans: pa.Table) -> pa.Table:
    """Return whole traces if they are few enough to be looked at in memory.

    Raises:
        TooManySpansError: They have more than `MOST_OF_TRACES` spans.
    """
    if len(spans) > MOST_OF_TRACES:
        raise TooManySpansError(
            f"this question is about traces with more than {MOST_OF_TRACES:,} spans: ask "
            "for a shorter time, or for fewer spans"
        )
    return spans


def used(columns: Columns, question: exp.Query) -> Columns:
    """Return those columns that a question is about."""
    names = {column.name for column in question.find_all(exp.Column)}
    return {name: column for name, column in columns.items() if name in names}


class Selection(Protocol):
    """Some of the stored spans."""

    @property
    def last_start_ns(self) -> int:
        """No span of the selection starts later."""

    def rows(
        self, question: exp.Query, columns: Columns = NONE
    ) -> list[tuple[Any, ...]]:
        """Return the answer to a question about `SPANS`, with this selection in it.

        `columns` are in `SPANS` too.
        """

    def having(self, attributes: Iterable[Attribute]) -> Iterable[Attribute]:
        """Return those of some attributes that spans of the selection may have."""

    def narrowed(self, attribute: Attribute, /) -> "Selection":
        """Return a part of the selection with all its spans that have an attribute."""


class SelectionOfStored(Selection, Protocol):
    """Some of the stored spans, whose traces can be looked at as a whole."""

    def table(
        self, question: exp.Query, columns: Columns, schema: pa.Schema
    ) -> pa.Table:
        """Return what `rows` does, by column, for answers with very many rows.

        `columns` cannot ask `CLIENTS`.
        """

    def whole_traces(self, columns: Columns) -> pa.Table:
        """Return all spans of the traces that have a span in the selection.

        Those that started more than `CALLER_WITHIN_NS` earlier or later may be missing, and
        traces without such a span may be among them.
        Besides `columns` the table has those of `LINKING`, and `MATCHED`.
        """


class Stored(Protocol):
    """What is stored at one moment.

    Its methods, and those of its selections, block. They raise QueryDeadlineError when
    time is up, and StoreUnavailableError when the engine cannot answer.
    """

    def until(self, deadline_s: float) -> Self:
        """Return the same, to be asked until `deadline_s` on the monotonic clock."""

    def operations(self) -> frozenset[tuple[str, Operation]]:
        """Return what was done, by service."""

    def operation_metrics(self, query: MetricsQuery) -> tuple[OperationMetrics, ...]:
        """Return what spans add up to, see `Reader.operation_metrics`."""

    def attributes(self) -> frozenset[Attribute]:
        """Return the attributes that spans have, as far as they are known."""

    def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        """Return what calls add up to, see `Reader.call_metrics`."""

    def traces(
        self,
        trace_ids: Sequence[bytes],
        span_id: bytes | None = None,
        *,
        outlined: bool = False,
    ) -> dict[bytes, Trace]:
        """Return those of some traces that are stored: whole, or the spans with one id.

        See `TraceQuery.outlined`.
        """

    def summaries(
        self, trace_ids: Sequence[bytes], summarise: Summarise
    ) -> dict[bytes, Trace]:
        """Return what `summarise` does; it is not asked what is known already."""

    def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        """Return the first ids that begin with some hex digits."""

    def adapted(self, query: TraceQuery) -> TraceQuery:
        """Return `query` in the terms that spans are stored in."""

    def matching(
        self,
        query: TraceQuery,
        condition: Expression | None = None,
        *,
        in_memory: bool = False,
    ) -> Iterator[SelectionOfStored]:
        """Yield the matching spans, the newest first, in growing portions.

        They grow no larger than `whole_traces` can take if they are to be `in_memory`.

        Only the time range of `query` applies; `condition` holds everything else. The
        result is exact unless `condition` contains a `TagCondition`.
        """

    def started(
        self, first_ns: int, last_ns: int, condition: Expression | None
    ) -> SelectionOfStored:
        """Return the spans that started in a range and meet a condition, exactly."""

    def of_traces(self, trace_ids: Iterable[bytes]) -> SelectionOfStored:
        """Return the spans of some traces."""

    def linking_to(self, trace_id: bytes) -> Selection:
        """Return the spans with a link to a trace, and maybe others."""

    def started_between(self, first_ns: int, last_ns: int) -> Selection:
        """Return the spans that started in a range, and those that may have called them.

        Raises:
            TooManySpansError: They are more than can be asked about.
        """


def ask_clients(parts: Iterable[exp.Expr]) -> bool:
    """Return whether some part of a query is about `CLIENTS`."""
    tables = (table for one in parts for table in one.find_all(exp.Table))
    return any(table.name == CLIENTS for table in tables)


def sql_over(tables: Mapping[str, str], text: str) -> str:
    """Return a question with the rows of queries in its tables, by their names."""
    given = ", ".join(f"{name} AS ({rows})" for name, rows in tables.items())
    # A question may begin with tables of its own.
    rest = f", {text[5:]}" if text.startswith("WITH ") else f" {text}"
    return f"WITH {given}{rest}" if given else text
