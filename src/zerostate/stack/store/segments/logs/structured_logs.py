"""DuckDB conditions and segment pruning for the fields of structured log records."""

import re
from collections.abc import Iterator, Sequence
from typing import Final, final
from weakref import WeakKeyDictionary

from sqlglot import exp, select

from zerostate.stack.otlp import AnyValue, LogRecord, ValueMap
from zerostate.stack.patterns import compile_pattern
from zerostate.stack.store.model.json_text import key_text, value_text
from zerostate.stack.store.model.log_patterns import (
    documents_of,
    field_pattern,
    path_of,
)
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.queries.expressions import call, joined
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.traceql.tags import TagCondition
from zerostate.trace_analysis.reading.log_fields import OBJECT_START

_BODY: Final = exp.column("body")
_ANY_ROW: Final = select("1").from_(SPANS).limit(1)

_NON_FINITE: Final = re.compile(r"NaN|-?Infinity")

_has_object_bodies: Final = WeakKeyDictionary[Segment, bool]()
"""The results of `inspect_bodies`. Segments are immutable."""


def inspect_bodies(engine: Engine, segment: Segment, deadline_s: float) -> None:
    """Determine once whether `segment` has a structured body.

    Bodies have no index, so the index of attributes can only rule out a segment without one.
    """
    if segment not in _has_object_bodies:
        condition = _matches(_BODY, OBJECT_START.pattern)
        rows = engine.rows([segment], condition, _ANY_ROW, deadline_s)
        _has_object_bodies[segment] = bool(rows)


def may_have_object_bodies(segment: Segment) -> bool:
    return _has_object_bodies.get(segment, True)


@final
class FieldFilter:
    """The counterpart of `TagFilter` for a field in the body, or within an attribute."""

    def __init__(self, tag: TagCondition) -> None:
        tagged = [value_text(float(t)) for t in tag.strings if _NON_FINITE.fullmatch(t)]
        self._in_body = field_pattern(path_of(tag.key), tag, tagged)
        self._in_attributes = {
            key: field_pattern(path, tag, tagged)
            for key, path in documents_of(tag.key).items()
        }

    def may_occur(self, segment: Segment) -> bool:
        return any(self._documents([segment]))

    def condition(self, segments: Sequence[Segment]) -> exp.Expr:
        return joined("||", (_matches(*each) for each in self._documents(segments)))

    def accepts(self, record: LogRecord) -> bool:
        return _has_match(record.body, self._in_body) or any(
            _has_match(value, self._in_attributes[key])
            for key, value in record.attributes
            if key in self._in_attributes
        )

    def _documents(self, segments: Sequence[Segment]) -> Iterator[tuple[exp.Expr, str]]:
        """Yield the strings that may contain the field, and its pattern in each."""
        if any(map(may_have_object_bodies, segments)):
            yield _BODY, self._in_body
        for key, pattern in self._in_attributes.items():
            for name in (column_name(key, "j"), column_name(key, "s")):
                if any(name in each.labels.columns.values for each in segments):
                    yield exp.column(name, quoted=True), pattern
            if any(each.labels.rest_keys.may_contain(key) for each in segments):
                yield _overflow_member(key), pattern


def _overflow_member(key: str) -> exp.Expr:
    """Return an attribute without a column as text. Only the rows that have it are parsed."""
    stored = f"${key}" if key.startswith("$") else key
    pointer = exp.convert("/" + stored.replace("~", "~0").replace("/", "~1"))
    overflow = exp.column(OVERFLOW)
    has_key = call("contains", overflow, exp.convert(f"{key_text(key)}:"))
    return exp.case().when(has_key, call("json_extract_string", overflow, pointer))


def _matches(text: exp.Expr, pattern: str) -> exp.Expr:
    return call("regexp_matches", text, exp.convert(pattern))


def _has_match(document: AnyValue, pattern: str) -> bool:
    text = value_text(document) if isinstance(document, ValueMap) else document
    return isinstance(text, str) and bool(compile_pattern(pattern).match(text.encode()))
