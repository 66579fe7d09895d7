"""Which web pages may send spans: origins as an operator writes them."""

import re
from collections.abc import Iterable
from typing import Final

ORIGINS_VARIABLE: Final = "ZEROSTATE_CORS_ORIGINS"
"""Environment variable with the allowed origins, for when no option names any."""

_ORIGIN: Final = re.compile(r"\*|null|[a-z][a-z0-9+.-]*://[^\s/?#@,]+")
"""RFC 6454, section 6.2, with ``*`` for any characters."""


def split_origins(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the origins in `texts`, separated there by commas or white space."""
    return tuple(
        origin.lower()
        for text in texts
        for origin in re.split(r"[\s,]+", text)
        if origin
    )


def origin_problems(origins: Iterable[str]) -> list[str]:
    """Return what is wrong with `origins`."""
    return [
        f"{origin!r} is no origin; write scheme, host and port as in "
        "http://localhost:3000, with no slash at the end"
        for origin in origins
        if not _ORIGIN.fullmatch(origin)
    ]


def origins_pattern(origins: Iterable[str]) -> str:
    """Return a regular expression for the whole of an allowed ``Origin`` header."""
    return "|".join(re.escape(origin).replace(r"\*", ".*") for origin in origins)
