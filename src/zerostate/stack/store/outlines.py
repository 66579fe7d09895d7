"""Spans without their contents: what it takes to draw a trace of any size."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import pyarrow as pa

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.dedup import places_once
from zerostate.stack.store.records import Label, StoredSpan
from zerostate.stack.store.shared_ids import SpanIds, separated_ids
from zerostate.trace_analysis.clock_skew import TimedSpan, host_of


class SpanOutline(NamedTuple):
    """A span's place in its trace.

    A plain tuple, because traces have tens of thousands of them.
    """

    stored_id: bytes
    """The span's id as it was sent."""

    span_id: bytes
    """The same, unless the span shares it with its client: see `separate_outlines`."""

    parent_id: bytes
    """Empty for a root."""

    kind: int
    start_ns: int
    duration_ns: int
    status: int
    service: str
    name: str
    host: str
    """What names the host that timed the span; empty if nothing does."""

    resource: str
    """A text that the spans of one resource share."""

    value: Label = None
    """Whatever else was asked for."""

    @property
    def timed(self) -> TimedSpan:
        """The span's times, and whose clock they are by."""
        return TimedSpan(
            self.span_id,
            self.parent_id,
            self.start_ns,
            self.start_ns + self.duration_ns,
            # What describes itself alike is most likely one process.
            self.host or self.resource,
            self.kind == SpanKind.CONSUMER,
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
    }
)
"""The fields of `SpanOutline` but the last."""


def outline_table(spans: Sequence[SpanOutline]) -> pa.Table:
    """Return `spans` by column, without their values."""
    columns = zip(*spans, strict=True) if spans else [()] * len(SpanOutline._fields)
    return pa.table(
        [
            pa.array(values, field.type)
            for field, values in zip(OUTLINE_COLUMNS, columns, strict=False)
        ],
        schema=OUTLINE_COLUMNS,
    )


def outlines_in(table: pa.Table) -> list[SpanOutline]:
    """Return the spans of an `outline_table`."""
    return list(map(SpanOutline, *(column.to_pylist() for column in table.columns)))


def outline_of(one: StoredSpan, value: Label) -> SpanOutline:
    """Return the outline of a span that is there as a whole."""
    span, resource = one.span, one.origin.resource
    return SpanOutline(
        span.span_id,
        span.span_id,
        span.parent_span_id,
        span.kind,
        span.start_ns,
        span.duration_ns,
        span.status.code,
        one.origin.service_name,
        span.name,
        host_of(dict(resource.attributes)) or "",
        repr(resource.attributes),
        value,
    )


def collapse_outlines(spans: Iterable[SpanOutline]) -> list[SpanOutline]:
    """Return each span once, in the order in which `Trace` has them."""
    return sorted(_each_once(spans), key=lambda one: (one[4], one[0], -one[3]))


def separate_outlines(spans: Sequence[SpanOutline]) -> list[SpanOutline]:
    """Return the spans of one trace, with no server span under its client's id.

    The rule is that of `separate_shared_ids`.
    """
    if _have_own_ids(spans):
        return list(spans)
    changed: Mapping[int, SpanIds] = separated_ids(
        [(one.span_id, one.parent_id, one.kind, one.start_ns) for one in spans]
    )
    if not changed:
        return list(spans)
    return _each_once(
        one._replace(span_id=ids[0], parent_id=ids[1])
        if (ids := changed.get(place))
        else one
        for place, one in enumerate(spans)
    )


def _each_once(spans: Iterable[SpanOutline]) -> list[SpanOutline]:
    given = list(spans)
    if _have_own_ids(given):
        return given
    keys = [(one.span_id, one.kind, one.start_ns) for one in given]
    return [given[place] for place in places_once(keys)]


def _have_own_ids(spans: Sequence[SpanOutline]) -> bool:
    """Return whether there is nothing to tell apart, as in most traces."""
    return len({one.span_id for one in spans}) == len(spans)
