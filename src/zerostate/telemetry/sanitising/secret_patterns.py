"""Patterns of known secret formats.

`may_hold_secret` is a cheap prefilter that clears most strings with a few substring
searches. Each pattern then checks its trigger words before its regular expression runs.
Quantifiers are possessive where possible, to limit backtracking.
"""

import base64
import binascii
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from zerostate.telemetry.sanitising.assignments import (
    assignment_pattern,
    redact_assignments,
)
from zerostate.telemetry.sanitising.secret_names import (
    NAMES,
    PLACEHOLDER,
    PLURAL_NAMES,
    REDACTED,
    SHORT_NAMES,
    VERDICT,
)

_Replacement = str | Callable[[re.Match[str]], str]

_ASCII_LOWER: Final = {upper: upper + 32 for upper in range(ord("A"), ord("Z") + 1)}


@dataclass(frozen=True, slots=True)
class SecretPattern:
    name: str
    """Name under which redactions are counted."""

    triggers: tuple[str, ...]
    """Lower-case substrings, at least one of which occurs in every match."""

    pattern: re.Pattern[str]

    replacement: _Replacement | None
    """None if `pattern` is an `assignment_pattern`, which runs on lower-cased text
    because case-insensitive matching is about ten times slower.
    """

    def redact(self, text: str, folded: str) -> str:
        """Return `text` with all matches replaced. `folded` is ``fold(text)``."""
        if self.replacement is not None:
            return self.pattern.sub(self.replacement, text)
        is_header = self.name == "header"
        return redact_assignments(self.pattern, text, folded, to_line_end=is_header)


def fold(text: str) -> str:
    """Return `text` in lower case, preserving character offsets."""
    folded = text.lower()
    # Some non-ASCII capitals lower-case to two characters.
    return folded if len(folded) == len(text) else text.translate(_ASCII_LOWER)


def may_hold_secret(text: str) -> bool:  # noqa: PLR0911  # checks are ordered by cost
    """Return False if no pattern can match `text`; True means that a full scan is needed."""
    if find_mark(text) is None:
        return False
    if "AKIA" in text or "ASIA" in text or "AIza" in text:
        return True
    if text.isalnum():
        return False  # an id: all other patterns need punctuation or a space
    if "eyJ" in text or ("://" in text and "@" in text):
        return True
    if "\\" in text and ("\\u00" in text or "\\/" in text):
        return True  # JSON escapes can hide any of the marks below
    if ("_" in text or "-" in text) and any(mark in text for mark in _MARKS):
        return True
    folded = text.lower()
    if "bearer" in folded or "basic" in folded:
        return True
    has_operator = "=" in text or ":" in text or "%3" in text
    return has_operator and any(word in folded for word in _SECRET_WORDS)


find_mark: Final = re.compile(r"[-_ \t%=:IJ]").search
"""Searches for a character that every secret pattern requires: punctuation, a space,
the I of ``AKIA``, ``ASIA`` and ``AIza``, or the J of ``eyJ``. Most names and paths have
none.
"""

_SECRET_WORDS: Final = (
    *("pass", "key", "token", "secret", "authorization", "cookie", "pwd"),
    *("credential", "mnemonic", "phrase", "sig", "jwt"),
)
_MARKS: Final = (
    "gh",
    "github",
    "glpat-",
    "xox",
    "k_live_",
    "k_test_",
    "sk-",
    "PRIVATE KEY",
)


def _without_credentials(match: re.Match[str]) -> str:
    # "Basic" is an ordinary word unless it is followed by an encoded user:password.
    encoded = match[2].rstrip("=")
    try:
        decoded = base64.b64decode(encoded + "=" * (-len(encoded) % 4))
    except binascii.Error:
        return match[0]
    return match[1] + REDACTED if b":" in decoded else match[0]


def _secret_pattern(
    name: str, triggers: str, pattern: str, replacement: _Replacement | None = REDACTED
) -> SecretPattern:
    compiled = re.compile(pattern, re.ASCII)
    return SecretPattern(name, tuple(triggers.split("|")), compiled, replacement)


_QUOTE: Final = r"\\{0,7}+[\"']"
_COLON: Final = rf"{_QUOTE} ?: ?"

