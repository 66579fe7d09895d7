"""Ranges of time in query parameters, as Tempo's clients write them."""

import re
from typing import Final

from starlette.datastructures import QueryParams

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    first,
    parse_duration_ns,
    parse_int,
    parse_rfc3339_ns,
)
from zerostate.units import NS_PER_S

DEFAULT_SINCE_NS: Final = 3_600 * NS_PER_S
"""The range unless told otherwise: the last hour, as in Tempo."""

_DECIMAL: Final = re.compile(r"([0-9]{1,10})(?:\.([0-9]{1,9})[0-9]*)?", re.ASCII)


def range_ns(
    params: QueryParams, now_ns: int, start_name: str = "start", end_name: str = "end"
) -> tuple[int, int]:
    """Return the range from ``start`` to ``end``, or that of ``since`` until now."""
    start, end, since = (first(params, one) for one in (start_name, end_name, "since"))
    end_ns = now_ns if end is None else _moment_ns(*end)
    since_ns = DEFAULT_SINCE_NS if since is None else parse_duration_ns(*since)
    start_ns = max(0, min(end_ns, now_ns) - since_ns)
    if start is not None:
        start_ns = _moment_ns(*start)
    if end_ns <= start_ns:
        raise not_a_range(str(start_ns), str(end_ns), start_name, end_name)
    return start_ns, end_ns


def not_a_range(
    start: str, end: str, start_name: str = "start", end_name: str = "end"
) -> InvalidQueryError:
    """Return the error for an end that does not come after the start."""
    return InvalidQueryError(
        f"parameter '{start_name}' must be before '{end_name}', is {start}, "
        f"not before {end}"
    )


def decimal_ns(text: str) -> int | None:
    """Return seconds, with a fraction or without, in nanoseconds; None for other text."""
    found = _DECIMAL.fullmatch(text)
    if found is None:
        return None
    return int(found[1]) * NS_PER_S + int((found[2] or "").ljust(9, "0"))


def _moment_ns(name: str, text: str) -> int:
    """Return a time in seconds, with a fraction or without, nanoseconds or RFC 3339."""
    seconds_ns = decimal_ns(text)
    if seconds_ns is not None:
        return seconds_ns
    if text.isascii() and text.isdigit():
        return parse_int(name, text, 0, MAX_TIME_NS)
    return parse_rfc3339_ns(name, text)
