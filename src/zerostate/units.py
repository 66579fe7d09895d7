"""Units of money and time, and parsers for user-supplied numbers."""

import math
import re
from collections.abc import Mapping
from typing import Final, NewType

Minor = NewType("Minor", int)
"""An amount in the smallest currency unit, such as wei on Ethereum."""

NS_PER_S: Final = 1_000_000_000

NS_PER_US: Final = 1_000

NS_PER_MS: Final = 1_000_000

_DAY_NS: Final = 86_400 * NS_PER_S

GO_UNITS: Final = {
    "ns": 1,
    # The micro sign and the Greek letter look alike.
    **dict.fromkeys(("us", "µs", "\u03bcs"), NS_PER_US),
    "ms": NS_PER_MS,
    "s": NS_PER_S,
    "m": 60 * NS_PER_S,
    "h": 3_600 * NS_PER_S,
}
"""Duration units of Go, and therefore of the Collector, in nanoseconds."""

QUERY_UNITS: Final = GO_UNITS | {"d": _DAY_NS, "w": 7 * _DAY_NS}
"""Duration units of TraceQL and of HTTP parameters."""

RULE_UNITS: Final = QUERY_UNITS | {"y": 365 * _DAY_NS}
"""Duration units of alert rules, a superset of those of Prometheus."""

OPTION_UNITS: Final = RULE_UNITS | {
    name: RULE_UNITS[name[0]]
    for word in ("sec", "second", "min", "minute", "hour", "day", "week", "year")
    for name in (word, f"{word}s")
}
"""Duration units of command-line options."""

_GO_TERM: Final = re.compile(r"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)([^\W\d_]+)")
_TYPED_TERM: Final = re.compile(r"((?:[\d_]|\W)++)([^\W\d_]*)")
_DIGIT_SEPARATOR: Final = r"[\s'\u2019]"
_SCIENTIFIC: Final = r"(?:\d+(?:\.\d*)?|\.\d+)[eE][-+]?\d{1,3}"
_AMBIGUOUS: Final = r"[1-9]\d{0,2}[.,]\d{3}"
_MAX_NUMBER_CHARS: Final = 80


def parse_duration(text: str, units: Mapping[str, int], *, strict: bool = True) -> int:
    """Return a non-negative duration such as ``1.5s`` or ``1h30m`` in nanoseconds.

    Args:
        text: The duration. Only ``0`` needs no unit.
        units: The allowed units, in nanoseconds.
        strict: Whether to require Go's grammar, in which a point is always the decimal
            separator. Otherwise spaces are allowed, units are case-insensitive, and
            numbers are read as by `parse_number`.

    Raises:
        ValueError: `text` is malformed or ambiguous.
    """
    terms = text if strict else text.strip()
    if terms == "0":
        return 0
    total_ns = position = 0
    while term := (_GO_TERM if strict else _TYPED_TERM).match(terms, position):
        number, unit = term.groups()
        # A capital M commonly means months, so it is never read as minutes.
        if not strict and unit != "M":
            unit = unit.lower()
        decimal = number if strict else _plain_decimal(number)
        if unit not in units or decimal is None or len(decimal) > _MAX_NUMBER_CHARS:
            break
        total_ns += _scale(decimal, units[unit])
        position = term.end()
    if not terms or position < len(terms):
        raise ValueError(f"{_quote(text)} is not a duration such as 90s, 15m or 1h30m")
    return total_ns


def parse_quantity(text: str, units: Mapping[str, int]) -> int:
    """Return a number with a unit, such as ``1.5 GB``, as a count of the base unit.

    Args:
        text: The quantity; its number is read as by `parse_number`.
        units: The factor of each lowercase unit; ``""`` allows a bare integer.

    Raises:
        ValueError: `text` is malformed or ambiguous.
    """
    term = _TYPED_TERM.fullmatch(text.strip())
    if term and (factor := units.get(term[2].lower())):
        if factor == 1:
            return parse_integer(term[1])
        if decimal := _plain_decimal(term[1]):
            return _scale(decimal, factor)
    raise ValueError(f"{_quote(text)} is not a number with a known unit")


