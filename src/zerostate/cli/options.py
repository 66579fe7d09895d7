"""Options that several commands have, and how their values are read."""

import re
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.errors import ConfigError

DEFAULT_OTLP_URL: Final = "http://127.0.0.1:4318"
"""Where ``zerostate up`` receives OTLP over HTTP."""

DEFAULT_UI_URL: Final = "http://127.0.0.1:16686"
"""Where ``zerostate up`` serves page and query API."""

URL_VARIABLE: Final = "ZEROSTATE_URL"
"""Names the page of the stack that commands ask, unless ``--url`` does."""

_UNITS_S: Final = {
    "s": 1,
    "m": 60,
    "min": 60,
    "h": 3_600,
    "d": 86_400,
    "w": 7 * 86_400,
}
_AGE: Final = re.compile(r"(\d{1,9})\s?(s|min|m|h|d|w)", re.ASCII)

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


def seconds_of(option: str, age: str) -> int:
    """Return how many seconds ``90s``, ``15m``, ``2h``, ``7d`` or ``1w`` are.

    Raises:
        ConfigError: `age` is something else, or 0; names `option`.
    """
    found = _AGE.fullmatch(age.strip())
    if found is None or not int(found[1]):
        raise ConfigError(
            f"{option}: {age[:80]!r} is not a time such as 90s, 15m or 7d"
        )
    return int(found[1]) * _UNITS_S[found[2]]
