"""Masking of assignments in the error messages that the stack quotes.

Messages are prose, in which a colon usually introduces a cause, as in "cannot load
credentials: connection refused". A value after a colon must therefore resemble a secret.
"""

import re
from typing import Final, final

from typing_extensions import override

from zerostate._base.redaction.assignments import Edit, Scanner
from zerostate._base.redaction.secret_names import MASK
from zerostate._base.redaction.secret_values import (
    PARAMETER_VALUE,
    PASSWORD,
    TOKEN,
    TOKEN_CHARACTER,
)

_PARAMETER_VALUE: Final = re.compile(PARAMETER_VALUE)
_CREDENTIAL: Final = re.compile(rf"\[?(?:{PASSWORD}|(?![\w-]*:\s){TOKEN})")
_HEADER_FIELDS: Final = re.compile(r"\[?(?:[\w-]+ )?[\w.\[\]-]+=")
_SCHEME: Final = re.compile(
    rf"\[?(?:Basic |[\w-]{{1,32}} (?={MASK}|{TOKEN}|{PASSWORD}))"
    rf"({TOKEN_CHARACTER}++(?::{TOKEN_CHARACTER}++)?)(?![,\"]\s?\w+=)"
)
_VALIDATION_ERRORS: Final = re.compile(r"""\[\\?["'][A-Za-z']+ [a-z]+[ .\\"']""")
_OPENING_QUOTE: Final = re.compile(r"""b?(\\*["'])""")


@final
class MessageScanner(Scanner):
    """A scanner that spares prose, and masks a string together with its quotes."""

    @override
    def secrets(self, match: re.Match[str]) -> list[Edit]:
        start = match.end()
        if self._is_parameter(match) and (
            value := _PARAMETER_VALUE.match(self._text, start)
        ):
            return [(start, value.end(), MASK)]
        if match["name"] == "authorization" and (
            scheme := _SCHEME.match(self._text, start)
        ):
            return [(*scheme.span(1), MASK)]
        if self._text.startswith(MASK, start) or self._is_explanation(match):
            return []
        return [self._masked(start, edit) for edit in super().secrets(match)]

    def _is_parameter(self, match: re.Match[str]) -> bool:
        if match[0] != f"{match['name']}=":
            return False
        # These have spaces outside of a leading string.
        is_wrapped = self._folded.startswith(("secretstr(", "b'", "['"), match.end())
        is_cookies = match["name"] == "cookie" and self._at(_HEADER_FIELDS, match.end())
        return not (is_wrapped or is_cookies)

    def _is_explanation(self, match: re.Match[str]) -> bool:
        """Return whether the name ends a path or a phrase, or has validation errors."""
        if match["operator"] != ":":
            return False
        if self._folded.endswith(("/", "(using "), 0, match.start()):
            # Go reports a failed request as: Post "http://host/token": "EOF"
            is_string = not match["quote"] and self._at(_OPENING_QUOTE, match.end())
            return not (is_string or self._at(_CREDENTIAL, match.end()))
        return bool(self._at(_VALIDATION_ERRORS, match.end()))

    @override
    def _unquoted_secret(
        self, match: re.Match[str], start: int, name: str, before: str
    ) -> list[Edit]:
        if match["operator"] == ":" and not match["quote"]:
            # Go prints a structure as {Password:abc}, but secret:abc is part of an ARN.
            is_field = match[0] == "password:"
            is_header = match["name"] in {"authorization", "cookie"}
            has_fields = is_header and self._at(_HEADER_FIELDS, start)
            if not (is_field or has_fields or self._at(_CREDENTIAL, start)):
                return []
        return super()._unquoted_secret(match, start, name, before)

    @override
    def _is_code(
        self, match: re.Match[str], start: int, name: str, before: str
    ) -> bool:
        return match["operator"] != ":" and super()._is_code(match, start, name, before)

    def _masked(self, value_start: int, edit: Edit) -> Edit:
        start, end, _ = edit
        opening = self._at(_OPENING_QUOTE, value_start)
        if opening and opening.end() == start:
            return value_start, end + len(opening[1]), MASK
        return start, end, MASK
