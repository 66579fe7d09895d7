"""The ``Retry-After`` header."""

import re
from time import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from datetime import datetime

MAX_RETRY_AFTER_S: Final = 3600.0
"""Longest wait, in seconds, that a receiver may ask for: beyond it lies a mistake."""

_HTTP_DATE: Final = re.compile(
    r"[A-Z][a-z]{2}, (\d\d) ([A-Z][a-z]{2}) (\d{4}) (\d\d):(\d\d):(\d\d) GMT"
)
"""IMF-fixdate, which all HTTP servers must send (RFC 9110, section 5.6.7)."""

_DAYS_OF_MONTHS: Final = {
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
"""Up to and with 1 January 1970, from 1 January of year 1."""


def parse_retry_after(text: str, now: "datetime | None" = None) -> float | None:
    """Return the seconds that a ``Retry-After`` header asks to wait.

    Args:
        text: Seconds, or an HTTP date (RFC 9110, section 10.2.3).
        now: What a date is counted from.

    Returns:
        From 0 to `MAX_RETRY_AFTER_S`; None if `text` is neither.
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
    # By hand: this runs on an exporting thread, where nothing may be imported (a fork
    # would leave the import's lock held in the child), and datetime costs 1 MB.
    month = date[2]
    day, year, hour, minute, second = (int(date[n]) for n in (1, 3, 4, 5, 6))
    if month not in _DAYS_OF_MONTHS or year < 1:
        return None
    days, is_leap = _DAYS_OF_MONTHS[month], _is_leap(year)
    length = days + 1 if month == "Feb" and is_leap else days
    is_time = hour < 24 and minute < 60 and second < 60  # noqa: PLR2004  # a day's parts
    if not (1 <= day <= length and is_time):
        return None
    months = list(_DAYS_OF_MONTHS)
    before = months.index(month)
    passed = sum(_DAYS_OF_MONTHS[m] for m in months[:before])
    passed += is_leap and before > 1
    full = year - 1
    leap_days = full // 4 - full // 100 + full // 400
    total = full * 365 + leap_days + passed + day - _DAYS_BEFORE_1970
    return ((total * 24 + hour) * 60 + minute) * 60 + second


def _is_leap(year: int) -> bool:
    return year % 4 == 0 and (year % 100 != 0 or year % 400 == 0)
