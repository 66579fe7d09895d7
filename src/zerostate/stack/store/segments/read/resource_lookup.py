"""Lookup tables for resource and scope attributes.

A segment has few distinct resources and scopes, so each is parsed once, not once per span.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from math import isfinite
from typing import Final, final
from weakref import ref

import pyarrow as pa
import pyarrow.parquet as pq
from sqlglot import exp

from zerostate._base.caches import LruCache, deep_size_bytes
from zerostate.stack.otlp import AnyValue, Attributes
from zerostate.stack.store.model.json_text import (
    scope_from_text,
)
from zerostate.stack.store.queries.expressions import call
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.tag_filter import parse_resource
from zerostate.stack.traceql.syntax import Scope, Type

_MAX_ENTRIES: Final = 256
"""Maximum size of a lookup table, which is inlined in the SQL."""

_MAX_CHARS: Final = 2_000_000
"""Maximum total length of its keys."""

_read_values: Final = LruCache[tuple[ref[Segment], str], list[str]](8 * 10**6)
"""The values that the metadata of a file omits. Reading them costs more than many queries."""

_PYTHON_TYPES: Final[dict[Type, tuple[type, ...]]] = {
    Type.STRING: (str,),
    Type.NUMBER: (int, float),
    Type.INTEGER: (int,),
    Type.BOOLEAN: (bool,),
}
_SQL_TYPES: Final[dict[type, str]] = {
    str: "VARCHAR",
    int: "BIGINT",
    float: "DOUBLE",
    bool: "BOOLEAN",
}


@final
class AttributeLookup:
    """A mapping from the distinct JSON values of a column to their attributes."""

    def __init__(
        self,
        column: str,
        segments: Iterable[Segment],
        files: SegmentFiles | None,
        parse: Callable[[str], Attributes],
    ) -> None:
        """Parse the values of `column`, unless there are too many.

        Values that the metadata of a segment omits are read from `files`.
        """
        strings = _distinct(column, segments, files)
        self.column: Final = column
        self._parsed: Mapping[str, Attributes] | None = (
            None if strings is None else {text: parse(text) for text in sorted(strings)}
        )

    def can_resolve(self, name: str) -> bool:
        """Return whether `values` supports an attribute. Arrays, NaN and infinity are unsupported."""
        return self._parsed is not None and not any(
            isinstance(value := _value(attributes, name), tuple)
            or (isinstance(value, float) and not isfinite(value))
            for attributes in self._parsed.values()
        )

    def values(self, name: str, kind: Type) -> list[exp.Expr]:
        """Return a lookup expression for the attribute, or [] if no value has this type."""
        types = _PYTHON_TYPES.get(kind, ())
        by_text = {
            text: value
            for text, attributes in (self._parsed or {}).items()
            if type(value := _value(attributes, name)) in types
        }
        if not by_text or not self.can_resolve(name):
            return []
        # Each list is one literal. A node for every element would take longer to build and
        # parse than most statements take to run, and would be cyclic garbage afterwards.
        values = list(by_text.values())
        listed = call(
            "from_json",
            exp.convert(json.dumps(values, ensure_ascii=False)),
            exp.convert(json.dumps([_sql_type(values)])),
        )
        # The keys are JSON, in which newlines are escaped.
        keys = call("string_split", exp.convert("\n".join(by_text)), exp.convert("\n"))
        position = call("list_position", keys, exp.column(self.column))
        return [call("list_extract", listed, position)]


@final
class OriginLookups:
    """The lookup tables of some segments, each built on first use."""

    def __init__(self, segments: Sequence[Segment], files: SegmentFiles | None) -> None:
        self._segments, self._files = segments, files

    def get(self, scope: Scope) -> AttributeLookup | None:
        if scope is Scope.RESOURCE:
            return self._resources
        return self._scopes if scope is Scope.INSTRUMENTATION else None

    @cached_property
    def _resources(self) -> AttributeLookup:
        return self._lookup("resource", lambda text: parse_resource(text)[0].attributes)

    @cached_property
    def _scopes(self) -> AttributeLookup:
        return self._lookup("scope", lambda text: scope_from_text(text)[0].attributes)

    @cached_property
    def scope_fields(self) -> AttributeLookup:
        """The name and version of each scope, as attributes."""
        return self._lookup("scope", _names_of_scope)

    def _lookup(
        self, column: str, parse: Callable[[str], Attributes]
    ) -> AttributeLookup:
        return AttributeLookup(column, self._segments, self._files, parse)


def _sql_type(values: Sequence[AnyValue]) -> str:
    types = set(map(type, values))
    return _SQL_TYPES[types.pop() if len(types) == 1 else float]


def _names_of_scope(text: str) -> Attributes:
    scope, _ = scope_from_text(text)
    return (("name", scope.name), ("version", scope.version))


def _distinct(
    column: str, segments: Iterable[Segment], files: SegmentFiles | None
) -> set[str] | None:
    """Return the values of `column`, or None if they are unknown or exceed the limits."""
    strings: set[str] = set()
    for segment in segments:
        labels = segment.labels
        listing = labels.resources if column == "resource" else labels.scopes
        if listing.is_complete:
            strings |= listing.values
        # Long values are the ones that a listing omits, and that DuckDB cannot parse per
        # row: it retains the parsed documents of 2,048 rows, at 13 times their size.
        elif (stored := _stored(column, segment, files)) is not None:
            strings.update(stored)
        else:
            return None
        if len(strings) > _MAX_ENTRIES:
            return None
    return strings if sum(map(len, strings)) <= _MAX_CHARS else None


def _stored(
    column: str, segment: Segment, files: SegmentFiles | None
) -> list[str] | None:
    table, key = segment.table, (ref(segment), column)
    if table is None:
        if (texts := _read_values.get(key)) is not None or files is None:
            return texts
        try:
            path = files.path(segment.number)
            table = pq.ParquetFile(path, page_checksum_verification=True).read([column])
        except (OSError, pa.ArrowException):
            return None  # The query that reads this segment reports the error.
    values = table[column].unique()
    if len(values) > _MAX_ENTRIES:
        return None
    texts = [text for text in values.to_pylist() if text is not None]
    if segment.table is None:
        _read_values.put(key, texts, deep_size_bytes(texts))
    return texts


def _value(attributes: Attributes, name: str) -> AnyValue:
    return next((value for key, value in attributes if key == name), None)
