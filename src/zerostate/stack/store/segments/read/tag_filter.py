"""Segment pruning and row conditions for a tag filter."""

import re
from collections.abc import Iterator, Sequence
from functools import cache, partial
from typing import Final, TypeAlias, final

from sqlglot import exp

from zerostate._base.caches import memoise
from zerostate.stack.store.model.json_text import (
    key_text,
    resource_from_text,
    scope_from_text,
    value_text,
)
from zerostate.stack.store.queries.expressions import not_null
from zerostate.stack.store.segments.format.bloom_filter import value_hash
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_metadata import SegmentLabels
from zerostate.stack.traceql.tags import TagCondition

_INTEGER_LIMIT: Final = 2**63

_BASE64: Final = re.compile(r"([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2,3}={1,2})?")

_CACHE_BYTES: Final = 16 * 10**6

parse_resource = memoise(_CACHE_BYTES)(resource_from_text)
parse_scope = memoise(_CACHE_BYTES)(scope_from_text)

_Stored: TypeAlias = str | bool | float | frozenset[str]
"""The value of an attribute column, or the prefixes of a JSON value."""


@final
class TagFilter:
    """A tag condition, compiled to a pruning predicate and an SQL condition."""

    def __init__(self, tag: TagCondition) -> None:
        self._tag = tag
        self._columns = dict(_columns(tag))
        """The columns that may contain the tag, and its value in each."""
        self._hashes = dict(_hashes(tag))
        """Bloom filter keys, by column."""
        self._values = _json_values(tag)
        # Successive segments mostly share their resources.
        self._accepts_resource = cache(partial(_accepts_resource, tag))

    def may_occur(self, segment: Segment) -> bool:
        """Return False if the metadata of `segment` rules out the tag."""
        key, labels = self._tag.key, segment.labels
        return (
            labels.rest_keys.may_contain(key)
            or labels.event_keys.may_contain(key)
            or labels.link_keys.may_contain(key)
            or any(
                name in labels.columns.values and self._may_contain(segment, name)
                for name in self._columns
            )
            or any(self._origin_conditions([labels]))
        )

    def condition(self, segments: Sequence[Segment]) -> exp.Expr:
        """Return a non-null SQL condition for the spans of `segments` that have the tag."""
        key = self._tag.key
        labels = [segment.labels for segment in segments]
        terms = list(self._origin_conditions(labels))
        for name, value in self._columns.items():
            if any(name in metadata.columns.values for metadata in labels):
                stored = exp.column(name, quoted=True)
                terms.append(exp.and_(_equals(stored, value), not_null(stored)))
        if any(metadata.rest_keys.may_contain(key) for metadata in labels):
            terms.append(self._is_member_in(exp.column(OVERFLOW)))
        for column, keys in (
            ("events", [metadata.event_keys for metadata in labels]),
            ("links", [metadata.link_keys for metadata in labels]),
        ):
            if any(listing.may_contain(key) for listing in keys):
                terms.append(self._is_member_in(_nested_attributes(column)))
        return exp.or_(*terms) if terms else exp.false()

    def _may_contain(self, segment: Segment, column: str) -> bool:
        hashed = self._hashes.get(column)
        return hashed is None or segment.values.may_contain(hashed)

    def _origin_conditions(self, labels: Sequence[SegmentLabels]) -> Iterator[exp.Expr]:
        """Yield conditions that match the tag against the distinct resources and scopes."""
        for column, accepts, listings in (
            (
                "resource",
                self._accepts_resource,
                [metadata.resources for metadata in labels],
            ),
            (
                "scope",
                partial(_accepts_scope, self._tag),
                [metadata.scopes for metadata in labels],
            ),
        ):
            listed = frozenset[str]().union(*(listing.values for listing in listings))
            if matching := sorted(filter(accepts, listed)):
                yield exp.column(column).isin(*map(exp.convert, matching))
            if not all(listing.is_complete for listing in listings):
                yield self._is_member_in(exp.column(column))

    def _is_member_in(self, text: exp.Expr) -> exp.Expr:
        """Return a substring test for the tag in serialised JSON objects."""
        name = key_text(self._tag.key)
        has_value = [
            exp.func("contains", text, exp.convert(f"{name}:{value}"))
            for value in self._values
        ]
        member = exp.or_(*has_value)
        if len(has_value) > 1:
            # Test for the key first: most rows lack it.
            member = exp.and_(
                exp.func("contains", text, exp.convert(f"{name}:")), member
            )
        return exp.func("coalesce", member, exp.false())


def _hashes(tag: TagCondition) -> Iterator[tuple[str, int]]:
    for kind, value in tag.typed:
        if kind is str:
            name = column_name(tag.key, "s")
            yield name, value_hash(name, str(value))
        elif (integer := _integer(kind, value)) is not None:
            name = column_name(tag.key, "i")
            yield name, value_hash(name, integer)


def _columns(tag: TagCondition) -> Iterator[tuple[str, _Stored]]:
    for kind, value in tag.typed:
        if kind is not float:
            yield column_name(tag.key, "s" if kind is str else "b"), value
            continue
        if (integer := _integer(kind, value)) is not None:
            yield column_name(tag.key, "i"), integer
        yield column_name(tag.key, "d"), float(value)
    if tag.text is not None:
        yield column_name(tag.key, "j"), _json_values(tag)


def _equals(column: exp.Column, value: _Stored) -> exp.Expr:
    if isinstance(value, frozenset):
        return exp.or_(
            *(exp.func("starts_with", column, exp.convert(v)) for v in value)
        )
    if isinstance(value, float):
        return column.eq(exp.cast(exp.convert(repr(value)), "DOUBLE"))
    return column.eq(exp.convert(value))


def _integer(kind: type, value: str | bool | float) -> int | None:  # noqa: FBT001  # data
    """Return the integer equal to a value of `TagCondition.typed`, or None."""
    if kind is not float or not float(value).is_integer():
        return None
    return int(value) if abs(int(value)) <= _INTEGER_LIMIT else None


def _json_values(tag: TagCondition) -> frozenset[str]:
    """Return the prefixes of the JSON encodings of all values that match `tag`."""
    prefixes = set()
    for kind, value in tag.typed:
        prefixes.add(value_text(value))
        if kind is float:
            prefixes.add(value_text(float(value)))
        if (integer := _integer(kind, value)) is not None:
            prefixes.add(value_text(integer))
    # Values of other types are matched by their string form.
    if tag.text is not None:
        if tag.text == "null" or tag.text.startswith(("[", "{")):
            prefixes.add(tag.text[:1])
        elif _BASE64.fullmatch(tag.text):
            prefixes.add(f'{{"$bytes":{value_text(tag.text)}')
    return frozenset(prefixes)


def _accepts_resource(tag: TagCondition, text: str) -> bool:
    return tag.accepts_any(parse_resource(text)[0].attributes)


def _accepts_scope(tag: TagCondition, text: str) -> bool:
    return tag.accepts_any(parse_scope(text)[0].attributes)


def _nested_attributes(column: str) -> exp.Expr:
    """Concatenate the attributes of all events or links of a span into one string."""
    item = exp.to_identifier("one")
    attributes = exp.Dot(this=item, expression=exp.to_identifier("attributes"))
    each = exp.Comprehension(
        this=attributes, expression=item.copy(), iterator=exp.column(column)
    )
    return exp.ArrayToString(
        this=exp.Array(expressions=[each]), expression=exp.Literal.string("")
    )
