"""The `SpanSamples` of SQL backends. Python reads each distinct combination of attributes once."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache, partial
from time import monotonic
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from sqlglot import exp, parse_one

from zerostate._base.caches import memoise
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.capabilities.period_sample import (
    id_columns,
)
from zerostate.stack.store.capabilities.span_samples import (
    BUCKETS,
)
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSelection,
    BackendSnapshot,
    Columns,
    TooManySpansError,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.span_facts import (
    SERVER_KEYS,
    SPAN_KEYS,
    Readers,
    attribute_of_fact,
    distinct_facts,
    distinct_rows,
)
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Scope, Type
from zerostate.trace_analysis import conventions as keys
from zerostate.trace_analysis.incidents.measure.spans import (
    ORIGIN_KEYS,
    SPAN,
    Array,
    Origin,
    Shape,
    Spans,
    keys_of,
    seconds_of,
    span_keys,
)
from zerostate.trace_analysis.requests.senders.standard_form import SpanFacts
from zerostate.trace_analysis.sender_conventions import STATUS_SPELLINGS
from zerostate.units import NS_PER_S

MAX_SAMPLED_SPANS: Final = 1_000_000
"""Callers size their samples far below this, unless many spans share a trace id."""


_SHAPE_CACHE_BYTES: Final = 4 * 10**6
"""Successive segments mostly have the same shapes."""

_MAX_CACHED_SHAPES: Final = 2_000
"""About as many as fit. More would only evict each other, at twice the cost of reading them."""

_NUMERIC_KEYS: Final = frozenset(
    (*keys.PEER_KEYS["port"], *keys.PEER_KEYS["database"], *keys.STATUS_KEYS)
) | {
    ORIGIN_KEYS["process"][-1],
    keys.NETWORK_KEYS["fuel"],
    keys.NETWORK_KEYS["attempt"],
    *keys.CODE_LINE,
    *STATUS_SPELLINGS,
}
_RESOURCE_KEYS: Final = tuple(key for each in ORIGIN_KEYS.values() for key in each)

_LINKS: Final = pa.list_(pa.struct({"trace_id": pa.binary(), "span_id": pa.binary()}))
_BUCKET: Final = "substring(hex(trace_id), 29, 4)"

_Result = TypeVar("_Result")

Run: TypeAlias = Callable[[Callable[[BackendSnapshot], Any]], Awaitable[Any]]


class Converted(NamedTuple):
    """The arguments of `Spans.of_rows`, with the rows in the order of their table."""

    rows: Array
    shapes: Sequence[Shape]
    origins: Sequence[Origin]
    links: Array


class SqlSamples(ABC):
    """The ``read`` methods, which a backend may override, run in a query thread."""

    def __init__(self, run: Run) -> None:
        self._run = run

    @abstractmethod
    async def minute_counts(self) -> Mapping[int, int]: ...

    @abstractmethod
    def read_period(
        self, first_ns: int, last_ns: int, snapshot: BackendSnapshot
    ) -> Spans: ...

    async def of_period(self, first_ns: int, last_ns: int) -> Spans:
        return await self._query(partial(self.read_period, first_ns, last_ns))

    async def of_range(self, first_ns: int, last_ns: int, buckets: int) -> Spans:
        times = first_ns, last_ns
        return await self._query(
            lambda each: self.read(each.select_range(*times, None), times, buckets)
        )

    async def matches(self, spans: SpanRange, limit: int) -> list[tuple[bytes, bytes]]:
        statement = _parse(
            f"SELECT trace_id, span_id FROM {SPANS}"  # noqa: S608  # our own names
            f" ORDER BY {_BUCKET}, trace_id, span_id LIMIT {limit}"
        )
        return await self._query(
            lambda each: each.select_range(
                spans.first_ns, spans.last_ns, spans.condition
            ).rows(statement)
        )

    async def of_traces(self, trace_ids: Sequence[bytes]) -> Spans:
        if not trace_ids:
            return Spans.of(())
        return await self._query(partial(self.read_traces, trace_ids))

    def read_traces(
        self, trace_ids: Sequence[bytes], snapshot: BackendSnapshot
    ) -> Spans:
        return _spans(snapshot.of_traces(trace_ids), BUCKETS)

    def read(
        self, selection: BackendSelection, _times: tuple[int, int], buckets: int, /
    ) -> Spans:
        return _spans(selection, buckets)

    async def _query(self, query: Callable[[BackendSnapshot], _Result]) -> _Result:
        result: _Result = await self._run(
            lambda each: query(each.with_deadline(monotonic() + DEFAULT_TIMEOUT_S))
        )
        return result


def _parse(text: str) -> exp.Select:
    return parse_one(text, dialect="duckdb", into=exp.Select)


def _text(columns: dict[str, Column], scope: Scope, key: str) -> str:
    """Add the columns of an attribute, and return an expression of its value as text."""
    name = f"c{len(columns)}"
    attribute = attribute_of_fact(key) if scope is Scope.SPAN else Attribute(scope, key)
    columns[name] = Column(attribute, Type.STRING, is_label=True)
    if key not in _NUMERIC_KEYS:
        return name
    columns[f"{name}n"] = Column(attribute, Type.NUMBER, is_label=True)
    return f"coalesce({name}, CAST(TRY_CAST({name}n AS BIGINT) AS TEXT))"


def _text_expressions(columns: dict[str, Column]) -> list[str]:
    """Return the SQL of a span's labels, and add the attributes that it reads to `columns`."""
    is_failed = f"status = {int(StatusCode.ERROR)}"
    is_call = f"kind <> {int(SpanKind.SERVER)}"
    texts = ["operation", "scope_name", f"CASE WHEN {is_failed} THEN status_text END"]
    for key in SPAN_KEYS:
        text = _text(columns, Scope.SPAN, key)
        texts.append(
            text if key in SERVER_KEYS else f"CASE WHEN {is_call} THEN {text} END"
        )
    resource = (_text(columns, Scope.RESOURCE, key) for key in _RESOURCE_KEYS)
    return [*texts, "service", *resource]


