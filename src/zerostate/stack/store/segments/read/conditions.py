"""Translation of search conditions to SQL filters and segment pruning predicates."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import final

from sqlglot import exp

from zerostate.stack.store.evaluation.matching import SERVICE_NAME
from zerostate.stack.store.model.records import TraceQuery
from zerostate.stack.store.queries.expressions import condition
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.fields import (
    EXACT_DURATION,
    SCOPE_FIELDS,
    SegmentFields,
)
from zerostate.stack.store.segments.read.tag_filter import TagFilter, parse_scope
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    Scope,
    operands,
)
from zerostate.stack.traceql.tags import TagCondition

_SegmentTest = Callable[[Segment], bool]


@final
class Conditions:
    def __init__(self, query: TraceQuery, expression: Expression | None) -> None:
        self._first_ns, self._last_ns = query.start_min_ns, query.start_max_ns
        self._end_min_ns = query.end_min_ns
        self._expression = expression
        self._segment_test = _segment_test(expression)

    def may_match(self, segment: Segment) -> bool:
        """Return False if the metadata of `segment` rules out a match."""
        return (
            segment.last_start_ns >= self._first_ns
            and segment.first_start_ns <= self._last_ns
            and self._segment_test(segment)
        )

    def over(self, segments: Sequence[Segment], files: SegmentFiles) -> exp.Expr:
        start = exp.column("start_ns")
        in_range: exp.Expr = start.between(self._first_ns, self._last_ns)
        if any(segment.first_start_ns < self._end_min_ns for segment in segments):
            end = exp.cast(start, "HUGEINT") + EXACT_DURATION
            is_running = exp.or_(start >= self._end_min_ns, end >= self._end_min_ns)
            in_range = exp.and_(in_range, is_running)
        if self._expression is None:
            return in_range
        matches = condition(self._expression, SegmentFields(segments, files))
        return exp.and_(in_range, matches, copy=False)


def _segment_test(expression: Expression | None) -> _SegmentTest:
    """Return a predicate that is true for every segment containing a matching span."""
    tests: list[_SegmentTest] = []
    required: dict[Expression, str] = {}
    for term in operands(expression, "&&"):
        match term:
            case TagCondition():
                tests.append(TagFilter(term).may_occur)
            case Binary(operator="||"):
                alternatives = list(map(_segment_test, operands(term, "||")))
                tests.append(partial(_passes_any, alternatives))
            case Binary(operator="=", left=field, right=Literal(value=str(text))):
                required[field] = text
    service = required.pop(SERVICE_NAME, None)
    operation = required.pop(Field(Intrinsic.NAME), None)
    if service is not None or operation is not None:
        tests.insert(0, partial(_has_operation, service, operation))
    for field, text in required.items():
        if isinstance(field, Attribute) and field.scope is Scope.SPAN:
            tag = TagCondition(field.name, text, frozenset({(str, text)}))
            tests.append(TagFilter(tag).may_occur)
        elif isinstance(field, Field) and field.intrinsic in SCOPE_FIELDS:
            tests.append(partial(_has_scope, SCOPE_FIELDS[field.intrinsic], text))
    return lambda segment: all(test(segment) for test in tests)


def _passes_any(tests: Sequence[_SegmentTest], segment: Segment) -> bool:
    return any(test(segment) for test in tests)


def _has_operation(service: str | None, name: str | None, segment: Segment) -> bool:
    listing = segment.labels.operations
    if not listing.is_complete:
        # A truncated listing still has every service.
        name = None
    return any(
        service in (None, listed) and name in (None, operation.name)
        for listed, operation in listing.values
    )


def _has_scope(field: str, value: str, segment: Segment) -> bool:
    listing = segment.labels.scopes
    return not listing.is_complete or any(
        getattr(parse_scope(text)[0], field) == value for text in listing.values
    )
