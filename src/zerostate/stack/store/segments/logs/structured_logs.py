"""DuckDB expressions and segment pruning for the fields of `log_fields`."""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Final, final
from weakref import WeakKeyDictionary

from sqlglot import exp, parse_one, select

from zerostate.stack.otlp.log_model import severity_name
from zerostate.stack.store.model.log_fields import (
    OBJECT_START,
    FieldPath,
    attribute_paths,
    field_paths,
    json_literals,
)
from zerostate.stack.store.model.log_severity import (
    LEVEL_PATHS,
    level_sql,
    severity_sql,
)
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.queries.expressions import call, joined
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.traceql.tags import TagCondition

_BODY: Final = exp.column("body")
_ANY_ROW: Final = select("1").from_(SPANS).limit(1)

_NEVER_ESCAPED: Final = re.compile(r"[\w .:@-]+", re.ASCII)
"""Text that JSON encoders write verbatim."""

_has_object_bodies: Final = WeakKeyDictionary[Segment, bool]()
"""The results of `inspect_bodies`. Segments are immutable."""


def inspect_bodies(engine: Engine, segment: Segment, deadline_s: float) -> None:
    """Determine once whether `segment` has a structured body.

    Bodies have no index, so the index of attributes can only rule out a segment without one.
    """
    if segment not in _has_object_bodies:
        rows = engine.rows([segment], _starts_object(_BODY), _ANY_ROW, deadline_s)
        _has_object_bodies[segment] = bool(rows)


def _may_have_object_bodies(segment: Segment) -> bool:
    return _has_object_bodies.get(segment, True)


@final
class FieldFilter:
    """The counterpart of `TagFilter` for `has_field`. It may have false positives too."""

    def __init__(self, tag: TagCondition) -> None:
        self._body_paths = field_paths(tag.key)
        self._attribute_paths = attribute_paths(tag.key)
        self._strings = sorted({*tag.strings, *json_literals(tag)})

    def may_occur(self, segment: Segment) -> bool:
        return any(self._documents([segment]))

    def condition(self, segments: Sequence[Segment]) -> exp.Expr:
        return joined(
            "||", (self._matches(*each) for each in self._documents(segments))
        )

    def _documents(
        self, segments: Sequence[Segment]
    ) -> Iterator[tuple[exp.Expr, list[FieldPath]]]:
        """Yield the strings that may contain the field, and its paths in each."""
        if any(map(_may_have_object_bodies, segments)):
            yield _BODY, self._body_paths
        for key, paths in self._attribute_paths.items():
            for name in (column_name(key, "j"), column_name(key, "s")):
                if any(name in each.labels.columns.values for each in segments):
                    yield exp.column(name, quoted=True), paths
            if any(each.labels.rest_keys.may_contain(key) for each in segments):
                pointer = exp.convert(_pointer(_as_stored((key,))))
                yield call("json_extract_string", exp.column(OVERFLOW), pointer), paths

    def _matches(self, document: exp.Expr, paths: list[FieldPath]) -> exp.Expr:
        values = _values(document, dict.fromkeys([*paths, *map(_as_stored, paths)]))
        matches = call("list_has_any", values, exp.convert(self._strings))
        if not all(map(_NEVER_ESCAPED.fullmatch, self._strings)):
            return matches
        # A substring test is much cheaper than parsing.
        occurs = (call("contains", document, exp.convert(t)) for t in self._strings)
        return exp.case().when(joined("||", occurs), matches)


def severity_of(segments: Sequence[Segment]) -> exp.Expr:
    """Return the severity number of a record. It reads bodies only if they can matter."""
    reads_bodies = any(
        _may_lack_severity(segment) and _may_have_object_bodies(segment)
        for segment in segments
    )
    return _severity(reads_bodies=reads_bodies).copy()


def _may_lack_severity(segment: Segment) -> bool:
    listing = segment.labels.operations
    return not listing.is_complete or not all(
        severity_name(entry.kind) for _, entry in listing.values
    )


@cache
def _severity(*, reads_bodies: bool) -> exp.Expr:
    of_body = "0"
    if reads_bodies:
        levels = _values(_BODY, LEVEL_PATHS).sql("duckdb")
        first = f"list_filter({levels}, each_level -> each_level <> '')[1]"
        # The lambda binds the level, so that the body is not parsed for each comparison.
        of_body = f"list_transform([{first}], one -> {level_sql('one')})[1]"
    sql = severity_sql("severity", "severity_text", of_body)
    tree = parse_one(sql, dialect="duckdb")
    # Copying and rendering a syntax tree of this size would take longer than most queries.
    # The columns are not rendered: the engine reads those that the tree names.
    names = sorted({column.name for column in tree.find_all(exp.Column)})
    return exp.Var(this=tree.sql("duckdb"), expressions=list(map(exp.column, names)))


def _values(document: exp.Expr, paths: Iterable[FieldPath]) -> exp.Expr:
    """Return the list of the values at `paths` as strings, or null if it is not an object."""
    pointers = exp.convert(list(map(_pointer, paths)))
    is_object = exp.and_(_starts_object(document), call("json_valid", document))
    return exp.case().when(is_object, call("json_extract_string", document, pointers))


def _starts_object(text: exp.Expr) -> exp.Expr:
    return call("regexp_matches", text, exp.convert(OBJECT_START.pattern))


def _as_stored(path: FieldPath) -> FieldPath:
    """Escape keys as `json_text` does when it encodes a map."""
    return tuple(f"${key}" if key.startswith("$") else key for key in path)


def _pointer(path: FieldPath) -> str:
    """Return the JSON pointer (RFC 6901) of `path`."""
    return "".join("/" + key.replace("~", "~0").replace("/", "~1") for key in path)
