"""The timestamps that loggers write."""

import re
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple

from zerostate.units import NS_PER_S

_NUMBER: Final = re.compile(r"[0-9]{9,19}(\.[0-9]{1,30})?([eE]\+?[0-9]{1,2})?")
_FRACTION: Final = re.compile(r"(?<=:[0-9]{2})[.,]([0-9]+)")
_YEAR_FIRST: Final = re.compile(r"^([0-9]{4})[/.]([0-9]{2})[/.]")
_ZONE_NAME: Final = re.compile(r"(?<=[+-][0-9]{4}) [A-Z].*|\[[\w/+-]+\]$")
"""The name that Go and Java write after an offset."""
_UTC: Final = re.compile(r" ?(?:UTC|GMT|z)$")

_ACCESS_LOG: Final = "%d/%b/%Y:%H:%M:%S %z"

_MAX_CHARS: Final = 100
_MAX_UNIX_S: Final = 4 * 10**9
"""In 2096. A larger number has a smaller unit than seconds."""
_MIN_UNIX_S: Final = 10**8
"""In 1973. A smaller number is a duration or a count."""


class LogTime(NamedTuple):
    """A time, and whether it lacked a time zone and was read as local time."""

    time_ns: int
    is_local: bool = False


def parse_time(value: object) -> LogTime | None:
    """Read a Unix time in any unit, or a date whose order of day and month is unambiguous."""
    text = str(value).strip()
    if len(text) > _MAX_CHARS:
        return None
    if isinstance(value, float) or _NUMBER.fullmatch(text):
        return _unix_time(Decimal(text))
    fraction = _FRACTION.search(text)
    if (date := _date(_FRACTION.sub("", text))) is None:
        return None
    with suppress(OverflowError, OSError, ValueError):
        if _MIN_UNIX_S <= (whole_s := int(date.timestamp())) < _MAX_UNIX_S:
            rest_ns = int(fraction[1][:9].ljust(9, "0")) if fraction else 0
            return LogTime(whole_s * NS_PER_S + rest_ns, date.tzinfo is None)
    return None


def _unix_time(number: Decimal) -> LogTime | None:
    for per_s in (1, 10**3, 10**6, 10**9):
        if number.is_finite() and _MIN_UNIX_S <= number / per_s < _MAX_UNIX_S:
            return LogTime(int(number * (NS_PER_S // per_s)))
    return None


def _date(text: str) -> datetime | None:
    if ":" not in text:
        return None
    standard = _UTC.sub("Z", _ZONE_NAME.sub("", _YEAR_FIRST.sub(r"\1-\2-", text)))
    with suppress(ValueError):
        return datetime.fromisoformat(re.sub(r" (?=[+-][0-9]{2})", "", standard))
    with suppress(ValueError):
        return datetime.strptime(text, _ACCESS_LOG)  # noqa: DTZ007  # it has %z
    with suppress(ValueError, OverflowError):
        return parsedate_to_datetime(text)
    return None
