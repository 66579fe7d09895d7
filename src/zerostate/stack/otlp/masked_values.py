"""The masking of secrets in one serialized string, value or attribute.

Each function returns None if nothing changes. Results are cached, because a process repeats
its resource, its statements and its stack traces.
"""

from sys import getsizeof
from typing import Any, Final, TypeVar

from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1 import common_pb2

from zerostate._base.caches import memoise
from zerostate._base.redaction.redactor import Redactor, encoding_of
from zerostate._base.redaction.secret_names import REDACTED, is_ambiguous_name
from zerostate.errors import OtlpDecodeError
from zerostate.semconv.sensitivity import SENSITIVITY
from zerostate.stack.otlp.model import MAX_RECEIVED_DEPTH, TOO_DEEP, AnyValue, ValueMap
from zerostate.stack.otlp.protobuf_decode import value_of
from zerostate.stack.otlp.protobuf_encode import encode_attributes, encode_value
from zerostate.stack.otlp.protobuf_text import repair_utf8
from zerostate.stack.otlp.wire_fields import delimited_field, read_fields

_CACHE_BYTES: Final = 4 * 10**6

_ARRAY: Final = 0x2A
_MAP: Final = 0x32

_INNER: Final[dict[str, dict[int, str]]] = {
    "attribute": {0x12: "value"},
    "value": {_ARRAY: "array", _MAP: "map"},
    "array": {0x0A: "value"},
    "map": {0x0A: "attribute"},
}
"""The tags of the fields through which values nest, and the kind of message in each."""

_TOO_DEEP_VALUE: Final = encode_value(TOO_DEEP).SerializeToString()

_REDACTOR: Final = Redactor()

_Message = TypeVar("_Message", common_pb2.KeyValue, common_pb2.AnyValue)


@memoise(_CACHE_BYTES, getsizeof)
def masked_string(raw: bytes) -> bytes | None:
    text = raw.decode(errors="replace")
    masked = _REDACTOR.text(text)
    # JSON escapes can produce an unpaired surrogate.
    return None if masked is text else masked.encode(errors="replace")


@memoise(_CACHE_BYTES, getsizeof)
def masked_value(raw: bytes) -> bytes | None:
    """Mask and truncate an ``AnyValue``. Raises `OtlpDecodeError` if it is malformed."""
    shallow = _truncated(raw, "value", 0)
    value = value_of(_parsed(common_pb2.AnyValue, shallow))
    if (masked := _masked(value)) != value:
        return encode_value(masked).SerializeToString()
    return None if shallow is raw else shallow


@memoise(_CACHE_BYTES, getsizeof)
def masked_attribute(raw: bytes) -> bytes | None:
    """Like `masked_value`, for a ``KeyValue``. Signed evidence is never masked."""
    shallow = _truncated(raw, "attribute", 0)
    message = _parsed(common_pb2.KeyValue, shallow)
    key, value = message.key, value_of(message.value)
    if SENSITIVITY.get(key) != "evidence":
        is_secret_name = _REDACTOR.names.matches_attribute(key) or is_ambiguous_name(
            key
        )
        is_secret = is_secret_name and _REDACTOR.names.is_secret(key, _plain(value))
        masked = (_REDACTOR.text(key), REDACTED if is_secret else _masked(value))
        if masked != (key, value):
            return encode_attributes((masked,))[0].SerializeToString()
    return None if shallow is raw else shallow


def _masked(value: AnyValue) -> AnyValue:
    if isinstance(value, tuple | ValueMap):
        return _masked_items(value, _REDACTOR.structure(_plain(value)))
    if isinstance(value, bytes):
        encoding = encoding_of(value)
        return _REDACTOR.text(value.decode(encoding)).encode(
            encoding, "backslashreplace"
        )
    if isinstance(value, str) and (masked := masked_string(value.encode())) is not None:
        return masked.decode()
    return value


def _masked_items(value: AnyValue, plain: Any) -> AnyValue:  # noqa: ANN401  # has the shape of `value`
    """Mask the strings of `value`, and the items that are masked in its `plain` form."""
    if plain == REDACTED:
        return REDACTED
    if isinstance(value, tuple):
        return tuple(map(_masked_items, value, plain))
    if isinstance(value, ValueMap):
        # Keys must be unique. Of duplicates, readers see only the last one.
        entries = dict(value.entries).items()
        return ValueMap(
            tuple((_REDACTOR.text(k), _masked_items(v, plain[k])) for k, v in entries)
        )
    return _masked(value)


def _plain(value: AnyValue) -> object:
    if isinstance(value, ValueMap):
        return {key: _plain(item) for key, item in value.entries}
    return list(map(_plain, value)) if isinstance(value, tuple) else value


def _truncated(raw: bytes, kind: str, depth: int) -> bytes:
    """Replace the arrays and maps below `MAX_RECEIVED_DEPTH`, or return `raw` itself."""
    if raw.count(_ARRAY) + raw.count(_MAP) <= MAX_RECEIVED_DEPTH - depth:
        return raw
    parts, copied = [], 0
    for tag, start, content, end in read_fields(raw, 0, len(raw)):
        if (inner_kind := _INNER[kind].get(tag)) is None:
            continue
        if kind == "value" and depth == MAX_RECEIVED_DEPTH:
            return _TOO_DEEP_VALUE
        inner = raw[content:end]
        shallow = _truncated(inner, inner_kind, depth + (kind == "value"))
        if shallow is not inner:
            parts += [raw[copied:start], delimited_field(tag, shallow)]
            copied = end
    return b"".join([*parts, raw[copied:]]) if parts else raw


def _parsed(kind: type[_Message], raw: bytes) -> _Message:
    try:
        return kind.FromString(raw)
    except DecodeError:
        pass
    try:
        return kind.FromString(repair_utf8(raw, kind.DESCRIPTOR.full_name))
    except DecodeError as error:
        raise OtlpDecodeError("invalid protobuf") from error
