"""The fields of structured log records, which filters address by a dotted path.

Loggers send an object as a map or as JSON text, in an attribute or in the body. Records
are stored as sent, so each backend has SQL that does the same as `has_field`.
"""

import json
import re
from collections.abc import Iterable
from typing import Final, TypeAlias

from zerostate.stack.otlp import AnyValue, LogRecord, ValueMap
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.traceql.tags import TagCondition

FieldPath: TypeAlias = tuple[str, ...]
"""The keys that lead to a value in nested objects."""

OBJECT_START: Final = re.compile(r'^\s*[{]\s*"')
"""Distinguishes JSON from other text, including message templates. Valid in RE2."""

_MAX_AMBIGUOUS_DOTS: Final = 3
"""Each dot that may or may not be part of a key doubles the number of paths."""

_MAX_DEPTH: Final = 16
"""Limits the size of the SQL for a path. Loggers truncate objects at a lower depth."""


def field_paths(key: str) -> list[FieldPath]:
    """Return the paths that a dotted key can mean, since keys may contain dots too."""
    first, *others = key.split(".", _MAX_DEPTH - 1)
    if len(others) > _MAX_AMBIGUOUS_DOTS:
        return [(key,), (first, *others)]
    paths: list[FieldPath] = [(first,)]
    for part in others:
        dotted = [(*path[:-1], f"{path[-1]}.{part}") for path in paths]
        paths = dotted + [(*path, part) for path in paths]
    return paths


def attribute_paths(key: str) -> dict[str, list[FieldPath]]:
    """Return the attributes that can contain the field `key`, and its paths in each."""
    paths: dict[str, list[FieldPath]] = {}
    for attribute, *inner in field_paths(key):
        if inner:
            paths.setdefault(attribute, []).append(tuple(inner))
    return paths


def json_literals(tag: TagCondition) -> list[str]:
    """Return the JSON spellings of the numbers and booleans that `tag` accepts."""
    literals = set()
    for kind, value in tag.typed:
        if kind is not str:
            literals.add(attribute_text(value))
        if kind is float and float(value) == value:
            literals.add(repr(float(value)))
    return sorted(literals)


def has_field(record: LogRecord, tag: TagCondition) -> bool:
    """Return whether a field in the body, or within an attribute, matches `tag`."""
    values = field_values(record.body, field_paths(tag.key))
    paths = attribute_paths(tag.key)
    for key, value in record.attributes:
        if key in paths:
            values += field_values(value, paths[key])
    scalars = (value for value in values if isinstance(value, str | int | float))
    return any(map(tag.accepts, scalars))


def field_values(document: AnyValue, paths: Iterable[FieldPath]) -> list[object]:
    """Return the values at those of `paths` that exist in a map or in JSON text."""
    root = _parse_object(document) if isinstance(document, str) else document
    values = []
    for path in paths:
        value = root
        for key in path:
            members = _members(value.entries) if isinstance(value, ValueMap) else value
            value = members.get(key) if isinstance(members, dict) else None
        if value is not None:
            values.append(value)
    return values


def _parse_object(text: str) -> object:
    if not OBJECT_START.match(text):
        return None
    try:
        return json.loads(text, object_pairs_hook=_members)
    except (ValueError, RecursionError):
        return None


def _members(pairs: Iterable[tuple[str, object]]) -> dict[str, object]:
    """Keep the first value of a repeated key, as both query engines do."""
    members: dict[str, object] = {}
    for key, value in pairs:
        members.setdefault(key, value)
    return members
