"""Quick checks that rule out tokens, chat addresses and database addresses in most strings.

They run for every string of every span, so they prefer substring searches to regular expressions,
and first search for a single character, which is faster still.
"""

import re
import string
from collections import defaultdict
from functools import cache
from typing import Final

from zerostate._base.redaction.database_addresses import AFTER_PASSWORD, ORACLE_TOOLS
from zerostate._base.redaction.prefixed_tokens import PREFIXES

_ORACLE_MARKS: Final = ("jdbc:oracle:", *ORACLE_TOOLS)

_TOKEN_PREFIXES: Final = (
    *PREFIXES,
    *(f"gh{kind}_" for kind in "pousr"),
    *("github_pat_", "glpat-", "k_live_", "k_test_", "sk-", "Q~"),
)
"""The prefixes that end in punctuation."""

_MIN_WORD_CHARS: Final = 20
"""Nearly every token has this many consecutive letters, digits, hyphens and underscores."""

_ID_CHARACTERS: Final = "0123456789abcdef-"
"""The characters of UUIDs and hashes, which are the most common long words."""

_LONG_WORD: Final = b"w" * _MIN_WORD_CHARS
_WORD_BYTES: Final = f"{string.ascii_letters}{string.digits}_-".encode()
_SHAPES: Final = bytes(ord("w" if byte in _WORD_BYTES else " ") for byte in range(256))


def may_hold_token(text: str) -> bool:
    """Return whether `text` has the prefix of a token, in or before a long or truncated word."""
    is_base64 = "_" in text and ("whsec_" in text or "_eyJ" in text)
    if is_base64 or "…" in text or "~" in text:
        # Truncation, or the punctuation in some tokens, may leave no long word.
        return "xox" in text or _token_mark().search(text) is not None
    if "x" in text and "xox" in text:
        return True  # Slack's can be short
    if len(text) < _MIN_WORD_CHARS:
        return False
    shapes = text.encode("ascii", "replace").translate(_SHAPES)
    start = shapes.find(_LONG_WORD)
    if start < 0:
        return False
    end = shapes.rfind(_LONG_WORD) + _MIN_WORD_CHARS
    if not text[start:end].strip(_ID_CHARACTERS):
        return False
    return _token_mark().search(text, start - 1, end) is not None


def may_hold_database_address(text: str) -> bool:
    if "@" in text and _after_password().search(text):
        return True
    return "/" in text and contains_any(text, _ORACLE_MARKS)


def may_hold_chat_address(text: str) -> bool:
    return (
        "/bot" in text
        or ("k" in text and "hook" in text)
        or ("T" in text and "s/T" in text)
        or ("E" in text and "s/E" in text)
        or ("y" in text and "ntfy.sh/" in text)
    )


def may_hold_short_option(text: str) -> bool:
    return " -" in text or '"-' in text or "'-" in text or "\t-" in text


def contains_any(text: str, parts: tuple[str, ...]) -> bool:
    for part in parts:  # noqa: SIM110  # faster than a generator
        if part in text:
            return True
    return False


@cache
def _after_password() -> re.Pattern[str]:
    return re.compile(AFTER_PASSWORD, re.ASCII)


@cache
def _token_mark() -> re.Pattern[str]:
    """Compile a search for the marks of tokens that stops only at punctuation and rare letters."""
    # The alternatives of a lookbehind must have equal lengths.
    by_length = defaultdict[int, list[str]](list)
    for prefix in _TOKEN_PREFIXES:
        by_length[len(prefix)].append(re.escape(prefix))
    prefixes = "|".join(f"(?<={'|'.join(each)})" for each in by_length.values())
    # Most punctuation, such as that of a UUID, fails this single comparison.
    ends = "|".join(sorted({re.escape(prefix[-2:]) for prefix in _TOKEN_PREFIXES}))
    return re.compile(
        rf"[-_.~Az](?:KIA|SIA|Iza|sinvite|A(?<=:AA)|(?<={ends})(?:{prefixes}))"
    )
