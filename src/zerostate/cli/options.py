"""Shared command-line options and their value parsers."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.cli.parameters import option
from zerostate.errors import ConfigError
from zerostate.units import NS_PER_S, OPTION_UNITS, parse_duration, parse_number

DEFAULT_OTLP_URL: Final = "http://127.0.0.1:4318"
"""Default OTLP/HTTP endpoint of ``zerostate up``."""

DEFAULT_UI_URL: Final = "http://127.0.0.1:16686"
"""Default URL of the web UI and query API of ``zerostate up``."""

URL_VARIABLE: Final = "ZEROSTATE_URL"

Json = Annotated[bool, option("--json", "Print the result as JSON.")]
Yes = Annotated[bool, option("--yes", "Delete without confirmation.")]
DryRun = Annotated[bool, option("--dry-run", "Only show what would be deleted.")]
History = Annotated[
    bool,
    option(
        "--history", "Also delete the text of all incidents whose spans have expired."
    ),
]
StackUrl = Annotated[
    str, option("URL", "URL of the stack's web UI.", envvar=URL_VARIABLE)
]
Verbose = Annotated[bool, option("-v --verbose", "Show a traceback on errors.")]
"""The ``--verbose`` flag. Commands only declare it; `main` checks the arguments on failure."""

JsonLines = Annotated[bool, option("--json", "Print events as JSON lines.")]


class FileFormat(StrEnum):
    OTLP_JSON = "otlp-json"
    OTLP_PROTOBUF = "otlp-protobuf"
    JAEGER = "jaeger"


DataDir = Annotated[
    Path | None,
    option(
        "--data DIR",
        "Directory to store traces in. Default: $XDG_DATA_HOME/zerostate, or"
        " ~/.local/share/zerostate.",
    ),
]


def duration_ns_of(name: str, text: str) -> int:
    """Parse a duration such as ``90s`` or ``1h30m``; raise `ConfigError` naming `name`."""
    try:
        return parse_duration(text, OPTION_UNITS, strict=False)
    except ValueError as error:
        raise ConfigError(f"{name}: {error}") from error


def seconds_of(name: str, text: str) -> int:
    """Parse a duration of at least 1 s in whole seconds; raise `ConfigError` naming `name`."""
    seconds, rest_ns = divmod(duration_ns_of(name, text), NS_PER_S)
    if rest_ns or not seconds:
        raise ConfigError(
            f"{name}: must be a whole number of seconds, at least 1s, got {text[:80]!r}"
        )
    return seconds


def parse_seconds(value: str | float) -> float:
    """Parse a number of seconds, or pass through the option's default.

    Typer's float type accepts ``nan`` and reads ``1.000`` as 1. Negative values are left to
    the command's range check, which determines their error code.
    """
    if not isinstance(value, str):
        return value
    text = value.strip()
    try:
        magnitude = parse_number(text.removeprefix("-"), "a number of seconds")
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error
    return -magnitude if text.startswith("-") else magnitude
