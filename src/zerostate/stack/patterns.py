"""User-supplied regular expressions: RE2 syntax, as in Go, matched in linear time."""

from functools import lru_cache
from typing import Any, Final

import re2

Pattern = Any
"""A compiled RE2 pattern. The library has no type annotations."""

_CACHED_PATTERNS: Final = 256

_TOKEN: Final = re2.compile(
    rb"(?s)\\Q(?P<quoted>.*?)(?:\\E|\z)"
    rb"|\\."
    rb"|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*\]"
    rb"|(?P<group>\((?:\?P?<[^>]*>|\?)?)"
)
"""Quoted text, an escape, a character class or the start of a group."""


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
    except UnicodeEncodeError as error:
        code_point = ord(text[error.start])
        raise ValueError(f"unpaired surrogate U+{code_point:04X}") from error
    except re2.error as error:
        reason = error.args[0]
        raise ValueError(
            reason.decode(errors="replace") if isinstance(reason, bytes) else reason
        ) from error


@lru_cache(maxsize=_CACHED_PATTERNS)
def anchored(text: str) -> str:
    """Convert a TraceQL pattern to the anchored form that all query engines use.

    As in Tempo, the pattern must match the entire value, and a dot matches a newline.

    Raises:
        ValueError: The pattern is invalid; the message gives RE2's reason.
    """
    # Validate it on its own: inside a group, `a)|(b` would be balanced.
    compile_pattern(text)
    body = _TOKEN.sub(_portable_token, text.encode()).decode()
    pattern = f"^(?s:{body})$"
    compile_pattern(pattern)
    return pattern


def full_match(pattern: str, value: str) -> bool:
    """Return whether `value` matches a TraceQL pattern; see `anchored`."""
    # With bytes, the binding does not convert offsets, which takes most of its time.
    return compile_pattern(anchored(pattern)).match(value.encode()) is not None


def escape(text: str) -> str:
    """Return a pattern that matches `text` literally."""
    return str(re2.escape(text))


def _portable_token(token: Any) -> bytes:  # noqa: ANN401 - re2 is untyped
    quoted, group = token.groups()
    if quoted is not None:
        # A `\Q` without `\E` would also quote the closing anchor.
        return rb"\Q" + bytes(quoted) + rb"\E"
    if group not in (None, b"(?"):
        # Captures are unused and slow, and DuckDB's RE2 does not support `(?<name>`.
        return b"(?:"
    return bytes(token.group())
