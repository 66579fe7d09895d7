"""Time range parsing for ``/api/zs`` and Tempo's metrics routes."""

import re
from collections.abc import Callable
from typing import Final

from starlette.datastructures import QueryParams

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    get_param,
    parse_duration_ns,
    parse_int,
    parse_rfc3339_ns,
)
from zerostate.stack.store.aggregates.span_metrics import minutes_of
from zerostate.units import NS_PER_MS, NS_PER_S, NS_PER_US

DEFAULT_SINCE_NS: Final = 3_600 * NS_PER_S
"""Default range: the last hour, as in Tempo."""

_DECIMAL: Final = re.compile(r"([0-9]{1,10})(?:\.([0-9]{1,9})[0-9]*)?", re.ASCII)
_UNIT_BY_MAX_DIGITS: Final = ((13, NS_PER_MS), (16, NS_PER_US))
"""Timestamp unit by digit count, which is unambiguous for the years 1974 to 2262."""


def parse_time_ns(name: str, text: str) -> int:
    """Parse an RFC 3339 or Unix timestamp (in s, ms, µs or ns) into nanoseconds.

    The unit of a number is inferred from its magnitude.
    """
    if text.isascii() and text.isdigit() and decimal_ns(text) is None:
        for max_digits, unit_ns in _UNIT_BY_MAX_DIGITS:
            if len(text) <= max_digits:
                return min(int(text) * unit_ns, MAX_TIME_NS)
    return parse_tempo_time_ns(name, text)


def bounds_ns(
    params: QueryParams,
    now_ns: int,
    start_name: str = "start",
    end_name: str = "end",
    parse_time: Callable[[str, str], int] = parse_time_ns,
) -> tuple[int, int]:
    """Parse ``start`` and ``end``. ``end`` defaults to now, and ``start`` to ``end - since``."""
    start, end, since = (
        get_param(params, name) for name in (start_name, end_name, "since")
    )
    end_ns = now_ns if end is None else parse_time(*end)
    since_ns = DEFAULT_SINCE_NS if since is None else parse_duration_ns(*since)
    if start is None:
        return max(0, min(end_ns, now_ns) - since_ns), end_ns
    return parse_time(*start), end_ns


def range_ns(
    params: QueryParams,
    now_ns: int,
    start_name: str = "start",
    end_name: str = "end",
    parse_time: Callable[[str, str], int] = parse_time_ns,
) -> tuple[int, int]:
    """Like `bounds_ns`, but reject an empty range."""
    start_ns, end_ns = bounds_ns(params, now_ns, start_name, end_name, parse_time)
    if end_ns <= start_ns:
        raise invalid_range(str(start_ns), str(end_ns), start_name, end_name)
    return start_ns, end_ns


def inclusive_range_ns(params: QueryParams, now_ns: int) -> tuple[int, int]:
    """Return the first and the last nanosecond of a range, as the store's queries expect.

    A range excludes its ``end``. Without that parameter, it includes the present instant.
    """
    start_ns, end_ns = range_ns(params, now_ns)
    return start_ns, end_ns - 1 if get_param(params, "end") else end_ns


def range_minutes(params: QueryParams, start_ns: int, end_ns: int) -> range:
    """Return the minutes of the `bounds_ns` of a request.

    Without ``end``, they include the present instant. A single instant selects its minute.
    """
    excludes_end = get_param(params, "end") and end_ns > start_ns
    return minutes_of(start_ns, end_ns if excludes_end else end_ns + 1)


def invalid_range(
    start: str, end: str, start_name: str = "start", end_name: str = "end"
) -> InvalidQueryError:
    return InvalidQueryError(
        f"parameter '{start_name}' must be before '{end_name}', got {start} and {end}"
    )


def decimal_ns(text: str) -> int | None:
    """Convert decimal seconds to nanoseconds; return None if `text` is not in that form."""
    match = _DECIMAL.fullmatch(text)
    if match is None:
        return None
    return int(match[1]) * NS_PER_S + int((match[2] or "").ljust(9, "0"))


def parse_tempo_time_ns(name: str, text: str) -> int:
    """Parse a timestamp in decimal seconds, integer nanoseconds or RFC 3339."""
    seconds_ns = decimal_ns(text)
    if seconds_ns is not None:
        return seconds_ns
    if text.isascii() and text.isdigit():
        return parse_int(name, text, 0, MAX_TIME_NS)
    return parse_rfc3339_ns(name, text)
