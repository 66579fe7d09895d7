"""Parsing and validation of allowed CORS origins."""

import re
from collections.abc import Iterable
from typing import Final

ORIGINS_VARIABLE: Final = "ZEROSTATE_CORS_ORIGINS"
"""The environment variable for the allowed origins, used if no option sets them."""

_ORIGIN: Final = re.compile(r"\*|null|[a-z][a-z0-9+.-]*://[^\s/?#@,]+")
"""An origin as in RFC 6454, section 6.2, with ``*`` as a wildcard."""


def split_origins(values: Iterable[str]) -> tuple[str, ...]:
    """Split comma- or whitespace-separated origins, and convert them to lower case."""
    return tuple(
        origin.lower()
        for text in values
        for origin in re.split(r"[\s,]+", text)
        if origin
    )


def origin_problems(origins: Iterable[str]) -> list[str]:
    return [
        f"{origin!r} is not a valid origin; expected scheme, host and port without a "
        "trailing slash, such as http://localhost:3000"
        for origin in origins
        if not _ORIGIN.fullmatch(origin)
    ]


def origins_pattern(origins: Iterable[str]) -> str:
    """Return a regular expression that fully matches the allowed ``Origin`` values."""
    return "|".join(re.escape(origin).replace(r"\*", ".*") for origin in origins)
