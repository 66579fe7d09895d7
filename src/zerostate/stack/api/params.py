"""Strict query parameter parsers. Each error names the malformed parameter."""

import base64
import binascii
import datetime as dt
import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from starlette.requests import Request

from zerostate.errors import InvalidQueryError
from zerostate.ids import parse_trace_id
from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.model import SPAN_ID_BYTES
from zerostate.stack.store import TagCondition
from zerostate.stack.traceql.tokens import surrogate_error
from zerostate.units import NS_PER_S, QUERY_UNITS, parse_duration

MAX_TAGS: Final = 32
"""Maximum tags per search; each is evaluated on every span that passes the other filters."""

MAX_TEXT_CHARS: Final = 4_096

MAX_TIME_NS: Final = 2**63 - 1
"""Maximum timestamp and duration: a signed 64-bit integer, as in Jaeger."""

_RFC3339: Final = re.compile(
    r"(\d{4}-\d{2}-\d{2})[Tt](\d{2}:\d{2}:\d{2})(?:\.(\d{1,9}))?([Zz]|[-+]\d{2}:\d{2})",
    re.ASCII,
)
_TRUE: Final = frozenset(("true", "t", "1"))
_FALSE: Final = frozenset(("false", "f", "0"))
_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
_KINDS: Final = {kind.name.lower(): int(kind) for kind in SpanKind}


def bounded(name: str, text: str) -> str:
    if len(text) > MAX_TEXT_CHARS:
        raise InvalidQueryError(
            f"parameter '{name}' is longer than {MAX_TEXT_CHARS} characters"
        )
    return text


async def read_body(request: Request, max_bytes: int) -> bytes:
    body = bytearray()
    async for part in request.stream():
        body += part
        if len(body) > max_bytes:
            raise InvalidQueryError(
                f"the body exceeds the limit of {max_bytes:,} bytes"
            )
    return bytes(body)


def parse_int(name: str, text: str, lowest: int, highest: int) -> int:
    """Parse a decimal integer between `lowest` and `highest`, inclusive."""
    if re.fullmatch(r"[0-9]{1,19}", text, re.ASCII):
        number = int(text)
        if lowest <= number <= highest:
            return number
    raise InvalidQueryError(
        f"parameter '{name}' must be an integer from {lowest} to {highest}, "
        f"got {text[:80]!r}"
    )


def parse_bool(name: str, text: str) -> bool:
    """Parse a boolean in Go syntax: true, t or 1; false, f or 0."""
    lower = text.lower()
    if lower not in _TRUE | _FALSE:
        raise InvalidQueryError(
            f"parameter '{name}' must be true or false, got {text[:80]!r}"
        )
    return lower in _TRUE


def parse_duration_ns(name: str, text: str) -> int:
    """Parse a non-negative Go duration (``1.5ms``, ``1h30m``), or Prometheus days and weeks."""
    with suppress(ValueError):
        if (duration_ns := parse_duration(text, QUERY_UNITS)) <= MAX_TIME_NS:
            return duration_ns
    raise InvalidQueryError(
        f"parameter '{name}' must be a duration such as 1.5ms or 2s, got {text[:80]!r}"
    )


def parse_rfc3339_ns(name: str, text: str) -> int:
    """Parse an RFC 3339 timestamp into Unix nanoseconds without losing precision."""
    # A '+' that was not percent-encoded arrives as a space.
    match = _RFC3339.fullmatch(text.replace(" ", "+"))
    if match is None:
        raise _invalid_time(name, text)
    zone = "+00:00" if match[4] in "Zz" else match[4]
    try:
        moment = dt.datetime.fromisoformat(f"{match[1]}T{match[2]}{zone}")
        whole_s = (moment - _EPOCH) // dt.timedelta(seconds=1)
    except (ValueError, OverflowError) as error:
        raise _invalid_time(name, text) from error
    return max(0, whole_s * NS_PER_S + int((match[3] or "0").ljust(9, "0")))


def parse_kind(name: str, text: str) -> int:
    """Parse a case-insensitive span kind name into its number."""
    kind = _KINDS.get(text.lower().removeprefix("span_kind_"))
    if kind is None:
        raise InvalidQueryError(
            f"parameter '{name}' must be one of {', '.join(_KINDS)}, got {text[:80]!r}"
        )
    return kind


def parse_trace(name: str, text: str) -> bytes:
    """Parse a trace id in hex or, as in Jaeger's v3 API, base64."""
    try:
        return bytes.fromhex(parse_trace_id(text))
    except ValueError:
        pass
    # Like proto3 JSON, accept both alphabets, with or without padding.
    padded = text + "=" * (-len(text) % 4)
    try:
        decoded = base64.b64decode(padded, altchars="-_", validate=True)
    except (binascii.Error, ValueError):
        decoded = b""
    if len(decoded) != 16 or not any(decoded):  # noqa: PLR2004 - bytes of a trace id
        raise InvalidQueryError(
            f"parameter '{name}' must be a trace id of 1 to 32 hex digits, "
            f"got {text[:80]!r}"
        )
    return decoded


def parse_span_id(name: str, text: str) -> bytes:
    try:
        span_id = bytes.fromhex(bounded(name, text).lower().removeprefix("0x"))
    except ValueError:
        span_id = b""
    if len(span_id) != SPAN_ID_BYTES:
        raise InvalidQueryError(f"parameter '{name}' must be 16 hex digits")
    return span_id


def parse_tag_map(name: str, text: str) -> Iterable[TagCondition]:
    """Parse a JSON object ``{"key": value}`` into tag conditions.

    A string matches every type that it can be parsed as; a number or boolean matches
    only that type.
    """
    try:
        raw = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise _invalid_tag_map(name) from error
    if not isinstance(raw, dict):
        raise _invalid_tag_map(name)
    return [_condition(name, key, value) for key, value in raw.items()]


def parse_tag_pair(name: str, text: str) -> TagCondition:
    key, colon, value = text.partition(":")
    if not colon or not key:
        raise InvalidQueryError(
            f"parameter '{name}' must be key:value, got {text[:80]!r}"
        )
    return TagCondition.from_text(key, value)


def check_tags(conditions: Iterable[TagCondition]) -> tuple[TagCondition, ...]:
    checked = tuple(conditions)
    if len(checked) > MAX_TAGS:
        raise InvalidQueryError(f"a search can have at most {MAX_TAGS} tags")
    return checked


def get_param(params: Mapping[str, str], *names: str) -> tuple[str, str] | None:
    """Return the name and value of the first non-empty parameter in `names`, or None."""
    for name in names:
        if text := params.get(name):
            return name, bounded(name, text)
    return None


def _condition(name: str, key: str, value: object) -> TagCondition:
    if invalid := surrogate_error(f"{key}{value}"):
        raise InvalidQueryError(f"parameter '{name}': {invalid}")
    if isinstance(value, str):
        return TagCondition.from_text(key, value)
    if isinstance(value, (bool, int, float)):
        return TagCondition.from_value(key, value)
    raise _invalid_tag_map(name)


def _invalid_tag_map(name: str) -> InvalidQueryError:
    return InvalidQueryError(
        f"parameter '{name}' must be a JSON object with scalar values, "
        'such as {"error":"true"}'
    )


def _invalid_time(name: str, text: str) -> InvalidQueryError:
    return InvalidQueryError(
        f"parameter '{name}' must be a time such as 2026-11-22T09:00:00Z, "
        f"got {text[:80]!r}"
    )