@cache
def _spans_query(
    buckets: int, factor: str = ""
) -> tuple[exp.Select, Columns, pa.Schema]:
    columns = {
        "span_weight": Column(Field(Intrinsic.WEIGHT), Type.NUMBER),
        "status_text": Column(Field(Intrinsic.STATUS_MESSAGE), Type.STRING),
        "scope_name": Column(Field(Intrinsic.INSTRUMENTATION_NAME), Type.STRING),
    }
    fields = {
        "trace_id": pa.binary(),
        "span_id": pa.binary(),
        "parent_id": pa.binary(),
        "start_ns": pa.uint64(),
        "duration_ns": pa.int64(),
        "span_weight": pa.float64(),
        "kind": pa.int64(),
        "status": pa.int64(),
        "links": _LINKS,
    }
    if factor:
        fields[factor] = pa.float64()
    selected = list(fields)
    for number, expression in enumerate(_text_expressions(columns)):
        selected.append(f"{expression} AS t{number}")
        fields[f"t{number}"] = pa.string()
    where = f"WHERE {_BUCKET} < '{buckets:04X}'" if buckets < BUCKETS else ""
    limit = "" if factor else f"LIMIT {MAX_SAMPLED_SPANS + 1}"
    statement = _parse(f"SELECT {', '.join(selected)} FROM {SPANS} {where} {limit}")  # noqa: S608  # our own names
    return statement, columns, pa.schema(fields)


def _spans(selection: BackendSelection, buckets: int) -> Spans:
    table = selection.table(*_spans_query(buckets))
    check_sample_size(len(table))
    return _spans_of(table, table["span_weight"])


def weighted_spans(selection: BackendSelection, factor: str) -> Spans:
    """Read all spans of a selection, and multiply their weights by its column `factor`."""
    table = selection.table(*_spans_query(BUCKETS, factor))
    return _spans_of(table, pc.multiply(table["span_weight"], table[factor]))


