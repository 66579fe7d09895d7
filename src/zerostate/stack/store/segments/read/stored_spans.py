"""Conversion of segment rows to spans."""

from collections import deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain, compress, repeat
from operator import itemgetter
from sys import getsizeof
from typing import Any, Final

from zerostate._base.caches import memoise
from zerostate.stack.otlp import (
    Attributes,
    Event,
    Link,
    Span,
    Status,
    service_name,
)
from zerostate.stack.store.context.result_memory import reserve
from zerostate.stack.store.model.json_text import (
    attributes_from_text,
    resource_from_text,
    scope_from_text,
    value_from_text,
)
from zerostate.stack.store.model.records import SpanOrigin, StoredSpan
from zerostate.stack.store.segments.format.columns import (
    OVERFLOW,
    SPAN_SCHEMA,
    attribute_key,
)
from zerostate.stack.store.segments.read.table_rows import SparseColumn

_TIME_RANGE_NS: Final = 2**64
_ORIGIN_CACHE_BYTES: Final = 16 * 10**6
"""About 2,500 resources with 20 attributes."""

_FIXED: Final = tuple(SPAN_SCHEMA.names)
_UNSET: Final = Status()
_KEY: Final = itemgetter(0)

RECORD_BYTES: Final = 800
"""Memory of a span without attributes, including its share of the trace's indexes."""

_NESTED_BYTES: Final = 200
_MEMBER_BYTES: Final = 160
_PAIR_BYTES: Final = 64
_POINTER_BYTES: Final = 8

OUTLINE: Final = (
    *("trace_id", "span_id", "parent_id", "operation", "kind", "start_ns"),
    *("duration_ns", "status", "resource", "scope", "trace_state"),
)
"""The columns read for `TraceQuery.outlined`."""

_OUTLINE_DEFAULTS: Final[dict[str, Any]] = {
    "attributes": None,
    "status_message": None,
    "flags": 0,
    "dropped_attributes": 0,
    "dropped_events": 0,
    "dropped_links": 0,
    "events": (),
    "links": (),
}
"""Defaults for the columns that an outline omits."""


def stored_spans(batch: Mapping[str, Sequence[Any]]) -> list[StoredSpan]:
    """Convert a batch of rows, given by column, and charge their memory to the request.

    Raises:
        StoreUnavailableError: See `result_memory.reserve`.
    """
    columns = dict(batch)
    count = len(columns["span_id"])
    for name, default in _OUTLINE_DEFAULTS.items():
        if name not in columns:
            columns[name] = (default,) * count
    nested = chain.from_iterable((*columns["events"], *columns["links"]))
    reserve(
        count * RECORD_BYTES
        + text_bytes((*columns["operation"], *columns["status_message"]))
        + sum(_NESTED_BYTES + json_bytes(item["attributes"]) for item in nested)
    )
    spans = _instances(
        Span,
        columns["trace_id"],
        columns["span_id"],
        [value or b"" for value in columns["parent_id"]],
        [value or "" for value in columns["trace_state"]],
        columns["flags"],
        columns["operation"],
        columns["kind"],
        columns["start_ns"],
        map(_end_ns, columns["start_ns"], columns["duration_ns"]),
        attributes_of(columns, _FIXED),
        columns["dropped_attributes"],
        [tuple(map(_event, each)) if each else () for each in columns["events"]],
        columns["dropped_events"],
        [tuple(map(_link, each)) if each else () for each in columns["links"]],
        columns["dropped_links"],
        map(_status, columns["status_message"], columns["status"]),
    )
    origins = map(origin_of, columns["resource"], columns["scope"])
    return _instances(StoredSpan, spans, origins)


def _instances(cls: type[Any], first: Sequence[Any], *rest: Iterable[Any]) -> list[Any]:
    """Return ``map(cls, first, *rest)`` for a frozen dataclass, in a third of the time."""
    objects = list(map(object.__new__, repeat(cls, len(first))))
    for name, values in zip(cls.__slots__, (first, *rest), strict=True):
        deque(map(getattr(cls, name).__set__, objects, values), maxlen=0)
    return objects


