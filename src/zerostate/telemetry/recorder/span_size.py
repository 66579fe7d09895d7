"""An estimate of the memory that an ended span retains."""

from typing import Final

from zerostate.telemetry.recorder.span import RecordedSpan

OBJECT_BYTES: Final = 400
"""Memory of a span, an event or a link without attributes, on 64-bit CPython."""

_VALUE_BYTES: Final = 80
"""Memory of an attribute or an element, apart from its characters."""


def span_bytes(span: RecordedSpan) -> int:
    size_bytes = OBJECT_BYTES + _value_bytes(span.raw_attributes)
    if (detail := span.detail) is not None:
        size_bytes += OBJECT_BYTES + len(detail.description or "")
        parts = [each.attributes for each in detail.events]
        parts += [each.attributes for each in detail.links]
        size_bytes += sum(OBJECT_BYTES + _value_bytes(each) for each in parts)
    return size_bytes


def _value_bytes(value: object) -> int:
    if isinstance(value, str | bytes):
        return _VALUE_BYTES + len(value)
    if isinstance(value, dict):
        value = list(value.values())  # another thread may still be setting an attribute
    if isinstance(value, list | tuple):
        return _VALUE_BYTES + sum(map(_value_bytes, value))
    return _VALUE_BYTES
