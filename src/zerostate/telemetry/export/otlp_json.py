"""OTLP/JSON codec: converts protobuf requests without the protobuf library.

Uses the protobuf JSON mapping, except that trace and span ids are hex and enums are numbers
(OTLP specification, "JSON Protobuf Encoding"). Unknown fields are omitted, as in protobuf.
"""

import json
import re
from base64 import b64encode
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from json.encoder import encode_basestring
from math import isfinite, isnan
from struct import Struct
from typing import Any, Final

from zerostate.telemetry.export import protobuf
from zerostate.telemetry.export.batch import ExportSuccess
from zerostate.telemetry.export.protobuf import Value
from zerostate.telemetry.export.replies import clip

MAX_DEPTH: Final = 100
"""Maximum nesting depth; the same as protobuf's."""

_DOUBLE: Final = Struct("<d")
_U64: Final = Struct("<Q")

_SPAN_HEAD: Final = re.compile(
    rb"\x0a\x10(.{16})\x12\x08(.{8})\x39(.{8})\x41(.{8})\x2a([\x00-\x7f])", re.DOTALL
)
"""The ids, the times and the size of the name, with which the recorder starts a span."""

_KIND_AND_PARENT: Final = re.compile(rb"\x30[\x00-\x7f](\x22\x08(.{8}))", re.DOTALL)

_INTEGER_ITEM: Final = re.compile(
    rb"\x0a(?:\x02\x18|\x03\x18[\x80-\xff]|\x04\x18[\x80-\xff]{2})[\x00-\x7f]"
)
"""An element of an array that is an integer below 2**21: its tag, its size and its value."""


@dataclass(frozen=True, slots=True)
class _Field:
    name: str
    kind: "Callable[[Value], str] | Mapping[int, _Field]"
    """Converter of a scalar to JSON text, or the fields of a nested message."""
    is_repeated: bool = False


def _text(value: Value) -> str:
    return encode_basestring(protobuf.raw(value).decode("utf-8", "replace"))


def _hex(value: Value) -> str:
    return f'"{protobuf.raw(value).hex()}"'


def _base64(value: Value) -> str:
    return f'"{b64encode(protobuf.raw(value)).decode()}"'


def _number(value: Value) -> str:
    return str(protobuf.signed(value))


def _unsigned(value: Value) -> str:
    return f'"{_integer(value)}"'


def _int64(value: Value) -> str:
    return f'"{protobuf.signed(value)}"'


def _bool(value: Value) -> str:
    return "true" if protobuf.signed(value) else "false"


def _double(value: Value) -> str:
    number: float = _DOUBLE.unpack(_U64.pack(_integer(value)))[0]
    if isfinite(number):
        return repr(number)
    if isnan(number):
        return '"NaN"'
    return '"Infinity"' if number > 0 else '"-Infinity"'


def _integer(value: Value) -> int:
    if isinstance(value, bytes):
        raise ValueError("expected a number, got bytes")  # noqa: TRY004  # bad input
    return value


_ANY: Final[dict[int, _Field]] = {
    1: _Field("stringValue", _text),
    2: _Field("boolValue", _bool),
    3: _Field("intValue", _int64),
    4: _Field("doubleValue", _double),
    7: _Field("bytesValue", _base64),
}
_KEY_VALUE: Final = {1: _Field("key", _text), 2: _Field("value", _ANY)}
_ARRAY: Final = {1: _Field("values", _ANY, is_repeated=True)}
_ANY[5] = _Field("arrayValue", _ARRAY)
_ANY[6] = _Field("kvlistValue", {1: _Field("values", _KEY_VALUE, is_repeated=True)})


def _attributes(name: str = "attributes") -> _Field:
    return _Field(name, _KEY_VALUE, is_repeated=True)


_DROPPED: Final = "droppedAttributesCount"
_EVENT: Final = {
    1: _Field("timeUnixNano", _unsigned),
    2: _Field("name", _text),
    3: _attributes(),
    4: _Field(_DROPPED, _number),
}
_LINK: Final = {
    1: _Field("traceId", _hex),
    2: _Field("spanId", _hex),
    3: _Field("traceState", _text),
    4: _attributes(),
    5: _Field(_DROPPED, _number),
    6: _Field("flags", _number),
}
_SPAN: Final = {
    1: _Field("traceId", _hex),
    2: _Field("spanId", _hex),
    3: _Field("traceState", _text),
    4: _Field("parentSpanId", _hex),
    5: _Field("name", _text),
    6: _Field("kind", _number),
    7: _Field("startTimeUnixNano", _unsigned),
    8: _Field("endTimeUnixNano", _unsigned),
    9: _attributes(),
    10: _Field(_DROPPED, _number),
    11: _Field("events", _EVENT, is_repeated=True),
    12: _Field("droppedEventsCount", _number),
    13: _Field("links", _LINK, is_repeated=True),
    14: _Field("droppedLinksCount", _number),
    15: _Field("status", {2: _Field("message", _text), 3: _Field("code", _number)}),
    16: _Field("flags", _number),
}
_SCOPE: Final = {
    1: _Field("name", _text),
    2: _Field("version", _text),
    3: _attributes(),
    4: _Field(_DROPPED, _number),
}
_SCOPE_SPANS: Final = {
    1: _Field("scope", _SCOPE),
    2: _Field("spans", _SPAN, is_repeated=True),
    3: _Field("schemaUrl", _text),
}
_RESOURCE_SPANS: Final = {
    1: _Field("resource", {1: _attributes(), 2: _Field(_DROPPED, _number)}),
    2: _Field("scopeSpans", _SCOPE_SPANS, is_repeated=True),
    3: _Field("schemaUrl", _text),
}
_REQUEST: Final = {1: _Field("resourceSpans", _RESOURCE_SPANS, is_repeated=True)}


