"""The attributes by which a query selects given time series or log records."""

import json
from collections.abc import Iterable, Mapping
from typing import Final

from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS
from zerostate.trace_analysis.reading.tables.conventions import OBJECT_NAME, first_of

_FIELDS: Final = ("environment", "namespace", "instance", "process", "host", "version")
_ORIGIN_KEYS: Final = [key for field in _FIELDS for key in ORIGIN_KEYS[field]]
_IDENTITY_KEYS: Final = (*_ORIGIN_KEYS, "k8s.container.name", OBJECT_NAME)

# The routes reject a longer filter.
_MAX_ATTRIBUTES: Final = 32
_MAX_CHARS: Final = 4_096


def identity_of(resource: Mapping[str, object]) -> dict[str, str]:
    """Return the attributes that tell a resource from the others of its service."""
    values = {key: first_of(resource, (key,)) for key in _IDENTITY_KEYS}
    return {key: value for key, value in values.items() if value}


def shared_attributes(members: Iterable[Mapping[str, str]]) -> dict[str, str]:
    """Return the attributes that have one value in all members, in the first one's order."""
    first, *others = list(members) or [{}]
    return {k: v for k, v in first.items() if all(e.get(k) == v for e in others)}


def attribute_filter(attributes: Mapping[str, str]) -> str:
    """Encode attributes as JSON for a query's ``attributes`` parameter, dropping any excess.

    The result is '' if none remain.
    """
    items = list(attributes.items())[:_MAX_ATTRIBUTES]
    while len(text := json.dumps(dict(items), ensure_ascii=False)) > _MAX_CHARS:
        items.pop()
    return text if items else ""