def attributes_of(
    columns: Mapping[str, Sequence[Any]], fixed: Collection[str]
) -> list[Attributes]:
    """Return the attributes of each row, sorted by key, and reserve their memory.

    All columns that are not in `fixed` are attribute columns.
    """
    overflow = columns[OVERFLOW]
    size_bytes = sum(map(json_bytes, filter(None, overflow)))
    rows: list[list[tuple[str, Any]]] = [[] for _ in overflow]
    pairs: dict[Any, tuple[str, Any]]
    for key, name in _attribute_columns(tuple(columns), tuple(fixed)):
        column = columns[name]
        positions, values = (
            column if isinstance(column, SparseColumn) else _sparse(column)
        )
        if not values:
            continue
        size_bytes += _POINTER_BYTES * len(values)
        if name.endswith(":d"):
            # Not shared, because 0.0 equals -0.0.
            pairs = dict(enumerate(zip(repeat(key), values)))
            values = range(len(values))
            size_bytes += _PAIR_BYTES * len(values)
        elif name.endswith(":j"):
            pairs = {v: (key, value_from_text(v)) for v in set(values)}
            size_bytes += sum(map(json_bytes, pairs))
        else:
            pairs = {v: (key, v) for v in set(values)}
            size_bytes += _PAIR_BYTES * len(pairs) + sum(map(getsizeof, pairs))
        for position, value in zip(positions, values, strict=True):
            rows[position].append(pairs[value])
    reserve(size_bytes)
    decoded = {rest: attributes_from_text(rest) for rest in set(overflow) if rest}
    for row, rest in compress(zip(rows, overflow, strict=True), overflow):
        row.extend(decoded[rest])
        row.sort(key=_KEY)
    return list(map(tuple, rows))


def _sparse(values: Sequence[Any]) -> SparseColumn:
    positions = [index for index, value in enumerate(values) if value is not None]
    return SparseColumn(positions, list(map(values.__getitem__, positions)))


@memoise(max_bytes=10**6)
def _attribute_columns(
    names: tuple[str, ...], fixed: tuple[str, ...]
) -> list[tuple[str, str]]:
    return sorted((attribute_key(name), name) for name in names if name not in fixed)


def text_bytes(texts: Iterable[str | None]) -> int:
    return sum(map(getsizeof, filter(None, texts)))


def json_bytes(text: str) -> int:
    """Estimate the memory of the decoded value of `text`, from its length and its commas."""
    members = text.count('":') or 1
    items = 0 if "[" not in text else text.count(",") - text.count(", ")
    return getsizeof(text) + members * _MEMBER_BYTES + items * _PAIR_BYTES


def _end_ns(start_ns: int, duration_ns: int) -> int:
    return (start_ns + duration_ns) % _TIME_RANGE_NS


def _status(message: str | None, code: int) -> Status:
    return Status(message or "", code) if message or code else _UNSET


@memoise(_ORIGIN_CACHE_BYTES)
def origin_of(resource_text: str, scope_text: str) -> SpanOrigin:
    resource, resource_schema_url = resource_from_text(resource_text)
    scope, scope_schema_url = scope_from_text(scope_text)
    return SpanOrigin(
        resource,
        scope,
        resource_schema_url,
        scope_schema_url,
        service_name(resource),
    )


def _event(fields: dict[str, Any]) -> Event:
    return Event(
        fields["time_ns"],
        fields["name"],
        attributes_from_text(fields["attributes"]),
        fields["dropped_attributes"],
    )


def _link(fields: dict[str, Any]) -> Link:
    return Link(
        fields["trace_id"],
        fields["span_id"],
        fields["trace_state"],
        attributes_from_text(fields["attributes"]),
        fields["dropped_attributes"],
        fields["flags"],
    )
