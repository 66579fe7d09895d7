"""Options that several commands have, and how their values are read."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.errors import ConfigError
from zerostate.units import NS_PER_S, OPTION_UNITS, parse_duration, parse_number

DEFAULT_OTLP_URL: Final = "http://127.0.0.1:4318"
"""Where ``zerostate up`` receives OTLP over HTTP."""

DEFAULT_UI_URL: Final = "http://127.0.0.1:16686"
"""Where ``zerostate up`` serves page and query API."""

URL_VARIABLE: Final = "ZEROSTATE_URL"
"""Names the page of the stack that commands ask, unless ``--url`` does."""

Json = Annotated[
    bool, typer.Option("--json", help="Print one JSON object, nothing else.")
]
StackUrl = Annotated[
    str,
    typer.Option(
        metavar="URL", envvar=URL_VARIABLE, help="Address of the stack's page."
    ),
]
Verbose = Annotated[
    bool, typer.Option("-v", "--verbose", help="Show a traceback on errors.")
]
"""Commands only declare it, as ``_verbose``: `main` looks for it when one has failed."""

JsonLines = Annotated[
    bool,
    typer.Option("--json", help="Print JSON objects, one a line, and nothing else."),
]


class FileFormat(StrEnum):
    """What ``--format`` may be."""

    OTLP_JSON = "otlp-json"
    OTLP_PROTOBUF = "otlp-protobuf"
    JAEGER = "jaeger"


def from_home(path: Path | None) -> Path | None:
    """Return `path` with the home directory for a ``~``.

    Shells leave that of ``--data=~/traces`` alone, and so does systemd.
    """
    try:
        return path and path.expanduser()
    except RuntimeError:
        return path


DataDir = Annotated[
    Path | None,
    typer.Option(
        "--data",
        metavar="DIR",
        # The code that opens it reports what is wrong with it, as one JSON object where asked.
        readable=False,
        callback=from_home,
        help="Directory for the traces. Default: $XDG_DATA_HOME/zerostate, or"
        " ~/.local/share/zerostate.",
    ),
]


def duration_ns_of(option: str, text: str) -> int:
    """Return the value of a duration option, such as ``90s`` or ``1h30m``.

    Raises:
        ConfigError: `text` is malformed or ambiguous; names `option`.
    """
    try:
        return parse_duration(text, OPTION_UNITS, strict=False)
    except ValueError as error:
        raise ConfigError(f"{option}: {error}") from error


def seconds_of(option: str, age: str) -> int:
    """Return the value of a duration option that must be whole seconds, at least 1.

    Raises:
        ConfigError: `age` is anything else; names `option`.
    """
    seconds, rest_ns = divmod(duration_ns_of(option, age), NS_PER_S)
    if rest_ns or not seconds:
        raise ConfigError(
            f"{option}: {age[:80]!r} is not a duration of whole seconds, at least 1s"
        )
    return seconds


def parse_seconds(value: str | float) -> float:
    """Return the value, or the default, of an option that takes a number of seconds.

    Typer's own float type accepts ``nan``, and reads ``1.000`` as 1.
    """
    if not isinstance(value, str):
        return value
    try:
        return parse_number(value, "a number of seconds, 0 or more")
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error
