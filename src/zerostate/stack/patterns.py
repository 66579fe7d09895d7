"""User-supplied regular expressions: RE2 syntax, as in Go, matched in linear time."""

from sys import getsizeof
from typing import Any, Final

import re2

from zerostate._base.caches import memoise

Pattern = Any
"""A compiled RE2 pattern. The library has no type annotations."""

_CACHE_BYTES: Final = 64 * 10**6

_TOKEN: Final = re2.compile(
    rb"(?s)\\Q(?P<quoted>.*?)(?:\\E|\z)"
    rb"|\\."
    rb"|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*\]"
    rb"|(?P<group>\((?:\?P?<[^>]*>|\?)?)"
)
"""Quoted text, an escape, a character class or the start of a group."""


def _size_bytes(value: Pattern) -> int:
    """Estimate the memory of a text, or of a pattern and the automaton that it builds."""
    if isinstance(value, str):
        return getsizeof(value)
    return min(200_000 + 200 * int(value.programsize), int(value.options.max_mem))


@memoise(_CACHE_BYTES, _size_bytes)
def compile_pattern(text: str) -> Pattern:
    """Compile `text` with RE2.

    Raises:
        ValueError: The pattern is invalid; the message gives RE2's reason.
    """
    options = re2.Options()
    options.log_errors = False
    # The library's own cache holds 128 patterns of up to 8 MiB each.
    re2.purge()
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


@memoise(_CACHE_BYTES, _size_bytes)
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
