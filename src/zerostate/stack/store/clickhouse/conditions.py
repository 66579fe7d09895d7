"""A search's conditions as SQL over the exporter's table.

As for any engine, the SQL may let through what does not fit, never keep out what does.
"""

from collections.abc import Container, Iterator, Mapping
from typing import Final

from sqlglot import exp

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.records import TraceQuery
from zerostate.stack.store.tags import TagCondition

_LATEST_NS: Final = 2**63 - 1
"""The latest time that the table can hold, in the year 2262."""

_BACKWARDS: Final = 2**63
"""Durations from here on are of spans that ended before they started."""


def conditions(query: TraceQuery, columns: frozenset[str]) -> Iterator[exp.Expr]:
    """Yield conditions; a span that meets `query` meets one of them at least.

    The first is all there is without tags. With some, it is about attributes that have
    an index, and the second about spans that have one of the tags on an event or a link:
    in one condition with "or", they would keep the index from being used.
    """
    plain = [started_between(query.start_min_ns, query.start_max_ns)]
    if query.service is not None:
        names = {
            query.service,
            "" if query.service == UNKNOWN_SERVICE else query.service,
        }
        plain.append(exp.column("ServiceName").isin(*sorted(names)))
    if query.operation is not None:
        plain.append(exp.column("SpanName").eq(query.operation))
    duration = exp.column("Duration")
    if query.duration_min_ns:
        plain.append(duration >= query.duration_min_ns)
    if query.duration_max_ns is not None:
        plain.append(exp.or_(duration <= query.duration_max_ns, duration >= _BACKWARDS))
    indexed = [exp.or_(*_indexed(tag, columns)) for tag in query.tags]
    yield exp.and_(*plain, *indexed)
    if query.tags:
        nested = [exp.or_(*_nested(tag)) for tag in query.tags]
        anywhere = [exp.or_(*pair) for pair in zip(indexed, nested, strict=True)]
        some = exp.or_(*nested)
        yield exp.and_(*plain, some, *(anywhere if len(nested) > 1 else ()))


def started_between(first_ns: int, last_ns: int) -> exp.Expr:
    """Return the condition for spans that started in a range."""
    first, last = (time(min(one, _LATEST_NS)) for one in (first_ns, last_ns))
    return exp.column("Timestamp").between(first, last)


def time(at_ns: int) -> exp.Expr:
    """Return a time as the table has it."""
    return exp.func("fromUnixTimestamp64Nano", exp.convert(at_ns), dialect="clickhouse")


def _indexed(tag: TagCondition, columns: frozenset[str]) -> Iterator[exp.Expr]:
    yield from _shown(tag)
    for name in ("SpanAttributes", "ResourceAttributes", "ScopeAttributes"):
        if name in columns:
            yield in_map(exp.column(name), tag)


def _nested(tag: TagCondition) -> Iterator[exp.Expr]:
    for name in ("Events", "Links"):
        one = exp.Lambda(
            this=in_map(exp.column("one"), tag), expressions=[exp.to_identifier("one")]
        )
        yield exp.func(
            "arrayExists", one, exp.column("Attributes", name), dialect="clickhouse"
        )


def in_map(attributes: exp.Expr, tag: TagCondition) -> exp.Expr:
    """Return the condition that attributes meet one on a tag."""
    key = exp.convert(tag.key)
    value = exp.Bracket(this=attributes, expressions=[key])
    texts = _texts(tag)
    found = exp.or_(*(value.copy().eq(text) for text in texts))
    if "" not in texts:
        return found
    # The value of a key that is not there is an empty text.
    present = exp.func(
        "mapContains", attributes.copy(), key.copy(), dialect="clickhouse"
    )
    return exp.and_(present, found)


def _texts(tag: TagCondition) -> list[str]:
    return sorted({value for _, value in tag.typed if isinstance(value, str)})


def _shown(tag: TagCondition) -> Iterator[exp.Expr]:
    """Yield conditions for what is shown as tags without being attributes."""
    match tag.key:
        case "error":
            accepted = {
                one for one in StatusCode if tag.accepts(one == StatusCode.ERROR)
            }
            yield _one_of("StatusCode", _names(STATUSES, accepted))
        case "otel.status_code":
            accepted = {one for one in StatusCode if tag.accepts(one.name)}
            yield _one_of("StatusCode", _names(STATUSES, accepted))
        case "span.kind":
            kinds = {one for one in SpanKind if tag.accepts(one.name.lower())}
            yield _one_of("SpanKind", _names(KINDS, kinds))
        case "otel.status_description":
            yield _one_of("StatusMessage", _texts(tag))
        case "otel.scope.name":
            yield _one_of("ScopeName", _texts(tag))
        case "otel.scope.version":
            yield _one_of("ScopeVersion", _texts(tag))


def _names(numbers: Mapping[str, int], accepted: Container[int]) -> list[str]:
    return [name for name, number in numbers.items() if number in accepted]


def _one_of(column: str, texts: list[str]) -> exp.Expr:
    return exp.column(column).isin(*texts) if texts else exp.false()
