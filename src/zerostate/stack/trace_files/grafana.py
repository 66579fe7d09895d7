"""Conversion of Grafana's trace downloads to current OTLP/JSON.

Grafana uses the ``instrumentationLibrary`` field names from before OTLP 0.15, and
rebuilds attribute values from JavaScript values.
"""

import json
from typing import Any, Final

from zerostate.stack.otlp.json_codec.json_fields import (
    INT64_MAX,
    INT64_MIN,
    as_list,
    as_object,
    field,
)

_LEGACY_SCOPES: Final = "instrumentationLibrarySpans"
_TRACE_ID_DIGITS: Final = 32


def upgrade_resource_spans(group: object) -> object:
    """Return a ``ResourceSpans`` object in the current format, modifying it in place."""
    if (
        not isinstance(group, dict)
        or field(group, "scopeSpans")
        or not field(group, _LEGACY_SCOPES)
    ):
        return group
    _repair_values(group)
    scopes = [as_object(raw, _LEGACY_SCOPES) for raw in as_list(group, _LEGACY_SCOPES)]
    group["scopeSpans"] = [
        {"scope": field(scope, "instrumentationLibrary"), **scope} for scope in scopes
    ]
    return group


def _repair_values(root: object) -> None:
    pending: list[Any] = [root]
    while pending:
        node = pending.pop()
        match node:
            case list():
                pending += node
            case {"stringValue": dict(mapping)}:
                node["stringValue"] = json.dumps(mapping, ensure_ascii=False)
            # Every whole number is written as an integer, whatever its size.
            case {"intValue": int(n) | float(n)} if not INT64_MIN <= n <= INT64_MAX:
                node["doubleValue"] = node.pop("intValue")
            case dict():
                # The 64-bit trace ids of links are not padded.
                trace_id = node.get("traceId")
                if isinstance(trace_id, str) and len(trace_id) == _TRACE_ID_DIGITS // 2:
                    node["traceId"] = trace_id.zfill(_TRACE_ID_DIGITS)
                pending += node.values()
