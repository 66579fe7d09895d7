"""The lenient decoder from OTLP/JSON to protobuf messages, for all signals.

It follows the descriptors of the messages, and parses scalars with `json_fields`.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from opentelemetry.proto.common.v1.common_pb2 import (
    AnyValue,
    ArrayValue,
    KeyValue,
    KeyValueList,
)
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData, NumberDataPoint
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.json_codec.json_fields import (
    INT32_MAX,
    INT32_MIN,
    INT64_MAX,
    INT64_MIN,
    UINT32_MAX,
    UINT64_MAX,
    JsonObject,
    as_enum,
    as_id,
    as_list,
    as_object,
    as_values,
    snake_case,
    to_bytes,
    to_double,
    to_int,
    to_text,
)
from zerostate.stack.otlp.model import (
    ITEM_TYPES,
    MAX_RECEIVED_DEPTH,
    TOO_DEEP,
    id_problem,
)
from zerostate.stack.otlp.validation import is_valid_link

_IDS: Final = ("traceId", "spanId", "parentSpanId")

_PLAIN_POINT_KEYS: Final = frozenset(
    ("attributes", "startTimeUnixNano", "timeUnixNano", "asDouble", "asInt")
)

_RANGES: Final = {
    FieldDescriptor.CPPTYPE_INT32: (INT32_MIN, INT32_MAX),
    FieldDescriptor.CPPTYPE_INT64: (INT64_MIN, INT64_MAX),
    FieldDescriptor.CPPTYPE_UINT32: (0, UINT32_MAX),
    FieldDescriptor.CPPTYPE_UINT64: (0, UINT64_MAX),
}

_Message = TypeVar("_Message", bound=Message)

_Parser: TypeAlias = Callable[[object, str], object]
"""Converts a JSON scalar, given the name of its field for error messages."""


class _Field(NamedTuple):
    name: str
    json_name: str
    is_repeated: bool
    message_type: type[Message] | None
    parse: _Parser


class _Conversion(NamedTuple):
    is_metrics: bool
    rejected: list[str] | None


def message_from_json(
    message_type: type[_Message],
    document: JsonObject,
    rejected: list[str] | None = None,
) -> _Message:
    """Convert a parsed request. Invalid ids are left to `validation`.

    Values are truncated at `MAX_RECEIVED_DEPTH`. Metrics follow protobuf's rules: of several
    alternatives, the last one in the schema counts.

    Args:
        message_type: The type of the request.
        document: The request.
        rejected: If given, a malformed span, log record or data point is omitted, and the
            reason is appended to this list.

    Raises:
        OtlpDecodeError: A field is malformed. The message names it.
    """
    conversion = _Conversion(issubclass(message_type, MetricsData), rejected)
    return message_type(**_arguments(message_type, document, "request", 0, conversion))


def _arguments(
    message_type: type,
    raw: object,
    field_name: str,
    depth: int,
    conversion: _Conversion,
) -> dict[str, Any]:
    """Return the constructor arguments of a message inside `depth` arrays and maps."""
    owner = raw if isinstance(raw, dict) else as_object(raw, field_name)
    fields, arguments = _fields(message_type), {}
    depth += message_type is ArrayValue or message_type is KeyValueList
    try:
        for key, value in owner.items():
            if value is None or key not in fields:
                continue
            name, json_name, is_repeated, nested_type, parse = fields[key]
            if key != json_name and owner.get(json_name) is not None:
                continue  # Of both spellings, the standard one counts.
            if is_repeated:
                arguments[name] = _items(fields[key], owner, depth, conversion)
            elif nested_type is None:
                arguments[name] = parse(value, json_name)
            elif depth == MAX_RECEIVED_DEPTH and message_type is AnyValue:
                return {"string_value": TOO_DEEP}
            else:
                arguments[name] = _arguments(
                    nested_type, value, json_name, depth, conversion
                )
    except OtlpDecodeError:
        # A span or link that will be dropped must not fail the entire request.
        if ids := _invalid_ids(message_type, owner):
            return ids
        raise
    if (conversion.is_metrics or message_type is AnyValue) and len(arguments) > 1:
        return _resolve_alternatives(
            fields, arguments, is_metrics=conversion.is_metrics
        )
    return arguments


def _resolve_alternatives(
    fields: dict[str, _Field], arguments: dict[str, Any], *, is_metrics: bool
) -> dict[str, Any]:
    if is_metrics:
        # A constructor keeps the last alternative that it is passed.
        return {name: arguments[name] for name in fields if name in arguments}
    first, second, *_ = (fields[name].json_name for name in arguments)
    raise OtlpDecodeError(f"value: both {first} and {second} are set")


def _items(
    field: _Field, owner: JsonObject, depth: int, conversion: _Conversion
) -> object:
    key, item_type = field.json_name, field.message_type
    if key == "entityRefs" and not conversion.is_metrics:
        return []  # Spans and log records are stored without them.
    if item_type is None:
        return [field.parse(item, key) for item in as_values(owner, key)]
    # In an array attribute, null is an element without a value.
    items = as_values(owner, key) if item_type is AnyValue else as_list(owner, key)
    if item_type is KeyValue:
        return [
            _string_attribute(item)
            or _arguments(KeyValue, item, key, depth, conversion)
            for item in items
        ]
    converted = []
    for item in items:
        try:
            plain = _number_point(item) if item_type is NumberDataPoint else None
            converted.append(
                plain or _arguments(item_type, item, key, depth, conversion)
            )
        except OtlpDecodeError as error:
            if conversion.rejected is None or item_type.__name__ not in ITEM_TYPES:
                raise
            conversion.rejected.append(str(error))
    return converted


def _number_point(raw: Any) -> dict[str, Any] | None:  # noqa: ANN401  # parsed JSON
    """Convert a valid point with only times, a value and ASCII attributes, or return None."""
    try:
        if not raw.keys() <= _PLAIN_POINT_KEYS or ("asInt" in raw) == (
            "asDouble" in raw
        ):
            return None
        attributes = raw.get("attributes", [])
        arguments: dict[str, Any] = {
            "attributes": list(map(_string_attribute, attributes)),
            "start_time_unix_nano": to_int(
                raw.get("startTimeUnixNano", 0), "", 0, UINT64_MAX
            ),
            "time_unix_nano": to_int(raw["timeUnixNano"], "", 0, UINT64_MAX),
        }
        if "asInt" in raw:
            arguments["as_int"] = to_int(raw["asInt"], "", INT64_MIN, INT64_MAX)
        else:
            arguments["as_double"] = to_double(raw["asDouble"], "")
    except (AttributeError, KeyError, TypeError, OtlpDecodeError):
        return None
    is_plain = isinstance(attributes, list) and None not in arguments["attributes"]
    return arguments if is_plain else None


def _string_attribute(raw: Any) -> dict[str, Any] | None:  # noqa: ANN401  # parsed JSON
    """Convert an ASCII attribute, or return None. These make up most of a request."""
    try:
        key, value = raw["key"], raw["value"]
        text = value["stringValue"]
        is_plain = len(value) == 1 and key.isascii() and text.isascii()
    except (AttributeError, KeyError, TypeError):
        return None
    return {"key": key, "value": {"string_value": text}} if is_plain else None


def _invalid_ids(message_type: type[Message], owner: JsonObject) -> dict[str, bytes]:
    """Return the id fields of a span or link if they are invalid, and otherwise nothing."""
    if message_type is Span:
        ids = {snake_case(key): as_id(owner, key) for key in _IDS}
        return ids if id_problem(*ids.values()) else {}
    if message_type is Span.Link:
        ids = {snake_case(key): as_id(owner, key) for key in ("traceId", "spanId")}
        return {} if is_valid_link(*ids.values()) else ids
    return {}


@cache
def _fields(message_type: type) -> dict[str, _Field]:
    """Return the fields of a message by both of their spellings."""
    fields = {}
    empty = message_type()
    for descriptor in empty.DESCRIPTOR.fields:
        name, nested = descriptor.name, descriptor.message_type
        if name.endswith("_strindex"):
            continue  # Reserved for the profiles signal.
        fields[name] = fields[descriptor.json_name] = _Field(
            name,
            descriptor.json_name,
            # The descriptor's attribute for this depends on the version of protobuf.
            hasattr(getattr(empty, name), "extend"),
            GetMessageClass(nested) if nested else None,
            _parser(descriptor),
        )
    return fields


def _parser(descriptor: FieldDescriptor) -> _Parser:
    if limits := _RANGES.get(descriptor.cpp_type):
        return partial(to_int, minimum=limits[0], maximum=limits[1])
    if descriptor.enum_type:
        names = {value.name: value.number for value in descriptor.enum_type.values}
        names |= {name.rpartition("_")[2]: number for name, number in names.items()}
        return lambda raw, key: as_enum({key: raw}, key, names)
    if descriptor.json_name in _IDS:
        return lambda raw, key: as_id({key: raw}, key)
    parsers: dict[int, _Parser] = {
        FieldDescriptor.TYPE_BOOL: _to_bool,
        FieldDescriptor.TYPE_BYTES: to_bytes,
        FieldDescriptor.TYPE_DOUBLE: to_double,
    }
    return parsers.get(descriptor.type, to_text)


def _to_bool(raw: object, field_name: str) -> bool:
    if not isinstance(raw, bool):
        raise OtlpDecodeError(f"{field_name}: expected a boolean")
    return raw