PRIVATE_KEY: Final = _secret_pattern(
    "private_key",
    "private key",
    r"(?s:-----BEGIN [A-Z0-9 ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----.*?"
    r"(?:(-----END [A-Z0-9 ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----)|\Z))",
)

SECRET_PATTERNS: Final = (
    PRIVATE_KEY,
    _secret_pattern(
        "header",
        "authorization|cookie",
        assignment_pattern("authorization|cookie"),
        None,
    ),
    _secret_pattern(
        "jwt",
        "eyj",
        # The first part is bounded, because a string may contain many "eyJ" prefixes.
        # If the header is longer, the payload matches instead.
        r"eyJ[A-Za-z0-9_-]{8,1024}+\.[A-Za-z0-9_-]{4,}+(?:\.[A-Za-z0-9_-]*+)?+",
    ),
    _secret_pattern("aws_key", "akia|asia", r"(?:AKIA|ASIA)[A-Z0-9]{16,}+"),
    _secret_pattern(
        "github_token",
        "ghp_|gho_|ghu_|ghs_|ghr_|github_pat_",
        r"gh[pousr]_[A-Za-z0-9]{20,}+|github_pat_[A-Za-z0-9_]{20,}+",
    ),
    _secret_pattern(
        "service_token",
        "glpat-|xox|k_live_|k_test_|aiza|sk-",
        r"glpat-[A-Za-z0-9_-]{16,}+|xox[abeoprs]-[A-Za-z0-9-]{8,}+"
        r"|[srp]k_(?:live|test)_[A-Za-z0-9]{12,}+|AIza[A-Za-z0-9_-]{35,}+"
        r"|(?<![A-Za-z0-9])sk-(?=[A-Za-z_-]{0,256}+[0-9])[A-Za-z0-9_-]{20,}+",
    ),
    _secret_pattern(
        "bearer",
        "bearer",
        # A plain word after "bearer" is prose, unless it is longer than words are.
        r"([Bb][Ee][Aa][Rr][Ee][Rr](?:[ \t]|%20){1,4}+)"
        r"(?![A-Za-z]?[a-z]{0,18}+\.?(?![A-Za-z0-9._~+/=-]))[A-Za-z0-9._~+/=-]{8,}+",
        rf"\1{REDACTED}",
    ),
    _secret_pattern(
        "basic",
        "basic",
        r"([Bb][Aa][Ss][Ii][Cc](?:[ \t]|%20){1,4}+)([A-Za-z0-9+/]{8,}+={0,2}+)",
        _without_credentials,
    ),
    _secret_pattern(
        "assignment",
        "pass|pwd|credential|mnemonic|phrase|key|secret",
        assignment_pattern(NAMES),
        None,
    ),
    # These two cover JSON inside other text, and Python's repr.
    _secret_pattern(
        "quoted_name",
        "pass|keys",
        assignment_pattern(
            rf"(?:{PLURAL_NAMES})(?={_COLON}\[?{_QUOTE})"
            rf"|(?<=[\"']){SHORT_NAMES}(?={_COLON}{_QUOTE}(?!(?:{VERDICT}){_QUOTE}))"
        ),
        None,
    ),
    _secret_pattern(
        "name_value_pair",
        "value\"|value'|value\\",
        assignment_pattern(
            rf"(?:name|key){_COLON}{_QUOTE}(?:[\w.-]{{0,64}}[_.-])?"
            rf"(?:{NAMES}|authorization){_QUOTE}, ?{_QUOTE}value(?={_COLON}{_QUOTE})"
        ),
        None,
    ),
    _secret_pattern(
        "token",
        "token|sig",
        # "unexpected token: x" is prose; "token=x" and '"token": x' are not.
        assignment_pattern(
            "token|(?<=[?&])sig|x-(?:amz|goog)-signature", needs_quote_for_colon=True
        ),
        None,
    ),
    _secret_pattern(
        "url_password",
        "://",
        rf"(://[^\s/:@?#\"']*+:)(?!(?:{PLACEHOLDER})@)[^\s/\"'<>]+(?=@)",
        rf"\1{REDACTED}",
    ),
)
"""All built-in patterns, in matching order: those with the longest matches first."""
