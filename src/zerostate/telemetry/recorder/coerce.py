"""Coercion of arbitrary names and timestamps to values that OTLP can represent."""

from time import time_ns
from typing import Final

from zerostate.telemetry.sanitising.truncation import TruncatedStr

_MAX_NS: Final = 2**64 - 1
"""Maximum OTLP timestamp (fixed64)."""


def as_time_ns(time: object) -> int:
    """Clamp `time` to the OTLP range; return the current time if it is not a finite number."""
    if type(time) is int and 0 <= time <= _MAX_NS:
        return time
    if isinstance(time, int | float):
        try:
            return min(max(int(time), 0), _MAX_NS)
        except (ValueError, OverflowError):  # NaN, infinity
            pass
    return time_ns()


def as_text(value: object) -> str:
    """Convert `value` to a plain string. Never raises."""
    if type(value) is str or (isinstance(value, str) and type(value) is TruncatedStr):
        return value
    try:
        return str.__str__(value) if isinstance(value, str) else str(value)
    except Exception:  # noqa: BLE001  # user-defined __str__
        return "<str() failed>"
