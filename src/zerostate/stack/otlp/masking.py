"""The masking of secrets in a serialized export request, and its repair.

One search of the whole request finds the marks of possible secrets. Only the fields that
contain one are decoded, and all other bytes are copied.
"""

from collections.abc import Callable
from functools import cache
from typing import Any, Final, NamedTuple, TypeAlias, final

import re2
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate._base.redaction.portable import PORTABLE_RULES, STRUCTURE_MARKS
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.masked_values import (
    masked_attribute,
    masked_string,
    masked_value,
)
from zerostate.stack.otlp.model import ITEM_TYPES
from zerostate.stack.otlp.wire_fields import (
    LENGTH_DELIMITED,
    WIRE_TYPE_BITS,
    delimited_field,
    read_fields,
)

MALFORMED: Final = "invalid protobuf"
"""The reason that a client is given for the items that were removed."""

_Mask: TypeAlias = Callable[[bytes], bytes | None]

_MASKS: Final[dict[str, _Mask]] = {
    "KeyValue": masked_attribute,
    "AnyValue": masked_value,
}

_AUTOMATON_BYTES: Final = 16 << 20
"""Limit of the states that RE2 caches. Recorded traffic needs less than a tenth of it."""


class _Message(NamedTuple):
    """The fields of a message type that can contain text, by their tags."""

    fields: "dict[int, _Message | _Mask]"
    is_item: bool


class MaskedRequest(NamedTuple):
    body: bytes
    """The original object if nothing has changed."""

    malformed: int = 0
    """The number of spans, log records or data points that were removed."""


def _message(descriptor: Descriptor) -> _Message:
    fields: dict[int, _Message | _Mask] = {}
    for field in descriptor.fields:
        tag = field.number << WIRE_TYPE_BITS | LENGTH_DELIMITED
        if field.type == FieldDescriptor.TYPE_STRING:
            fields[tag] = masked_string
        elif inner := field.message_type:
            fields[tag] = _MASKS.get(inner.name) or _message(inner)
    return _Message(fields, descriptor.name in ITEM_TYPES)


_REQUESTS: Final[dict[PipelineSignal, _Message]] = {
    "traces": _message(TracesData.DESCRIPTOR),
    "logs": _message(LogsData.DESCRIPTOR),
    "metrics": _message(MetricsData.DESCRIPTOR),
}


_REQUEST_NAMES: Final = {
    "traces": "ExportTraceServiceRequest",
    "logs": "ExportLogsServiceRequest",
    "metrics": "ExportMetricsServiceRequest",
}


@cache
def _marks() -> Any:  # noqa: ANN401  # the library has no annotations
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1
    options.never_capture = True
    options.max_mem = _AUTOMATON_BYTES
    marks = (*STRUCTURE_MARKS, *(rule.mark for rule in PORTABLE_RULES.values()))
    return re2.compile("|".join(f"(?:{mark})" for mark in marks).encode(), options)


def find_mark(body: bytes, offset: int = 0) -> int:
    """Return the position of the next possible secret, or the length of `body`."""
    match = _marks().search(body, offset)
    return len(body) if match is None else int(match.start())


def mask_request(body: bytes, signal: PipelineSignal) -> MaskedRequest:
    """Replace the secrets in a request.

    Raises:
        OtlpDecodeError: The request is malformed outside of its items.
    """
    return _Rewriter(body, find_mark).request(signal)


def repair_request(body: bytes, signal: PipelineSignal) -> MaskedRequest:
    """Like `mask_request`, but inspect every field, which is many times slower.

    This truncates all values that are nested too deeply, and removes all malformed items.
    """
    return _Rewriter(body, lambda _body, offset: offset).request(signal)


@final
class _Rewriter:
    def __init__(self, body: bytes, find: Callable[[bytes, int], int]) -> None:
        self._body = body
        self._find = find
        self._mark = find(body, 0)
        self._malformed = 0

    def request(self, signal: PipelineSignal) -> MaskedRequest:
        try:
            body = self._message(_REQUESTS[signal], 0, len(self._body))
        except OtlpDecodeError as error:
            name = _REQUEST_NAMES[signal]
            raise OtlpDecodeError(f"invalid protobuf {name}") from error
        return MaskedRequest(self._body if body is None else body, self._malformed)

    def _message(self, message: _Message, offset: int, stop: int) -> bytes | None:
        """Return the new content of a message, or None if it is unchanged."""
        body, copied = self._body, offset
        parts: list[bytes] = []
        for tag, start, content, end in read_fields(body, offset, stop):
            if self._mark >= end:
                continue
            field = self._field(message.fields.get(tag), tag, content, end)
            if field is not None:
                parts += (body[copied:start], field)
                copied = end
            if self._mark < end:
                self._mark = self._find(body, end)
            if self._mark >= stop:
                break
        return b"".join([*parts, body[copied:stop]]) if parts else None

    def _field(
        self, kind: _Message | _Mask | None, tag: int, start: int, end: int
    ) -> bytes | None:
        """Return the new field, which is empty to remove it, or None if it is unchanged."""
        if kind is None:
            return None
        if not isinstance(kind, _Message):
            content = kind(self._body[start:end])
        else:
            try:
                content = self._message(kind, start, end)
            except OtlpDecodeError:
                if not kind.is_item:
                    raise
                self._malformed += 1
                return b""
        return None if content is None else delimited_field(tag, content)
