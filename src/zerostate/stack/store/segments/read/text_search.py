"""The DuckDB conditions for a `TextSearch`, and for text in attributes."""

import re
from collections.abc import Iterator, Sequence
from json.encoder import encode_basestring
from typing import Final

from sqlglot import exp

from zerostate.stack.patterns import escape
from zerostate.stack.store.evaluation.values import values_contain
from zerostate.stack.store.model.log_patterns import encoded_word_pattern, url_marks
from zerostate.stack.store.queries.expressions import call, not_null
from zerostate.stack.store.segments.format.columns import OVERFLOW, attribute_key
from zerostate.stack.store.segments.format.segment_metadata import SegmentLabels
from zerostate.stack.store.segments.read.json_sql import any_of, or_false
from zerostate.stack.store.segments.read.tag_filter import parse_resource
from zerostate.stack.traceql.syntax import TextSearch

_OUTSIDE_STRING: Final = r'^(?:[^"]|"(?:[^"\\]|\\.)*")*'
_INSIDE_STRING: Final = r'"(?:[^"\\]|\\u....|\\[^u])*'
"""Prefixes of JSON text. They keep punctuation and escape sequences from matching."""

_PART_OF_NUMBER: Final = re.compile(r"[0-9.e+-]+")


def text_condition(search: TextSearch, labels: Sequence[SegmentLabels]) -> exp.Expr:
    """Return a non-null condition for the spans of the segments with `labels`."""
    text = search.text.lower()

    def in_event(event: exp.Expr) -> exp.Expr:
        name = call("struct_extract", event, exp.convert("name"))
        attributes = call("struct_extract", event, exp.convert("attributes"))
        return exp.or_(_contains(name, text), _json_contains(attributes, text))

    terms = [
        _contains(exp.column("operation"), text),
        _contains(exp.column("status_message"), text),
        *_in_attribute_columns(text, labels),
        _json_contains(exp.column(OVERFLOW), text),
        any_of(exp.column("events"), in_event),
    ]
    if search.includes_resource:
        terms += _in_resources(text, labels)
    return or_false(exp.or_(*terms, copy=False))


def attributes_condition(word: str, labels: Sequence[SegmentLabels]) -> exp.Expr:
    """Return a non-null condition for the log records or data points that have `word`.

    It searches their attributes, and the values of their resource's and scope's.
    """
    text = word.lower()
    terms = [
        *_in_attribute_columns(text, labels),
        _json_contains(exp.column(OVERFLOW), text),
        _in_origin(exp.column("resource"), text),
        _in_origin(exp.column("scope"), text),
    ]
    names = {name for each in labels for name in each.columns.values}
    strings = OVERFLOW, *sorted(n for n in names if n.endswith((":s", ":j")))
    terms += (_has_encoded(exp.column(name, quoted=True), word) for name in strings)
    for column in map(exp.column, ("resource", "scope")):
        in_values = _has_encoded(_origin_values(column), word)
        terms.append(exp.case().when(_has_encoded(column, word), in_values))
    return or_false(exp.or_(*terms, copy=False))


def contains_any(text: exp.Expr, chars: str) -> exp.Expr:
    return exp.or_(*(call("contains", text, exp.convert(char)) for char in chars))


def _has_encoded(value: exp.Expr, word: str) -> exp.Expr:
    """Return the condition for `word` in a string that holds JSON or a URL."""
    text, pattern = exp.cast(value, "VARCHAR"), exp.convert(encoded_word_pattern(word))
    has_marks = contains_any(text, "\\" + url_marks(word))
    return exp.and_(has_marks, call("regexp_matches", text, pattern))


def exemplars_condition(word: str) -> exp.Expr:
    """Return a non-null condition for the data points with `word` in an exemplar."""

    def in_exemplar(exemplar: exp.Expr) -> exp.Expr:
        attributes = call("struct_extract", exemplar, exp.convert("attributes"))
        return exp.or_(
            _json_contains(attributes, word.lower()), _has_encoded(attributes, word)
        )

    return or_false(any_of(exp.column("exemplars"), in_exemplar))


def _in_attribute_columns(
    text: str, labels: Sequence[SegmentLabels]
) -> Iterator[exp.Expr]:
    for name in sorted({name for each in labels for name in each.columns.values}):
        column = exp.column(name, quoted=True)
        if text in attribute_key(name).lower():
            yield not_null(column)
        elif name.endswith(":j"):
            yield _json_contains(column, text)
        elif name.endswith(":s") or _may_be_unquoted(text):
            yield _contains(column, text)


def _in_resources(text: str, labels: Sequence[SegmentLabels]) -> Iterator[exp.Expr]:
    column = exp.column("resource")
    listed = {resource for each in labels for resource in each.resources.values}
    matching = [
        resource
        for resource in sorted(listed)
        if values_contain(parse_resource(resource)[0].attributes, text)
    ]
    if matching:
        yield column.isin(*map(exp.convert, matching))
    if not all(each.resources.is_complete for each in labels):
        yield _in_origin(column, text)


def _in_origin(column: exp.Expr, text: str) -> exp.Expr:
    """Return the condition for the attribute values of a resource or a scope."""
    in_values = _json_contains(_origin_values(column), text)
    return exp.case().when(_json_contains(column, text), in_values)


def _origin_values(column: exp.Expr) -> exp.Expr:
    return call("to_json", call("json_extract", column, exp.convert("$.attributes.*")))


def _may_be_unquoted(text: str) -> bool:
    """Return whether `text` can be part of a number or a boolean."""
    return bool(_PART_OF_NUMBER.fullmatch(text)) or text in "true" or text in "false"


def _contains(value: exp.Expr, text: str) -> exp.Expr:
    return _matches(value, escape(text))


def _json_contains(value: exp.Expr, text: str) -> exp.Expr:
    inside = f"(?:{_INSIDE_STRING})?" if _may_be_unquoted(text) else _INSIDE_STRING
    escaped = escape(encode_basestring(text)[1:-1])
    return _matches(value, _OUTSIDE_STRING + inside + escaped)


def _matches(value: exp.Expr, pattern: str) -> exp.Expr:
    return call(
        "regexp_matches", exp.cast(value, "VARCHAR"), exp.convert(f"(?i){pattern}")
    )
