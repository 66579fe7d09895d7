"""The masking of credentials in the URLs, headers, settings and commands that errors quote.

Masking takes linear time: a pattern consumes what it scans, or scans a bounded distance.
"""

import re
from typing import Final

from zerostate.trace_analysis.conventions import CONFIDENTIAL_WORDS

_NAME: Final = rf"(?:{CONFIDENTIAL_WORDS}|secret[._-]?key|[?&]key)"

_QUOTED: Final = r"""(?x:
    " (?: \\. | [^"\\\n] )* (?: " | \\?… )
  | ' (?: \\. | [^'\\\n] )* (?: ' | \\?… )
  | "[^"\n]*" | '[^'\n]*'  # The last backslash is no escape.
  | \{ [^{}\n]* [}…]
)"""
"""A value in quotes or in ODBC's braces, whose end may be cut off."""

_VALUE: Final = rf"(?:{_QUOTED}+[^\s&;]*|(?:(?:basic|bearer) )?[^\s&;]+)"

_PARAMETER: Final = re.compile(rf"({_NAME}=){_VALUE}", re.IGNORECASE)

_USER_INFO: Final = re.compile(r"(?<=://)[^\s/]+(?=[@…])")
"""The user and password of a URL. If an ellipsis ends the authority, the @ may be cut off."""

_STRING: Final = r"""(?x:
    b?" (?: \\. | [^"\n] )* "?
  | b?' (?: \\. | [^'\n] )* '?
  | \\" (?: \\\\\\. | (?!\\") . )* (?:\\")?  # JSON inside another string
)"""
"""A string literal, whose end may be cut off."""

_WORD: Final = r"""[^\s"']*[^\s"'\\,;)\]}]"""
"""An unquoted value, without the punctuation that follows it."""

_ALPHABET: Final = r"[a-z0-9_.~+/=-]"

_TOKEN: Final = rf"""(?x:
    (?= {_ALPHABET}{{0,64}} [0-9] ) [a-z0-9] {_ALPHABET}{{11,}}
  | [a-z]{{20}} {_ALPHABET}*
  | {_ALPHABET}{{1,64}} (?=…)
)"""
"""A value that is unlike prose because of its digits or its length, or that is cut off."""

_PASSWORD: Final = rf"""(?x:
    (?! [a-z0-9]{{1,16}} [:-] )  # the start of a wrapped error, such as "x509:"
    (?= \S{{0,64}} (?: [a-z][0-9] | [0-9][a-z] | … ) ) (?=\w) {_WORD}
)"""
"""A word that mixes letters and digits, or that is cut off."""

_OPTION: Final = (
    r"--(?!no-|ask-)(?:[a-z]{1,16}-){0,3}(?:password|token|api-key|client-secret)"
)

_CONTEXTS: Final = (
    # JSON, and the representations of mappings.
    (rf"""["'][\w.-]{{0,64}}{_NAME}\\?["'] ?(?::|=>) ?""", _STRING),
    # A colon also separates the parts of a message, as in "bad password: too short".
    (r"password ?[:=] ?", _STRING),
    (r"(?<!using )(?<!/)password:", rf"(?![:\\]){_WORD}"),
    (r"password ?[:=] ", _PASSWORD),
    (r"""(?:token|(?:api|secret)[ _-]?key|client_?secret): ?["'\[]?""", _TOKEN),
    # HTTP headers.
    (r"authorization: ?\[?(?:basic|token) ", _TOKEN),
    (r"""(?-i:(?:Authorization: ?\[?|value:? b?')Basic )""", rf"{_ALPHABET}+"),
    (r"\bbearer ", _TOKEN),
    # Commands, as lists and as lines.
    (rf"""{_OPTION}["'], ?(?![ "']{{1,2}}-)""", _STRING),
    (rf"{_OPTION} (?!-)", rf"{_STRING}|{_PASSWORD}"),
    # The paths of Telegram, Slack and Discord. Some clients omit the host.
    (r"/bot[0-9]{5,16}(?::|%3A)", r"[\w-]+"),
    (r"(?-i:/services/T[A-Z0-9]{2,16}/B[A-Z0-9]{2,16}/)", r"\w+"),
    (r"/api/(?:v[0-9]{1,2}/)?webhooks/[0-9]{17,20}/", r"[\w-]+"),
)
"""Pairs of the text that identifies a secret, and the secret that follows it."""

_PATTERNS: Final = (
    _PARAMETER,
    *(
        re.compile(rf"({context})(?:{secret})", re.IGNORECASE)
        for context, secret in _CONTEXTS
    ),
)

_KEYWORD: Final = re.compile(rf"{_NAME}|key|bearer|basic|/bot|/services/|/webhooks/")
"""A lower-case part of every match of `_PATTERNS`. Most text needs only this search."""


def without_secrets(text: str) -> str:
    """Mask the credentials in `text`, even if its end was replaced with an ellipsis.

    Call this before omitting the start or the middle of a string, because that can separate
    a secret from the name that identifies it.
    """
    text = _USER_INFO.sub("REDACTED", text)
    if _KEYWORD.search(text.lower()):
        for pattern in _PATTERNS:
            text = pattern.sub(r"\1REDACTED", text)
    return text