def parse_number(text: str, expected: str = "a number such as 2500 or 1.5") -> float:
    """Return a finite, non-negative number, written in the notation of any locale.

    The decimal separator is a point or a comma. Digits may be grouped with whichever of
    the two is not the decimal separator, or with spaces, apostrophes or underscores.
    `expected` describes the value in error messages.

    Raises:
        ValueError: `text` is malformed, or ambiguous like ``1,500`` and ``1.500``.
    """
    is_scientific = re.fullmatch(_SCIENTIFIC, text.strip())
    decimal = text if is_scientific else _plain_decimal(text)
    if decimal is None or not math.isfinite(float(decimal)):
        raise ValueError(f"{_quote(text)} is not {expected}")
    return float(decimal)


def parse_integer(text: str, expected: str = "a whole number") -> int:
    """Return a non-negative integer, whose digits may be grouped as for `parse_number`.

    Raises:
        ValueError: `text` is malformed, or ambiguous like ``1.000``.
    """
    # Programs print integral floats as 1.000, but not as 1,000.
    is_grouped = re.fullmatch(r"[1-9]\d{0,2},\d{3}", text.strip())
    decimal = _plain_decimal(text.replace(",", "") if is_grouped else text)
    if decimal is None or decimal.partition(".")[2].strip("0"):
        raise ValueError(f"{_quote(text)} is not {expected}")
    return _scale(decimal, 1)


def _plain_decimal(text: str) -> str | None:
    """Return `text` as ASCII digits with an optional point; None if it is malformed.

    Raises:
        ValueError: Its only separator may mark either thousands or decimals.
    """
    typed = text.strip().removeprefix("+")
    if len(typed) > _MAX_NUMBER_CHARS:
        return None
    number = "".join(str(int(char)) if char.isdecimal() else char for char in typed)
    if re.fullmatch(_AMBIGUOUS, number):
        grouped, fractional = re.sub("[.,]", "", number), number.replace(",", ".")
        raise ValueError(
            f"{typed!r} is ambiguous, because {number[-4]!r} can separate thousands or"
            f" decimals: write {grouped} or {_unambiguous(fractional)}"
        )
    for point, group in ((r"\.", ","), (",", r"\.")):
        # Pairs of digits before the last group are the Indian notation: 1,00,000.
        whole = (
            rf"\d*|[1-9]\d*(?:_\d+)+|[1-9]\d{{0,2}}(?:(?:{group}\d{{2,3}})*{group}\d{{3}}"
            rf"|(?:{_DIGIT_SEPARATOR}\d{{3}})+)"
        )
        parts = re.fullmatch(rf"({whole})(?:{point}(\d*))?", number)
        if parts and (parts[1] or parts[2]):
            return re.sub(r"\D", "", parts[1]) + "." + (parts[2] or "")
    return None


def _unambiguous(decimal: str) -> str:
    return decimal.rstrip("0").rstrip(".") if decimal.endswith("0") else f"{decimal}0"


def _scale(decimal: str, factor: int) -> int:
    """Return `decimal` times `factor`, rounded down, without floating-point error."""
    whole, _, fraction = decimal.partition(".")
    divisor: int = 10 ** len(fraction)
    return int(whole + fraction) * factor // divisor


def _quote(text: str) -> str:
    return repr(text[:_MAX_NUMBER_CHARS])


def format_duration(duration_ns: int) -> str:
    """Format a duration with three significant digits, or from a minute on in two units.

    Examples are ``1.24 ms`` and ``30 min 10 s``. The web UI has the same format.
    """
    if duration_ns < 0:
        return f"-{format_duration(-duration_ns)}"
    # Rounding comes first, because it may reach the next unit.
    step_ns = 10 ** max(0, len(str(int(duration_ns))) - 3)
    rounded_ns = (duration_ns + step_ns // 2) // step_ns * step_ns
    if rounded_ns < GO_UNITS["m"]:
        fitting = (unit for unit in ("s", "ms", "µs") if rounded_ns >= GO_UNITS[unit])
        unit = next(fitting, "ns")
        return f"{rounded_ns / GO_UNITS[unit]:g} {unit}"
    minutes, seconds = divmod(int(duration_ns + NS_PER_S // 2) // NS_PER_S, 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{hours} h {minutes} min" if minutes else f"{hours} h"
    return f"{minutes} min {seconds} s" if seconds else f"{minutes} min"
