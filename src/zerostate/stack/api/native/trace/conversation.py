"""The GenAI messages of stored spans and of their log records."""

from collections.abc import Sequence
from typing import Final

from zerostate.stack.api.native.trace.trace_schemas import Conversation, Exchange
from zerostate.stack.otlp import AnyValue, Attributes, ValueMap
from zerostate.stack.store import LogPage, StoredSpan
from zerostate.stack.traceql.tags import value_text
from zerostate.trace_analysis.reading.ai_messages import (
    Record,
    exchange_of,
    repeated_counts,
)
from zerostate.trace_analysis.reading.tables.conventions import EVENT_NAME

MAX_MESSAGE_LOGS: Final = 10_000
"""Each call logs its whole history again, so this is a conversation of about 100 calls."""


def conversation_json(rows: Sequence[StoredSpan], page: LogPage) -> Conversation:
    """Return the spans that have messages, in the order of `rows`."""
    records = {
        span.span_id: [_record(span.attributes, "")]
        + [_record(event.attributes, event.name) for event in span.events]
        for span in (row.span for row in rows)
    }
    for stored in page.logs:
        log = stored.record
        record = _record(log.attributes, log.event_name, log.body)
        records.get(stored.reading.span_id, []).append(record)
    found = {key: pair for key in records if any(pair := exchange_of(records[key]))}
    counts = repeated_counts(found.values())
    calls: list[Exchange] = [
        {"spanId": key.hex(), "input": sent, "output": got, "repeated": repeated}
        for (key, (sent, got)), repeated in zip(found.items(), counts, strict=True)
    ]
    return {"calls": calls, "truncated": page.is_partial or page.after is not None}


def _record(attributes: Attributes, event: str, body: AnyValue = None) -> Record:
    values = {key: _value(value) for key, value in attributes}
    return Record(values, event or str(values.get(EVENT_NAME)), _value(body))


def _value(value: AnyValue) -> object:
    return value_text(value) if isinstance(value, tuple | ValueMap | bytes) else value
