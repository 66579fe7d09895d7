"""Names and times as OTLP can carry them, whatever the caller gave."""

from time import time_ns
from typing import Final

from zerostate.telemetry.truncation import CutText

_MAX_NS: Final = 2**64 - 1
"""Largest time that OTLP carries (fixed64)."""


def as_time_ns(time: object) -> int:
    """Return `time` as OTLP can carry it; what is no time at all becomes now."""
    if isinstance(time, int | float):
        try:
            return min(max(int(time), 0), _MAX_NS)
        except (ValueError, OverflowError):  # NaN, infinity
            pass
    return time_ns()


def as_text(value: object) -> str:
    """Return `value` if it is a plain string, else its text; never raises."""
    if type(value) is str or (isinstance(value, str) and type(value) is CutText):
        return value
    try:
        return str.__str__(value) if isinstance(value, str) else str(value)
    except Exception:  # noqa: BLE001  # their __str__; the text says so
        return "<str() failed>"