def _spans_of(table: pa.Table, weights: pa.ChunkedArray) -> Spans:
    if not len(table):
        return Spans.of(())
    texts = iter(table.columns[table.column_names.index("t0") :])
    facts = dict(
        zip(("operation", "scope", "status_message", *SPAN_KEYS), texts, strict=False)
    )
    codes, distinct = distinct_rows(
        dict(zip(("", *_RESOURCE_KEYS), texts, strict=True))
    )
    origins = [Origin.of(each[""], each) for each in distinct]
    readers = Readers(table, facts["operation"])
    return joined(
        [convert(table, weights.to_numpy(), facts, readers, (codes, origins))]
    )


def check_sample_size(span_count: int) -> None:
    if span_count > MAX_SAMPLED_SPANS:
        raise TooManySpansError(
            f"a sample of traces has more than {MAX_SAMPLED_SPANS:,} spans"
        )


def convert(
    table: pa.Table,
    weights: Array | float,
    facts: dict[str, pa.ChunkedArray],
    readers: Readers,
    origins: tuple[Array, list[Origin]],
) -> Converted:
    """Convert the ids, times, kinds, statuses and links in a table of `SPANS`.

    Args:
        table: At least one span.
        weights: The sampling weights.
        facts: The ``operation``, the ``scope``, the ``status_message`` of failed spans, and
            the attributes `SPAN_KEYS`. Server spans have only the `SERVER_KEYS`.
        readers: The masks of `table`.
        origins: The index of each span's origin, and the origins.
    """
    with CPU_LIMITER:
        rows = np.zeros(len(table), SPAN)
        high, low = id_columns(table["trace_id"], 16)
        rows["trace_high"], rows["trace_low"] = high, low
        rows["key"] = span_keys(high, low, *id_columns(table["span_id"], 8))
        rows["parent"] = span_keys(high, low, *id_columns(table["parent_id"], 8))
        rows["start_s"] = seconds_of(table["start_ns"].to_numpy())
        rows["time_s"] = table["duration_ns"].to_numpy() / NS_PER_S
        rows["failed"] = table["status"].to_numpy() == StatusCode.ERROR
        rows["weight"], rows["origin"] = weights, origins[0]
        rows["shape"], distinct = distinct_facts(table, facts, readers)
        fits_cache = rows["shape"].max() < _MAX_CACHED_SHAPES
        shape_of = _cached_shape if fits_cache else _shape
        shapes = [shape_of(tuple(each.items())) for each in distinct]
        links = table["links"].combine_chunks()
        owners = rows["key"][links.value_parent_indices().to_numpy()]
        ids = (each.to_pylist() for each in links.flatten().flatten()[:2])
        linked = keys_of(list(zip(*ids, strict=True)))
        return Converted(rows, shapes, origins[1], np.column_stack([owners, linked]))


def joined(parts: Sequence[Converted]) -> Spans:
    """Combine at least one part, whose rows are modified."""
    shapes: dict[Shape, int] = {}
    origins: dict[Origin, int] = {}
    with CPU_LIMITER:
        for part in parts:
            codes = [shapes.setdefault(each, len(shapes)) for each in part.shapes]
            part.rows["shape"] = np.take(codes, part.rows["shape"])
            codes = [origins.setdefault(each, len(origins)) for each in part.origins]
            part.rows["origin"] = np.take(codes, part.rows["origin"])
        rows = np.concatenate([part.rows for part in parts], dtype=SPAN)
        links = np.concatenate([part.links for part in parts])
        return Spans.of_rows(rows, list(shapes), list(origins), links)


def _shape(items: tuple[tuple[str, Any], ...]) -> Shape:
    facts = dict(items)
    sent = SpanFacts(
        facts["operation"],
        facts["kind"],
        facts,
        facts.get("status_message"),
        facts.get("scope", ""),
        is_root="is_root" in facts,
        duration_ns=facts.get("duration_ns", 0),
    )
    return Shape.of_facts(sent)


_cached_shape: Final = memoise(_SHAPE_CACHE_BYTES)(_shape)
