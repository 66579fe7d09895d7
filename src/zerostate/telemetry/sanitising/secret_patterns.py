"""The shapes that secrets are known to have, in texts and in the names of attributes.

`may_hold_secret` lets a text without secrets pass for a few searches for short words;
then each shape looks for its own triggers before its pattern runs. Quantifiers are
possessive where they could be: no text makes these patterns backtrack far.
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
from zerostate.telemetry.sanitising.secret_names import NAMES, PLACEHOLDER, REDACTED

_Replacement = str | Callable[[re.Match[str]], str]

_ASCII_LOWER: Final = {upper: upper + 32 for upper in range(ord("A"), ord("Z") + 1)}


@dataclass(frozen=True, slots=True)
class Shape:
    """One kind of secret in a text."""

    name: str
    """Under which it is counted."""

    triggers: tuple[str, ...]
    """Lower-case words, one of which is in every folded text that matches."""

    pattern: re.Pattern[str]

    replacement: _Replacement | None
    """None: the pattern is an `assignment_pattern`, for folded text. (A pattern that
    ignores case is some ten times slower.)"""

    def removed(self, text: str, folded: str) -> str:
        """Return `text` with what matches replaced; `folded` is `fold` of it."""
        if self.replacement is not None:
            return self.pattern.sub(self.replacement, text)
        is_header = self.name == "header"
        return redact_assignments(self.pattern, text, folded, to_line_end=is_header)


def fold(text: str) -> str:
    """Return `text` in lower case, each character where it was."""
    folded = text.lower()
    # A few capitals outside of ASCII become two characters.
    return folded if len(folded) == len(text) else text.translate(_ASCII_LOWER)


def may_hold_secret(text: str) -> bool:  # noqa: PLR0911  # one question after the other, cheap ones first
    """Return False if no shape matches `text`; True means: look."""
    if find_mark(text) is None:
        return False
    if "AKIA" in text or "ASIA" in text or "AIza" in text:
        return True
    if text.isalnum():
        return False  # an id: all other shapes need a mark or a space
    if "eyJ" in text or ("://" in text and "@" in text):
        return True
    if "\\" in text and ("\\u00" in text or "\\/" in text):
        return True  # JSON escapes can hide any of the marks below
    if ("_" in text or "-" in text) and any(mark in text for mark in _MARKS):
        return True
    folded = text.lower()
    if "bearer" in folded or "basic" in folded:
        return True
    gives = "=" in text or ":" in text or "%3" in text
    return gives and any(word in folded for word in _GIVEN)


find_mark: Final = re.compile(r"[-_ \t%=:IJ]").search
"""Finds one of the characters that are in whatever a shape matches: marks, spaces, the I
of ``AKIA``, ``ASIA`` and ``AIza``, the J of ``eyJ``. Most names and paths have none."""

_GIVEN: Final = (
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
    # "Basic" is a word like any other unless what follows is user:password.
    coded = match[2].rstrip("=")
    try:
        plain = base64.b64decode(coded + "=" * (-len(coded) % 4))
    except binascii.Error:
        return match[0]
    return match[1] + REDACTED if b":" in plain else match[0]


def _shape(
    name: str, triggers: str, pattern: str, replacement: _Replacement | None = REDACTED
) -> Shape:
    compiled = re.compile(pattern, re.ASCII)
    return Shape(name, tuple(triggers.split("|")), compiled, replacement)


PRIVATE_KEY: Final = _shape(
    "private_key",
    "private key",
    r"(?s:-----BEGIN [A-Z0-9 ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----.*?"
    r"(?:(-----END [A-Z0-9 ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----)|\Z))",
)

SHAPES: Final = (
    PRIVATE_KEY,
    _shape(
        "header",
        "authorization|cookie",
        assignment_pattern("authorization|cookie"),
        None,
    ),
    _shape(
        "jwt",
        "eyj",
        # The first part is bounded, since a text may be full of beginnings. After a
        # longer header, the payload is a beginning too.
        r"eyJ[A-Za-z0-9_-]{8,1024}+\.[A-Za-z0-9_-]{4,}+(?:\.[A-Za-z0-9_-]*+)?+",
    ),
    _shape("aws_key", "akia|asia", r"(?:AKIA|ASIA)[A-Z0-9]{16,}+"),
    _shape(
        "github_token",
        "ghp_|gho_|ghu_|ghs_|ghr_|github_pat_",
        r"gh[pousr]_[A-Za-z0-9]{20,}+|github_pat_[A-Za-z0-9_]{20,}+",
    ),
    _shape(
        "service_token",
        "glpat-|xox|k_live_|k_test_|aiza|sk-",
        r"glpat-[A-Za-z0-9_-]{16,}+|xox[abeoprs]-[A-Za-z0-9-]{8,}+"
        r"|[srp]k_(?:live|test)_[A-Za-z0-9]{12,}+|AIza[A-Za-z0-9_-]{35,}+"
        r"|(?<![A-Za-z0-9])sk-(?=[A-Za-z_-]{0,256}+[0-9])[A-Za-z0-9_-]{20,}+",
    ),
    _shape(
        "bearer",
        "bearer",
        # A plain word after "bearer" is prose, unless it is longer than words are.
        r"([Bb][Ee][Aa][Rr][Ee][Rr](?:[ \t]|%20){1,4}+)"
        r"(?![A-Za-z]?[a-z]{0,18}+\.?(?![A-Za-z0-9._~+/=-]))[A-Za-z0-9._~+/=-]{8,}+",
        rf"\1{REDACTED}",
    ),
    _shape(
        "basic",
        "basic",
        r"([Bb][Aa][Ss][Ii][Cc](?:[ \t]|%20){1,4}+)([A-Za-z0-9+/]{8,}+={0,2}+)",
        _without_credentials,
    ),
    _shape(
        "assignment",
        "pass|pwd|credential|mnemonic|phrase|key|secret",
        assignment_pattern(NAMES),
        None,
    ),
    _shape(
        "token",
        "token|sig",
        # "unexpected token: x" is prose; "token=x" and '"token": x' are not.
        assignment_pattern(
            "token|(?<=[?&])sig|x-(?:amz|goog)-signature", needs_quote_for_colon=True
        ),
        None,
    ),
    _shape(
        "url_password",
        "://",
        rf"(://[^\s/:@?#\"']*+:)(?!(?:{PLACEHOLDER})@)[^\s/\"'<>]+(?=@)",
        rf"\1{REDACTED}",
    ),
)
"""All known shapes, in the order in which they are tried: the longest first."""
