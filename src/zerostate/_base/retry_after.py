"""Parsing of the ``Retry-After`` header."""

import re
from time import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from datetime import datetime

MAX_RETRY_AFTER_S: Final = 3600.0
"""Upper limit for a server-requested delay; a longer one is assumed to be a mistake."""

_HTTP_DATE: Final = re.compile(
    r"[A-Z][a-z]{2}, (\d\d) ([A-Z][a-z]{2}) (\d{4}) (\d\d):(\d\d):(\d\d) GMT"
)
"""IMF-fixdate, which all HTTP servers must send (RFC 9110, section 5.6.7)."""

_DAYS_IN_MONTH: Final = {
    "Jan": 31,
    "Feb": 28,
    "Mar": 31,
    "Apr": 30,
    "May": 31,
    "Jun": 30,
    "Jul": 31,
    "Aug": 31,
    "Sep": 30,
    "Oct": 31,
    "Nov": 30,
    "Dec": 31,
}

_DAYS_BEFORE_1970: Final = 719_163
"""The proleptic Gregorian ordinal of 1970-01-01."""


def parse_retry_after(text: str, now: "datetime | None" = None) -> float | None:
    """Return the delay in a ``Retry-After`` header in seconds, or None if it is invalid.

    `text` is a number of seconds, or an HTTP date relative to `now` (RFC 9110, section
    10.2.3). The delay is clamped to 0..`MAX_RETRY_AFTER_S`.
    """
    text = text.strip()
    if text.isascii() and text.isdigit():
        return min(float(text[:10]), MAX_RETRY_AFTER_S)
    date = _HTTP_DATE.fullmatch(text)
    if date is None:
        return None
    then_s = _unix_s(date)
    if then_s is None:
        return None
    wait_s = then_s - (time() if now is None else now.timestamp())
    return min(max(wait_s, 0.0), MAX_RETRY_AFTER_S)


def _unix_s(date: re.Match[str]) -> int | None:
    # Avoids datetime, which costs 1 MB and cannot be imported lazily: on an exporter
    # thread, a fork would leave the import lock held in the child.
    month = date[2]
    day, year, hour, minute, second = (int(date[n]) for n in (1, 3, 4, 5, 6))
    if month not in _DAYS_IN_MONTH or year < 1:
        return None
    days, is_leap = _DAYS_IN_MONTH[month], _is_leap(year)
    length = days + 1 if month == "Feb" and is_leap else days
    is_time = hour < 24 and minute < 60 and second < 60  # noqa: PLR2004  # clock limits
    if not (1 <= day <= length and is_time):
        return None
    months = list(_DAYS_IN_MONTH)
    month_index = months.index(month)
    days_this_year = sum(_DAYS_IN_MONTH[m] for m in months[:month_index])
    days_this_year += is_leap and month_index > 1
    full_years = year - 1
    leap_days = full_years // 4 - full_years // 100 + full_years // 400
    total = full_years * 365 + leap_days + days_this_year + day - _DAYS_BEFORE_1970
    return ((total * 24 + hour) * 60 + minute) * 60 + second


def _is_leap(year: int) -> bool:
    return year % 4 == 0 and (year % 100 != 0 or year % 400 == 0)
