"""The nested fields of a log record, as the keys and values of the filters that find it."""

from collections.abc import Iterator, Mapping
from itertools import chain, islice
from typing import Final

from zerostate.stack.otlp import AnyValue, LogRecord, ValueMap
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.log_patterns import MAX_PATH_KEYS
from zerostate.trace_analysis.reading.log_fields import (
    encodable,
    first_members,
    parse_object,
)

MAX_FIELDS: Final = 200
MAX_FIELD_CHARS: Final = 500
"""Limits a key and its value together. Longer ones are documents, by which nobody filters."""


def field_values(record: LogRecord) -> dict[str, object]:
    """Return the text of each scalar within the body and the attributes, by its path."""
    nested = (_leaves(_members(value), f"{key}.") for key, value in record.attributes)
    fields = chain(_leaves(_members(record.body), ""), *nested)
    return first_members(islice(fields, MAX_FIELDS))


def _members(document: AnyValue) -> Mapping[str, object]:
    if isinstance(document, str):
        # A filter compares the text of a number, which conversion would change.
        return parse_object(document, keeps_number_text=True)
    return first_members(document.entries) if isinstance(document, ValueMap) else {}


def _leaves(members: Mapping[str, object], prefix: str) -> Iterator[tuple[str, str]]:
    for name, value in members.items():
        key = prefix + name
        if len(key) > MAX_FIELD_CHARS or key.count(".") >= MAX_PATH_KEYS:
            continue
        if isinstance(value, dict):
            yield from _leaves(value, f"{key}.")
        elif isinstance(value, ValueMap):
            yield from _leaves(_members(value), f"{key}.")
        elif isinstance(value, str | int | float):
            text = attribute_text(value)
            both = key + text
            if len(both) <= MAX_FIELD_CHARS and encodable(both) == both:
                yield key, text
