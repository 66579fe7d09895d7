"""User-supplied regular expressions: RE2 syntax, as in Go, matched in linear time."""

from functools import lru_cache
from typing import Any, Final

import re2

Pattern = Any
"""A compiled RE2 pattern. The library has no type annotations."""

_CACHED_PATTERNS: Final = 256


@lru_cache(maxsize=_CACHED_PATTERNS)
def compile_pattern(text: str) -> Pattern:
    """Compile `text` with RE2.

    Raises:
        ValueError: The pattern is invalid; the message gives RE2's reason.
    """
    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(text, options)
    except re2.error as error:
        reason = error.args[0]
        raise ValueError(
            reason.decode(errors="replace") if isinstance(reason, bytes) else reason
        ) from error
