"""Conversion of segment rows to spans."""

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any, Final, final

from zerostate.stack.otlp import (
    AnyValue,
    Attributes,
    Event,
    Link,
    Span,
    Status,
    service_name,
)
from zerostate.stack.store.records import SpanOrigin, StoredSpan
from zerostate.stack.store.segments.format.columns import SPAN_SCHEMA, attribute_key
from zerostate.stack.store.segments.format.json_text import (
    attributes_from_text,
    resource_from_text,
    scope_from_text,
    value_from_text,
)

_TIME_RANGE_NS: Final = 2**64
_ORIGIN_CACHE_SIZE: Final = 4_096


OUTLINE: Final = (
    *("trace_id", "span_id", "parent_id", "operation", "kind", "start_ns"),
    *("duration_ns", "status", "resource", "scope"),
)
"""The columns read for `TraceQuery.outlined`."""

_OUTLINE_DEFAULTS: Final[dict[str, Any]] = {
    "attributes": None,
    "trace_state": None,
    "status_message": None,
    "flags": 0,
    "dropped_attributes": 0,
    "dropped_events": 0,
    "dropped_links": 0,
    "events": (),
    "links": (),
}
"""Defaults for the columns that an outline omits."""


def stored_spans(
    names: Sequence[str], rows: Iterable[tuple[Any, ...]]
) -> Iterator[StoredSpan]:
    columns = AttributeValues(names, SPAN_SCHEMA.names)
    for row in rows:
        fields = _OUTLINE_DEFAULTS | dict(zip(names, row, strict=True))
        yield _stored_span(fields, columns.of(row, fields["attributes"]))


@final
class AttributeValues:
    """A decoder that reassembles a row's attributes, sorted by key."""

    def __init__(self, names: Sequence[str], fixed: Sequence[str]) -> None:
        """Treat all columns in `names` that are not in `fixed` as attribute columns."""
        self._columns = [
            (index, attribute_key(name), name.endswith(":j"))
            for index, name in enumerate(names)
            if name not in fixed
        ]

    def of(self, row: tuple[Any, ...], rest: str | None) -> Attributes:
        """Return the attributes of a row. `rest` is its overflow column."""
        attributes: list[tuple[str, AnyValue]] = [
            (key, value_from_text(value) if is_json else value)
            for index, key, is_json in self._columns
            if (value := row[index]) is not None
        ]
        if rest is not None:
            attributes += attributes_from_text(rest)
        return tuple(sorted(attributes, key=_by_key))


def _stored_span(fields: dict[str, Any], attributes: Attributes) -> StoredSpan:
    start_ns = fields["start_ns"]
    return StoredSpan(
        Span(
            trace_id=fields["trace_id"],
            span_id=fields["span_id"],
            parent_span_id=fields["parent_id"] or b"",
            trace_state=fields["trace_state"] or "",
            flags=fields["flags"],
            name=fields["operation"],
            kind=fields["kind"],
            start_ns=start_ns,
            end_ns=(start_ns + fields["duration_ns"]) % _TIME_RANGE_NS,
            attributes=attributes,
            dropped_attributes_count=fields["dropped_attributes"],
            events=tuple(map(_event, fields["events"])),
            dropped_events_count=fields["dropped_events"],
            links=tuple(map(_link, fields["links"])),
            dropped_links_count=fields["dropped_links"],
            status=Status(fields["status_message"] or "", fields["status"]),
        ),
        origin_of(fields["resource"], fields["scope"]),
    )


def _by_key(attribute: tuple[str, AnyValue]) -> str:
    return attribute[0]


@lru_cache(maxsize=_ORIGIN_CACHE_SIZE)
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
