"""Hypothesis strategies for canonical, non-canonical and corrupt OTLP/protobuf."""

from collections.abc import Iterator

from google.protobuf.descriptor import Descriptor
from hypothesis import strategies as st
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.stack.otlp_strategies import requests
from zerostate.stack.otlp import encode_protobuf

_Message = list["bytes | tuple[int, _Message]"]
"""Fields in wire order: raw bytes, or the tag and fields of a nested message."""

canonical = requests.map(encode_protobuf)
"""Canonically encoded requests."""


def _read_varint(body: bytes, offset: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        value |= (body[offset] & 127) << shift
        shift += 7
        offset += 1
        if body[offset - 1] < 128:
            return value, offset


def _varint(number: int) -> bytes:
    out = b""
    while number > 127:
        out += bytes([number & 127 | 128])
        number >>= 7
    return out + bytes([number])


def _field(tag: int, value: bytes) -> bytes:
    return _varint(tag) + _varint(len(value)) + value


def _fields(body: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield each field's tag, value and raw bytes."""
    offset = 0
    while offset < len(body):
        first = offset
        tag, offset = _read_varint(body, offset)
        size = {1: 8, 5: 4}.get(tag & 7, 0)
        if tag & 7 == 0:
            _, offset = _read_varint(body, offset)
        elif tag & 7 == 2:
            size, offset = _read_varint(body, offset)
        yield tag, body[offset : offset + size], body[first : offset + size]
        offset += size


def _read(body: bytes, kind: Descriptor, messages: list[_Message]) -> _Message:
    message: _Message = []
    messages.append(message)
    for tag, value, raw in _fields(body):
        nested = kind.fields_by_number[tag >> 3].message_type
        message.append((tag, _read(value, nested, messages)) if nested else raw)
    return message


def _serialize(message: _Message) -> bytes:
    return b"".join(
        field if isinstance(field, bytes) else _field(field[0], _serialize(field[1]))
        for field in message
    )


_unknown = st.builds(
    lambda number, value: _field(number << 3 | 2, value),
    st.integers(1, 20) | st.sampled_from([1000, 2**29 - 1]),
    st.binary(max_size=3),
) | st.builds(
    lambda number, wire_type, value: _varint(number << 3 | wire_type) + value,
    st.integers(1, 20),
    st.just(0),
    st.integers(0, 2**64 - 1).map(_varint),
)
_index = st.integers(0, 63)


def _with_more_fields(
    body: bytes, edits: list[tuple[int, int, bytes | tuple[int, int]]]
) -> bytes:
    messages: list[_Message] = []
    root = _read(body, ExportTraceServiceRequest.DESCRIPTOR, messages)
    for target, position, edit in edits:
        message = messages[target % len(messages)]
        if isinstance(edit, bytes):
            field: bytes | tuple[int, _Message] = edit
        elif source := messages[edit[0] % len(messages)]:
            # Copy as bytes, so that a message cannot contain itself.
            copied = source[edit[1] % len(source)]
            field = copied if isinstance(copied, bytes) else _serialize([copied])
        else:
            continue
        message.insert(position % (len(message) + 1), field)
    return _serialize(root)


non_canonical = st.builds(
    _with_more_fields,
    canonical,
    st.lists(
        st.tuples(_index, _index, _unknown | st.tuples(_index, _index)),
        min_size=1,
        max_size=4,
    ),
)
"""Requests with unknown, reordered or duplicate fields."""


def _mutate(body: bytes, edits: list[tuple[float, int, bytes]]) -> bytes:
    for fraction, length, replacement in edits:
        offset = int(fraction * len(body))
        body = body[:offset] + replacement + body[offset + length :]
    return body


_fraction = st.floats(0, 1, exclude_max=True)
damaged = st.builds(
    _mutate,
    canonical | non_canonical,
    st.lists(
        st.tuples(_fraction, st.integers(0, 4), st.binary(max_size=4)),
        min_size=1,
        max_size=3,
    ),
) | st.builds(
    lambda body, fraction: body[: int(fraction * len(body))], canonical, _fraction
)
"""Requests with mutated bytes, and truncated requests."""
