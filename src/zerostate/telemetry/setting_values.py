"""Parsers and formatters for setting values."""

import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from zerostate.units import parse_integer, parse_number

MAX_SHOWN_CHARS: Final = 80
"""Maximum length of an invalid value quoted in a message."""

MIN_DELAY_S: Final = 0.1
"""Delay substituted for 0, which would cause a busy loop."""

_LOG_LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "warning": logging.WARNING,
    "error": logging.ERROR,
    "fatal": logging.CRITICAL,
    "none": logging.CRITICAL + 1,
}
_HTTP_SCHEMES: Final = ("http", "https")
_MS_PER_S: Final = 1000.0


def quoted(text: str) -> str:
    """Return `text` quoted for a message, on one line and of limited length."""
    return repr(text[:MAX_SHOWN_CHARS])


def parse_spool_dir(text: str) -> Path:
    """Return `text` as a path after verifying that a spool can be opened there.

    Raises:
        ConfigError: The spool cannot be opened.
    """
    from zerostate.telemetry.export.destination import SpoolConfig  # noqa: PLC0415  # rarely needed
    from zerostate.telemetry.export.spool import Spool  # noqa: PLC0415  # rarely needed

    # Open it now, so that an invalid variable cannot crash the application later.
    Spool(SpoolConfig(directory=text), "otlp").close()
    return Path(text)


def is_http_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        port_is_valid = parts.port is None or parts.port > 0
    except ValueError:
        return False
    return parts.scheme in _HTTP_SCHEMES and bool(parts.hostname) and port_is_valid


def is_number(value: object) -> bool:
    """Return whether `value` is an int or a float, excluding bool."""
    return isinstance(value, int | float) and not isinstance(value, bool)


def parse_boolean(text: str) -> bool:
    """Parse ``true`` or ``false`` in any case; raise `ValueError` for anything else."""
    if text.lower() not in {"true", "false"}:
        raise ValueError(f"{quoted(text)} is neither true nor false")
    return text.lower() == "true"


def parse_disabled(text: str) -> bool:
    """Parse OTEL_SDK_DISABLED and return whether tracing is enabled."""
    return not parse_boolean(text)


def one_of(choices: tuple[str, ...]) -> Callable[[str], str]:
    """Return a parser that accepts `choices` in any case; others raise `ValueError`."""

    def parse(text: str) -> str:
        if text.lower() not in choices:
            raise ValueError(f"{quoted(text)} is not one of {', '.join(choices)}")
        return text.lower()

    return parse


def parse_log_level(text: str) -> int:
    """Parse a `logging` level name; raise `ValueError` if it is unknown."""
    return _LOG_LEVELS[one_of(tuple(_LOG_LEVELS))(text)]


def parse_count(text: str) -> int:
    count = parse_integer(text, "a positive integer")
    if count < 1:
        raise ValueError(f"{quoted(text)} is not a positive integer")
    return count


def _parse_ms(text: str) -> float:
    return parse_number(text, "a number of milliseconds") / _MS_PER_S


def parse_timeout(max_s: float) -> Callable[[str], float]:
    """Return a parser that converts milliseconds to seconds, capped at `max_s`.

    0 means no limit, as the OpenTelemetry specification requires.
    """

    def parse(text: str) -> float:
        return min(_parse_ms(text) or max_s, max_s)

    return parse


def parse_delay(max_s: float) -> Callable[[str], float]:
    """Return a parser that converts milliseconds to seconds, capped at `max_s`."""

    def parse(text: str) -> float:
        return min(_parse_ms(text) or MIN_DELAY_S, max_s)

    return parse


def as_ms(seconds: float) -> str:
    """Format `seconds` as milliseconds, the unit of ``OTEL_*`` variables."""
    return f"{seconds * _MS_PER_S:g}"
