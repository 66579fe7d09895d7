"""Attributes as JSON text that gives back exactly what went in.

A plain object, so that any tool can read it. What JSON has no type for is an object of
its own: ``{"$bytes": "AP8="}``, ``{"$double": "NaN"}``. A key of the sender's that begins
with ``$`` gets a second one.
"""

import base64
import json
import math
from json.encoder import encode_basestring
from typing import Final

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
    """Return `attributes` as an object, in their order, duplicates included."""
    return object_text([member_text(key, value) for key, value in attributes])


def object_text(members: list[str]) -> str:
    """Return the object of some `member_text`."""
    return "{" + ",".join(members) + "}"


def member_text(key: str, value: AnyValue) -> str:
    """Return one attribute as a member of an object."""
    return f"{key_text(key)}:{value_text(value)}"


def key_text(key: str) -> str:
    """Return an attribute's key as a member's name."""
    return encode_basestring("$" + key if key.startswith("$") else key)


def value_text(value: AnyValue) -> str:  # noqa: PLR0911  # one a type
    """Return an attribute's value as JSON."""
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


def attributes_from_text(text: str) -> Attributes:
    """Return what `attributes_text` was given."""
    value = json.loads(text, object_pairs_hook=_from_pairs)
    return value.entries if isinstance(value, ValueMap) else ()


def value_from_text(text: str) -> AnyValue:
    """Return what `value_text` was given."""
    return _from_json(json.loads(text, object_pairs_hook=_from_pairs))


def _from_pairs(pairs: list[tuple[str, object]]) -> AnyValue:
    if len(pairs) == 1:
        [(key, value)] = pairs
        if key == _BYTES:
            return base64.b64decode(str(value))
        if key == _DOUBLE:
            return float(str(value))
    return ValueMap(
        tuple((key.removeprefix("$"), _from_json(value)) for key, value in pairs)
    )


def _from_json(value: object) -> AnyValue:
    if isinstance(value, list):
        return tuple(map(_from_json, value))
    return value  # type: ignore[return-value]  # JSON's other types are AnyValue's


def resource_text(resource_spans: ResourceSpans) -> str:
    """Return a resource and its schema."""
    resource = resource_spans.resource
    return _described(
        resource.attributes,
        resource.dropped_attributes_count,
        resource_spans.schema_url,
    )


def scope_text(scope_spans: ScopeSpans) -> str:
    """Return a scope and its schema."""
    scope = scope_spans.scope
    return _described(
        scope.attributes,
        scope.dropped_attributes_count,
        scope_spans.schema_url,
        name=scope.name,
        version=scope.version,
    )


def _described(
    attributes: Attributes, dropped: int, schema_url: str, **texts: str
) -> str:
    members = [member_text(key, text) for key, text in texts.items() if text]
    if attributes:
        members.append(f'"attributes":{attributes_text(attributes)}')
    if dropped:
        members.append(f'"dropped_attributes":{dropped}')
    if schema_url:
        members.append(member_text("schema_url", schema_url))
    return object_text(members)


def resource_from_text(text: str) -> tuple[Resource, str]:
    """Return the resource and the address of its schema."""
    known = dict(attributes_from_text(text))
    resource = Resource(_attributes(known), _dropped(known))
    return resource, str(known.get("schema_url", ""))


def scope_from_text(text: str) -> tuple[Scope, str]:
    """Return the scope and the address of its schema."""
    known = dict(attributes_from_text(text))
    scope = Scope(
        str(known.get("name", "")),
        str(known.get("version", "")),
        _attributes(known),
        _dropped(known),
    )
    return scope, str(known.get("schema_url", ""))


def _attributes(known: dict[str, AnyValue]) -> Attributes:
    attributes = known.get("attributes")
    return attributes.entries if isinstance(attributes, ValueMap) else ()


def _dropped(known: dict[str, AnyValue]) -> int:
    dropped = known.get("dropped_attributes", 0)
    return dropped if isinstance(dropped, int) else 0