def document(request: bytes) -> dict[str, Any]:
    """Decode an ``ExportTraceServiceRequest`` to a dict; raise `ValueError` if malformed."""
    decoded: dict[str, Any] = json.loads(_message(request, _REQUEST, MAX_DEPTH, {}))
    return decoded


def json_line(request: bytes) -> bytes:
    """Convert an ``ExportTraceServiceRequest`` to a JSON line; raise `ValueError` if malformed."""
    return f"{_message(request, _REQUEST, MAX_DEPTH, {})}\n".encode()


def _message(  # noqa: C901, PLR0912  # inlined, because it runs for every field
    message: bytes, schema: Mapping[int, _Field], depth: int, known: dict[object, str]
) -> str:
    """Return the JSON text of `message`.

    Args:
        known: The texts of the request's attributes and spans so far, most of which repeat.
    """
    if depth <= 0:
        raise ValueError(f"nested more than {MAX_DEPTH} levels deep")
    members: dict[str, str] = {}
    arrays: dict[str, list[str]] = {}
    for number, value in protobuf.fields(message):
        if (field := schema.get(number)) is None:
            continue
        kind = field.kind
        if kind is _KEY_VALUE:
            if (text := known.get((depth, value))) is None:
                text = _message(protobuf.raw(value), _KEY_VALUE, depth - 1, known)
                known[depth, value] = text
        elif kind is _ARRAY:
            text = _array(protobuf.raw(value), depth - 1, known)
        elif kind is _SPAN:
            text = _span(protobuf.raw(value), depth - 1, known)
        elif callable(kind):
            text = kind(value)
        else:
            text = _message(protobuf.raw(value), kind, depth - 1, known)
        if not field.is_repeated:
            members[field.name] = text
        elif field.name in arrays:
            arrays[field.name].append(text)
        else:
            members[field.name], arrays[field.name] = "", [text]
    for name, texts in arrays.items():
        members[name] = f"[{','.join(texts)}]"
    return "{" + ",".join([f'"{name}":{text}' for name, text in members.items()]) + "}"


def _array(array: bytes, depth: int, known: dict[object, str]) -> str:
    """Return the JSON text of an array. Those of a recorded run share most of their integers."""
    items: list[bytes] = _INTEGER_ITEM.findall(array)
    if depth <= 1 or not items or sum(map(len, items)) != len(array):
        return _message(array, _ARRAY, depth, known)
    texts = []
    for item in items:
        if (text := known.get(item)) is None:
            number = 0
            for byte in reversed(item[3:]):
                number = number << 7 | byte & 0x7F
            text = known[item] = f'{{"intValue":"{number}"}}'
        texts.append(text)
    return f'{{"values":[{",".join(texts)}]}}'


def _span(span: bytes, depth: int, known: dict[object, str]) -> str:
    """Return the JSON text of a span. Many differ only in their ids and times."""
    head = _SPAN_HEAD.match(span)
    parent = head and _KIND_AND_PARENT.match(span, head.end() + head[5][0])
    if not head or not parent:
        return _message(span, _SPAN, depth, known)
    rest = span[head.end(4) : parent.start(1)] + span[parent.end() :]
    if (text := known.get(rest)) is None:
        text = known[rest] = _message(rest, _SPAN, depth, known)[1:]
    return (
        f'{{"traceId":"{head[1].hex()}","spanId":"{head[2].hex()}",'
        f'"parentSpanId":"{parent[2].hex()}",'
        f'"startTimeUnixNano":"{_U64.unpack(head[3])[0]}",'
        f'"endTimeUnixNano":"{_U64.unpack(head[4])[0]}",{text}'
    )


def parse_response(message: bytes) -> ExportSuccess:
    """Parse an ``ExportTraceServiceResponse``.

    A malformed body counts as success, because the HTTP status indicated success.
    """
    partial = _object(message).get("partialSuccess")
    if not isinstance(partial, dict):
        return ExportSuccess()
    rejected = str(partial.get("rejectedSpans"))
    is_count = rejected.isascii() and rejected.isdecimal()
    return ExportSuccess(
        int(rejected[:20]) if is_count else 0, _clipped(partial.get("errorMessage"))
    )


def parse_status(message: bytes) -> str:
    """Return the message of a ``google.rpc.Status``, or "" if it has none."""
    return _clipped(_object(message).get("message"))


def _object(message: bytes) -> dict[str, Any]:
    try:
        parsed = json.loads(message)
    except (ValueError, RecursionError):
        return {}
    return parsed if isinstance(parsed, dict) else {}


def _clipped(text: object) -> str:
    return clip(text.encode("utf-8", "replace")) if isinstance(text, str) else ""
