"""The exception of a log record, as `LogQuery.has_exception` defines it."""

import re

from zerostate.stack.otlp import Attributes, LogRecord, ValueMap
from zerostate.stack.store.model.json_text import value_text
from zerostate.stack.store.model.logs import StoredLog
from zerostate.trace_analysis.reading.log_exceptions import (
    FRAMES,
    MIN_SEVERITY,
    escaped_fields,
    exception_in_body,
)
from zerostate.trace_analysis.reading.tables.conventions import EXCEPTION, first_text


def with_exception(log: StoredLog) -> Attributes:
    """Return a record's attributes, with the exception of its body unless they have one."""
    record = log.record
    if log.reading.severity < MIN_SEVERITY or _text_of_attributes(record):
        return record.attributes
    fields = zip(EXCEPTION, exception_in_body(_body_text(record)), strict=True)
    stated = {key: text for key, text in fields if text}
    return tuple((dict(record.attributes) | stated).items())


def listed_text(record: LogRecord) -> str:
    """Return the type and the message as the SQL of `exception_columns` reads them."""
    if text := _text_of_attributes(record):
        return text
    kind, message, stack_trace = escaped_fields(_body_text(record))
    return kind + (message or re.sub(FRAMES, " ", stack_trace))


def _text_of_attributes(record: LogRecord) -> str:
    attributes = dict(record.attributes)
    return "".join(first_text(attributes, key) for key in EXCEPTION[:2])


def _body_text(record: LogRecord) -> str:
    if isinstance(record.body, ValueMap):
        return value_text(record.body)
    return record.body if isinstance(record.body, str) else ""
