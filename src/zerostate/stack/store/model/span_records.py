"""The conversion of stored spans to the columns that analyses read."""

from collections.abc import Iterable, Mapping

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.model.records import SpanOrigin, StoredSpan
from zerostate.stack.store.model.sampling_weight import has_final_weight, weight_of
from zerostate.stack.store.model.standard_spans import facts_of
from zerostate.trace_analysis.reading.columns.spans import SpanRecord, Spans
from zerostate.trace_analysis.reading.message_ids import (
    NO_MESSAGE_ID,
    MessageId,
    message_id_of,
)
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.partial_traces import is_partial
from zerostate.trace_analysis.reading.schedules import schedule_of
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.tables.conventions import first_of
from zerostate.trace_analysis.reading.tables.message_keys import (
    IDENTITY_KEYS,
    MESSAGE_ID,
    OFFSET,
    PARTITION,
)


def columns_of(rows: Iterable[StoredSpan]) -> Spans:
    """Convert stored spans to columns."""
    return Spans.of(records_of(rows))


def records_of(rows: Iterable[StoredSpan]) -> list[SpanRecord]:
    origins: dict[int, Origin] = {}

    def record(row: StoredSpan) -> SpanRecord:
        span, failed = row.span, row.span.status.code == StatusCode.ERROR
        if id(row.origin) not in origins:
            origins[id(row.origin)] = _origin(row.origin)
        facts = facts_of(row)
        return SpanRecord(
            span.trace_id,
            span.span_id,
            span.parent_span_id,
            span.start_ns,
            span.end_ns,
            Shape.of_facts(facts),
            origins[id(row.origin)],
            failed,
            weight_of(span.trace_state),
            has_final_weight(span.trace_state),
            [(link.trace_id, link.span_id) for link in span.links],
            schedule_of(span.kind, facts.attributes, span.start_ns, span.duration_ns),
            _message_id(span.kind, facts.attributes),
            is_partial(span.trace_state),
        )

    return list(map(record, list(rows)))


def _message_id(kind: int, attributes: Mapping[str, object]) -> MessageId:
    if kind == SpanKind.SERVER or attributes.keys().isdisjoint(IDENTITY_KEYS):
        return NO_MESSAGE_ID
    fields = PARTITION, OFFSET, MESSAGE_ID
    return message_id_of(*(first_of(attributes, keys) for keys in fields))


def _origin(origin: SpanOrigin) -> Origin:
    return Origin.of(origin.service_name, dict(origin.resource.attributes))
