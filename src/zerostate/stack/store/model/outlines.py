"""Span outlines: the minimum data needed to render a trace of any size."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import repeat
from typing import Any, Final, NamedTuple

import pyarrow as pa

from zerostate.stack.otlp import Resource, SpanKind, StatusCode
from zerostate.stack.store.model.dedup import completeness, copy_groups, correction_ns
from zerostate.stack.store.model.records import Label, StoredSpan
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.model.shared_ids import SpanIds, reassigned_ids
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.clock_skew import host_of


class SpanOutline(NamedTuple):
    """A span's ids, timing and name, without attributes, events or links.

    This is a named tuple because a trace can have tens of thousands of spans.
    """

    stored_id: bytes
    """The span id as received."""

    span_id: bytes
    """Equal to `stored_id` unless the client span shares it; see `separate_outlines`."""

    parent_id: bytes
    """Empty for a root."""

    kind: int
    start_ns: int
    duration_ns: int
    status: int
    service: str
    name: str
    host: str
    """The identifier of the host that recorded the span, or empty if unknown."""

    resource: str
    """An opaque key that is equal for spans of the same resource."""

    value: Label = None
    """The value of the requested expression, if any."""

    namespace: str = ""
    """The ``service.namespace``. It follows `value` to preserve positional arguments."""

    correction_ns: int = 0
    """The clock offset that was subtracted from `start_ns`; see `dedup.correction_ns`."""

    @property
    def timed(self) -> TimedSpan:
        """The span's timing and clock identity, for clock skew adjustment."""
        return TimedSpan(
            self.span_id,
            self.parent_id,
            self.start_ns,
            self.start_ns + self.duration_ns,
            # Identical resources most likely belong to the same process.
            self.host or self.resource,
            self.kind == SpanKind.CONSUMER,
            self.kind == SpanKind.CLIENT and self.status != StatusCode.ERROR,
            self.kind == SpanKind.CLIENT,
            self.name,
        )


OUTLINE_COLUMNS: Final = pa.schema(
    {
        "stored_id": pa.binary(),
        "span_id": pa.binary(),
        "parent_id": pa.binary(),
        "kind": pa.int32(),
        "start_ns": pa.uint64(),
        "duration_ns": pa.int64(),
        "status": pa.int32(),
        "service": pa.string(),
        "name": pa.string(),
        "host": pa.string(),
        "resource": pa.string(),
        "namespace": pa.string(),
        "correction_ns": pa.int64(),
    }
)
"""The fields of `SpanOutline`, except `value`."""

_REPEATED: Final = ("parent_id", "service", "name", "host", "resource", "namespace")
"""Columns whose equal values share one Python object."""


def outline_table(spans: Sequence[SpanOutline]) -> pa.Table:
    """Convert outlines to an Arrow table, dropping `SpanOutline.value`."""
    columns = zip(*spans, strict=True) if spans else [()] * len(SpanOutline._fields)
    by_name = dict(zip(SpanOutline._fields, columns, strict=True))
    return pa.table(
        [pa.array(by_name[field.name], field.type) for field in OUTLINE_COLUMNS],
        schema=OUTLINE_COLUMNS,
    )


def outlines_in(
    table: pa.Table, labels: Iterable[Label] | None = None
) -> list[SpanOutline]:
    """Convert a table of `OUTLINE_COLUMNS`; `labels` become `SpanOutline.value`."""
    columns: dict[str, Iterable[Any]] = {"value": labels or repeat(None)}
    for name in OUTLINE_COLUMNS.names:
        values = columns[name] = table[name].to_pylist()
        if name in _REPEATED:
            columns[name] = list(map({value: value for value in values}.get, values))
    if columns["span_id"] == columns["stored_id"]:
        columns["span_id"] = columns["stored_id"]  # One object for both.
    return list(map(SpanOutline, *(columns[name] for name in SpanOutline._fields)))


