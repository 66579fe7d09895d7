"""A search's conditions as SQL over segments.

The SQL may let through what does not fit, never keep out what does: whoever searches
holds the spans that it finds against `span_meets`, which has the last word.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, final

from sqlglot import exp

from zerostate.stack.store.queries.expressions import condition
from zerostate.stack.store.records import TraceQuery
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.fields import SegmentFields
from zerostate.stack.store.segments.read.tag_filter import SoughtTag
from zerostate.stack.store.tags import TagCondition
from zerostate.stack.traceql.syntax import Attribute, Binary, Expression, Field, Literal

_INTEGER_LIMIT: Final = 2**63


@final
class Conditions:
    """Those of one query."""

    def __init__(self, query: TraceQuery, traceql: Expression | None = None) -> None:
        self._query = query
        self._traceql = traceql
        self._tags = tuple(map(SoughtTag, query.tags))
        self._known = _narrowed(query, traceql)
        self._known_tags = tuple(map(SoughtTag, self._known.tags))

    def may_match(self, segment: Segment) -> bool:
        """Return whether a span of `segment` may meet them, by what is known of it."""
        query = self._query
        return (
            segment.last_start_ns >= query.start_min_ns
            and segment.first_start_ns <= query.start_max_ns
            and self._may_be_done_in(segment)
            and all(one.may_occur(segment) for one in self._known_tags)
        )

    def over(self, segments: Sequence[Segment]) -> exp.Expr:
        """Return the condition for spans of `segments` that meet them."""
        query = self._query
        start, duration = exp.column("start_ns"), exp.column("duration_ns")
        found: list[exp.Expr] = [
            exp.Between(
                this=start,
                low=exp.convert(query.start_min_ns),
                high=exp.convert(query.start_max_ns),
            )
        ]
        if query.service is not None:
            found.append(exp.column("service").eq(query.service))
        if query.operation is not None:
            found.append(exp.column("operation").eq(query.operation))
        # Where the end lies before the start, the duration counts as 0, and the column
        # holds a negative one. With times past the year 2262 it may be the other way
        # round.
        if query.duration_min_ns:
            found.append(exp.or_(duration >= query.duration_min_ns, duration < 0))
        if query.duration_max_ns is not None:
            found.append(
                exp.or_(duration <= query.duration_max_ns, start >= _INTEGER_LIMIT)
            )
        found += [one.condition(segments) for one in self._tags]
        if self._traceql is not None:
            found.append(condition(self._traceql, SegmentFields(segments)))
        return exp.and_(*found)

    def _may_be_done_in(self, segment: Segment) -> bool:
        service, operation = self._known.service, self._known.operation
        if service is None and operation is None:
            return True
        listing = segment.labels.operations
        if not listing.is_complete:
            # Of each service there is one operation at least.
            operation = None
        return any(
            service in (None, of) and operation in (None, one.name)
            for of, one in listing.values
        )


def _required(expression: Expression | None) -> Iterator[tuple[str, str]]:
    """Yield fields and texts that spans must have to meet an expression, if not all."""
    match expression:
        case Binary(operator="&&", left=left, right=right):
            yield from _required(left)
            yield from _required(right)
        case Binary(
            operator="=", left=Attribute() | Field() as field, right=Literal(value=text)
        ) if isinstance(text, str):
            yield str(field), text


def _narrowed(query: TraceQuery, traceql: Expression | None) -> TraceQuery:
    """Return `query` with what can tell segments apart of another condition."""
    for field, text in _required(traceql):
        if field == "resource.service.name":
            query = replace(query, service=query.service or text)
        elif field == "name":
            query = replace(query, operation=query.operation or text)
        elif field.startswith("span."):
            name = field.removeprefix("span.")
            tag = TagCondition(name, text, frozenset({(str, text)}))
            query = replace(query, tags=(*query.tags, tag))
    return query
