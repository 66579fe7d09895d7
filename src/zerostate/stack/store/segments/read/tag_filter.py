"""A search's condition on one tag: where to look for it, and as what SQL."""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final, final

from sqlglot import exp

from zerostate.stack.store.queries.expressions import not_null
from zerostate.stack.store.segments.format.bloom_filter import value_hash
from zerostate.stack.store.segments.format.columns import REST, column_name
from zerostate.stack.store.segments.format.json_text import (
    key_text,
    resource_from_text,
    scope_from_text,
    value_text,
)
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_metadata import Labels
from zerostate.stack.traceql.tags import TagCondition

_INTEGER_LIMIT: Final = 2**63

_BASE64: Final = re.compile(r"([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2,3}={1,2})?")

_resource = lru_cache(4096)(resource_from_text)
parse_scope = lru_cache(4096)(scope_from_text)


@final
class SoughtTag:
    """Tells segments without a tag apart, and gives the condition for the others."""

    def __init__(self, tag: TagCondition) -> None:
        self._tag = tag
        self._columns = dict(_columns(tag))
        """The condition for each column that may hold the tag."""
        self._hashes = dict(_hashes(tag))
        """By column, for those that `ValueFilter` knows."""
        self._values = _json_values(tag)

    def may_occur(self, segment: Segment) -> bool:
        """Return whether a span of `segment` may have the tag, by what is known of it."""
        key, labels = self._tag.key, segment.labels
        return (
            labels.rest_keys.may_hold(key)
            or labels.event_keys.may_hold(key)
            or labels.link_keys.may_hold(key)
            or any(
                name in labels.columns.values and self._may_hold(segment, name)
                for name in self._columns
            )
            or any(self._described([labels]))
        )

    def condition(self, segments: Sequence[Segment]) -> exp.Expr:
        """Return the condition for spans of `segments` with the tag; never null."""
        key = self._tag.key
        labels = [one.labels for one in segments]
        found = list(self._described(labels))
        for name, condition in self._columns.items():
            if any(name in one.columns.values for one in labels):
                found.append(
                    exp.and_(condition, not_null(exp.column(name, quoted=True)))
                )
        if any(one.rest_keys.may_hold(key) for one in labels):
            found.append(self._is_member_in(exp.column(REST)))
        for column, keys in (
            ("events", [one.event_keys for one in labels]),
            ("links", [one.link_keys for one in labels]),
        ):
            if any(one.may_hold(key) for one in keys):
                found.append(self._is_member_in(_nested_attributes(column)))
        return exp.or_(*found) if found else exp.false()

    def _may_hold(self, segment: Segment, column: str) -> bool:
        hashed = self._hashes.get(column)
        return hashed is None or segment.values.may_hold(hashed)

    def _described(self, labels: Sequence[Labels]) -> Iterator[exp.Expr]:
        """Yield conditions for resources and scopes, of which segments have few."""
        for column, accepts, listings in (
            ("resource", _accepts_resource, [one.resources for one in labels]),
            ("scope", _accepts_scope, [one.scopes for one in labels]),
        ):
            listed = frozenset[str]().union(*(one.values for one in listings))
            if fitting := sorted(text for text in listed if accepts(self._tag, text)):
                yield exp.column(column).isin(*map(exp.convert, fitting))
            if not all(one.is_complete for one in listings):
                yield self._is_member_in(exp.column(column))

    def _is_member_in(self, text: exp.Expr) -> exp.Expr:
        """Return the condition for the tag in the text of some JSON objects."""
        name = key_text(self._tag.key)
        has_value = [
            exp.func("contains", text, exp.convert(f"{name}:{value}"))
            for value in self._values
        ]
        member = exp.or_(*has_value)
        if len(has_value) > 1:
            # Most texts lack the name, and are not searched for each value.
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


def _columns(tag: TagCondition) -> Iterator[tuple[str, exp.Expr]]:
    def column(shape: str) -> tuple[str, exp.Column]:
        name = column_name(tag.key, shape)
        return name, exp.column(name, quoted=True)

    for kind, value in tag.typed:
        if kind is str:
            name, texts = column("s")
            yield name, texts.eq(exp.convert(value))
        elif kind is bool:
            name, truths = column("b")
            yield name, truths.eq(exp.convert(value))
        else:
            if (integer := _integer(kind, value)) is not None:
                name, integers = column("i")
                yield name, integers.eq(exp.convert(integer))
            name, doubles = column("d")
            number = exp.convert(repr(float(value)))
            yield name, doubles.eq(exp.cast(number, "DOUBLE"))
    if tag.text is not None:
        name, others = column("j")
        starts = [
            exp.func("starts_with", others, exp.convert(value))
            for value in _json_values(tag)
        ]
        yield name, exp.or_(*starts)


def _integer(kind: type, value: str | bool | float) -> int | None:  # noqa: FBT001  # data
    """Return the integer that equals a value of `TagCondition.typed`, if any does."""
    if kind is not float or not float(value).is_integer():
        return None
    return int(value) if abs(int(value)) <= _INTEGER_LIMIT else None


def _json_values(tag: TagCondition) -> frozenset[str]:
    """Return how `json_text.value_text` begins for values that meet the condition."""
    found = set()
    for kind, value in tag.typed:
        found.add(value_text(value))
        if kind is float:
            found.add(value_text(float(value)))
        if (integer := _integer(kind, value)) is not None:
            found.add(value_text(integer))
    # Other values are met by their text.
    if tag.text is not None:
        if tag.text == "null" or tag.text.startswith(("[", "{")):
            found.add(tag.text[:1])
        elif _BASE64.fullmatch(tag.text):
            found.add(f'{{"$bytes":{value_text(tag.text)}')
    return frozenset(found)


def _accepts_resource(tag: TagCondition, text: str) -> bool:
    return tag.accepts_any(_resource(text)[0].attributes)


def _accepts_scope(tag: TagCondition, text: str) -> bool:
    return tag.accepts_any(parse_scope(text)[0].attributes)


def _nested_attributes(column: str) -> exp.Expr:
    """Return the attributes of all events, or links, of a span as one text."""
    one = exp.to_identifier("one")
    attributes = exp.Dot(this=one, expression=exp.to_identifier("attributes"))
    each = exp.Comprehension(
        this=attributes, expression=one.copy(), iterator=exp.column(column)
    )
    return exp.ArrayToString(
        this=exp.Array(expressions=[each]), expression=exp.Literal.string("")
    )