class SpanLabels(NamedTuple):
    """The `SpanOutline.span_id` and `SpanOutline.value` of each span of a trace."""

    span_ids: bytes
    """Concatenated."""

    values: list[Label]

    @classmethod
    def of(cls, outlines: Sequence[SpanOutline]) -> "SpanLabels":
        spans = separate_outlines(outlines)
        ids = bytearray()  # `bytes.join` would need 80 bytes per item.
        for span in spans:
            ids += span.span_id
        return cls(bytes(ids), [span.value for span in spans])


class _ResourceFields(NamedTuple):
    host: str
    key: str
    namespace: str
    correction_ns: int

    @classmethod
    def of(cls, resource: Resource) -> "_ResourceFields":
        return cls(
            host_of(dict(resource.attributes)) or "",
            repr(resource.attributes),
            Service.of(resource).namespace,
            correction_ns(resource),
        )


def outline_of(row: StoredSpan, value: Label) -> SpanOutline:
    return _outline(row, value, _ResourceFields.of(row.origin.resource))


def outlines_of(
    rows: Sequence[StoredSpan], labels: Iterable[Label]
) -> list[SpanOutline]:
    """Like `outline_of` for each span, but read a shared resource only once."""
    resources = {id(row.origin): row.origin.resource for row in rows}
    fields = {key: _ResourceFields.of(each) for key, each in resources.items()}
    return [
        _outline(row, label, fields[id(row.origin)])
        for row, label in zip(rows, labels, strict=True)
    ]


def _outline(row: StoredSpan, value: Label, resource: _ResourceFields) -> SpanOutline:
    span = row.span
    return SpanOutline(
        span.span_id,
        span.span_id,
        span.parent_span_id,
        span.kind,
        span.start_ns,
        span.duration_ns,
        span.status.code,
        row.origin.service_name,
        span.name,
        resource.host,
        resource.key,
        value,
        resource.namespace,
        resource.correction_ns,
    )


def collapse_outlines(spans: Iterable[SpanOutline]) -> list[SpanOutline]:
    """Deduplicate outlines and sort them in the order of `Trace.spans`."""
    return sorted(_deduplicate(spans), key=lambda span: (span[4], span[0], -span[3]))


def separate_outlines(spans: Sequence[SpanOutline]) -> list[SpanOutline]:
    """Give server spans that share their client's id a unique id.

    This is `separate_shared_ids` for the outlines of one trace.
    """
    if _have_unique_ids(spans):
        return list(spans)
    changed: Mapping[int, SpanIds] = reassigned_ids(
        [(span.span_id, span.parent_id, span.kind, span.start_ns) for span in spans]
    )
    if not changed:
        return list(spans)
    return _deduplicate(
        span._replace(span_id=ids[0], parent_id=ids[1])
        if (ids := changed.get(index))
        else span
        for index, span in enumerate(spans)
    )


def _deduplicate(spans: Iterable[SpanOutline]) -> list[SpanOutline]:
    outlines = list(spans)
    if _have_unique_ids(outlines):
        return outlines
    keys = [
        (span.span_id, span.kind, span.start_ns + span.correction_ns)
        for span in outlines
    ]
    return [_merge([outlines[index] for index in group]) for group in copy_groups(keys)]


def _merge(copies: list[SpanOutline]) -> SpanOutline:
    """Merge the outlines of a span's copies, as `dedup.deduplicate` merges the spans."""
    if len(copies) == 1:
        return copies[0]

    def rank(span: SpanOutline) -> tuple[int, ...]:
        return completeness(span.start_ns, span.duration_ns, span.correction_ns)

    base, copies = max(copies, key=rank), sorted(copies, key=rank)[::-1]
    return base._replace(
        parent_id=next(filter(None, (span.parent_id for span in copies)), b""),
        status=next(filter(None, (span.status for span in copies)), 0),
        name=next(filter(None, (span.name for span in copies)), ""),
    )


def _have_unique_ids(spans: Sequence[SpanOutline]) -> bool:
    return len({span.span_id for span in spans}) == len(spans)
