"""Conversion of the output of Python's ``ConsoleSpanExporter`` to OTLP JSON."""

import re
from datetime import UTC, datetime, timedelta
from typing import Final

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.json_codec.json_fields import (
    JsonObject,
    as_list,
    as_object,
    as_text,
)

_OPEN_STRING: Final = r'"[^"\\\r\n]*(?:\\.[^"\\\r\n]*)*'
"""A JSON string without its closing quote. A stray quote affects only its own line."""

SPAN_START: Final = re.compile(
    rf'\{{\s+"name"\s*:\s*{_OPEN_STRING}"\s*,\s*"context"\s*:\s*\{{'
)
"""The start of an indented span, by which it is found among the other output of a program.

Terminals, editors and web pages change the whitespace, so any kind and amount matches.
"""

_OTHER_SPACE: Final = re.compile(r"[^\S \t\r\n]|\ufeff")
"""Whitespace that JSON does not allow, and the byte-order marks of concatenated files."""
_STRING_OR_OTHER_SPACE: Final = re.compile(
    rf'({_OPEN_STRING}"?)|{_OTHER_SPACE.pattern}'
)

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_STATE_ENTRY: Final = re.compile(r"key=([^,]+), value=(.*?)\}['\"]")


def with_json_whitespace(text: str) -> str:
    """Replace characters such as no-break spaces with spaces, except within strings."""
    if not _OTHER_SPACE.search(text):
        return text
    return _STRING_OR_OTHER_SPACE.sub(lambda match: match[1] or " ", text)


def is_console_span(document: JsonObject) -> bool:
    return {"name", "context", "start_time"} <= document.keys()


def request_of(span: JsonObject) -> JsonObject:
    """Return an export request with one span. The format has no scope and only microseconds.

    Raises:
        OtlpDecodeError: A field has the wrong type, or a timestamp is invalid.
    """
    resource, status = (
        as_object(span.get(key) or {}, key) for key in ("resource", "status")
    )
    events, links = (
        [as_object(each, key) for each in as_list(span, key)]
        for key in ("events", "links")
    )
    converted = {
        **_context(span),
        "parentSpanId": as_text(span, "parent_id").removeprefix("0x"),
        "name": as_text(span, "name"),
        "kind": "SPAN_KIND_" + (as_text(span, "kind").rpartition(".")[2] or "INTERNAL"),
        "startTimeUnixNano": _time_ns(span, "start_time"),
        "endTimeUnixNano": _time_ns(span, "end_time"),
        "status": {
            "code": "STATUS_CODE_" + (as_text(status, "status_code") or "UNSET"),
            "message": as_text(status, "description"),
        },
        "attributes": _pairs(span.get("attributes")),
        "events": [
            {
                "name": as_text(each, "name"),
                "timeUnixNano": _time_ns(each, "timestamp"),
                "attributes": _pairs(each.get("attributes")),
            }
            for each in events
        ],
        "links": [
            {**_context(each), "attributes": _pairs(each.get("attributes"))}
            for each in links
        ],
    }
    # In early versions of the SDK, the resource was only its attributes.
    group = {
        "resource": {"attributes": _pairs(resource.get("attributes", resource))},
        "scopeSpans": [{"spans": [converted]}],
    }
    return {"resourceSpans": [group]}


def _context(owner: JsonObject) -> dict[str, str]:
    context = as_object(owner.get("context") or {}, "context")
    entries = _STATE_ENTRY.findall(as_text(context, "trace_state"))
    return {
        "traceId": as_text(context, "trace_id").removeprefix("0x"),
        "spanId": as_text(context, "span_id").removeprefix("0x"),
        "traceState": ",".join(f"{key}={value}" for key, value in entries),
    }


def _time_ns(owner: JsonObject, key: str) -> int:
    if not (text := as_text(owner, key)):
        return 0
    try:
        return (
            (datetime.fromisoformat(text) - _EPOCH) // timedelta(microseconds=1) * 1_000
        )
    except (ValueError, TypeError) as error:  # TypeError: it has no time zone
        raise OtlpDecodeError(f"{key}: invalid timestamp {text[:40]!r}") from error


def _pairs(attributes: object) -> list[JsonObject]:
    values = as_object(attributes or {}, "attributes")
    return [{"key": key, "value": _value(value)} for key, value in values.items()]


def _value(value: object) -> JsonObject:
    if isinstance(value, list):
        return {"arrayValue": {"values": list(map(_value, value))}}
    if isinstance(value, dict):
        return {"kvlistValue": {"values": _pairs(value)}}
    if isinstance(value, int) and not -(2**63) <= value < 2**63:
        value = str(value)
    names = {
        str: "stringValue",
        bool: "boolValue",
        int: "intValue",
        float: "doubleValue",
    }
    return {} if value is None else {names[type(value)]: value}
