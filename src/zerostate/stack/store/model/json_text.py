"""Lossless JSON encoding of attributes.

Attributes are encoded as a plain object, so that any tool can read them. Values that
JSON cannot represent are tagged: ``{"$bytes": "AP8="}``, ``{"$double": "NaN"}``. A
leading ``$`` in a user's key is escaped by doubling it.
"""

import base64
import json
import math
from json.encoder import encode_basestring
from typing import Final

import msgspec

from zerostate.stack.otlp import (
    AnyValue,
    Attributes,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    ValueMap,
)

_BYTES: Final = "$bytes"
_DOUBLE: Final = "$double"


def attributes_text(attributes: Attributes) -> str:
    """Encode `attributes` as a JSON object, preserving order and duplicate keys."""
    return object_text([member_text(key, value) for key, value in attributes])


def object_text(members: list[str]) -> str:
    return "{" + ",".join(members) + "}"


def member_text(key: str, value: AnyValue) -> str:
    return f"{key_text(key)}:{value_text(value)}"


def key_text(key: str) -> str:
    return encode_basestring("$" + key if key.startswith("$") else key)


def value_text(value: AnyValue) -> str:  # noqa: PLR0911  # one per type
    match value:
        case str():
            return encode_basestring(value)
        case float():
            if math.isfinite(value):
                return repr(value)
            return f'{{"{_DOUBLE}":"{value}"}}'
        case bytes():
            return f'{{"{_BYTES}":"{base64.b64encode(value).decode()}"}}'
        case tuple():
            return "[" + ",".join(map(value_text, value)) + "]"
        case ValueMap(entries):
            return attributes_text(entries)
        case _:
            return json.dumps(value)


_decode_flat: Final = msgspec.json.Decoder(dict[str, str | int | float | bool]).decode


def attributes_from_text(text: str) -> Attributes:
    # Most objects have only scalars under unique keys that need no unescaping.
    if '"$' not in text:
        try:
            flat = _decode_flat(text)
        except msgspec.DecodeError:
            pass
        else:
            if len(flat) == text.count('":'):
                return tuple(flat.items())
    value = _decode(text)
    return value.entries if isinstance(value, ValueMap) else ()


def value_from_text(text: str) -> AnyValue:
    return _from_json(_decode(text))


def _from_pairs(pairs: list[tuple[str, object]]) -> AnyValue:
    if len(pairs) == 1:
        [(key, value)] = pairs
        if key == _BYTES:
            return base64.b64decode(str(value))
        if key == _DOUBLE:
            return float(str(value))
    return ValueMap(
        tuple([(key.removeprefix("$"), _from_json(value)) for key, value in pairs])
    )


_decode: Final = json.JSONDecoder(object_pairs_hook=_from_pairs).decode


def _from_json(value: object) -> AnyValue:
    if isinstance(value, list):
        return tuple(map(_from_json, value))
    return value  # type: ignore[return-value]  # the other JSON types are AnyValue


def resource_text(resource_spans: ResourceSpans) -> str:
    resource = resource_spans.resource
    return _encode_origin(
        resource.attributes,
        resource.dropped_attributes_count,
        resource_spans.schema_url,
    )


def scope_text(scope_spans: ScopeSpans) -> str:
    scope = scope_spans.scope
    return _encode_origin(
        scope.attributes,
        scope.dropped_attributes_count,
        scope_spans.schema_url,
        name=scope.name,
        version=scope.version,
    )


def _encode_origin(
    attributes: Attributes, dropped: int, schema_url: str, **strings: str
) -> str:
    members = [member_text(key, text) for key, text in strings.items() if text]
    if attributes:
        members.append(f'"attributes":{attributes_text(attributes)}')
    if dropped:
        members.append(f'"dropped_attributes":{dropped}')
    if schema_url:
        members.append(member_text("schema_url", schema_url))
    return object_text(members)


def resource_from_text(text: str) -> tuple[Resource, str]:
    fields = dict(attributes_from_text(text))
    resource = Resource(_attributes(fields), _dropped(fields))
    return resource, str(fields.get("schema_url", ""))


def scope_from_text(text: str) -> tuple[Scope, str]:
    fields = dict(attributes_from_text(text))
    scope = Scope(
        str(fields.get("name", "")),
        str(fields.get("version", "")),
        _attributes(fields),
        _dropped(fields),
    )
    return scope, str(fields.get("schema_url", ""))


def _attributes(fields: dict[str, AnyValue]) -> Attributes:
    attributes = fields.get("attributes")
    return attributes.entries if isinstance(attributes, ValueMap) else ()


def _dropped(fields: dict[str, AnyValue]) -> int:
    dropped = fields.get("dropped_attributes", 0)
    return dropped if isinstance(dropped, int) else 0
