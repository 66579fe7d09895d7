"""Validation and clamping of user-supplied durations."""

from typing import Final

MAX_WAIT_S: Final = 86_400.0
"""Upper limit of any single wait. Locks and sockets reject much larger timeouts."""


def is_seconds(value: object) -> bool:
    """Return whether `value` is a non-negative number, including infinity."""
    return isinstance(value, int | float) and not isinstance(value, bool) and value >= 0


def is_positive_seconds(value: object) -> bool:
    """Return whether `value` is a positive number, including infinity."""
    return is_seconds(value) and value != 0


def wait_s(value: object, default_s: float) -> float:
    """Clamp `value` to [0, `MAX_WAIT_S`]; return `default_s` if it is not a number."""
    if not isinstance(value, int | float) or value != value:  # noqa: PLR0124  # only NaN differs from itself
        return default_s
    return float(min(max(value, 0), MAX_WAIT_S))
