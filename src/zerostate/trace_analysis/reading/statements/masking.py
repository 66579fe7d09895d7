"""The removal of values and comments from SQL, in time linear in its length."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.statements.dialects import Dialect, DoubleQuotes

NUMBER: Final = r"[0-9](?:[eE]\+|-?[\w.])*"
"""A number, or an unquoted id that starts with a digit. Valid in Python and RE2."""

_UNQUOTED_VALUE: Final = re.compile(rf"(?=[%$0-9])(?:%\(\w+\)s|%s|(?:\$|\b){NUMBER})")
_COMMENT_DELIMITER: Final = re.compile(r"/\*|\*/")
_DIALECT_SPECIFIC: Final = re.compile(r"[\\#`\[]|\$\D|--|/\*")

_CONTEXT_CHARS: Final = 16
"""Enough for the keyword or operator before a token in double quotes."""

_QUOTED_WORD: Final = re.compile(r'"[\w$]*"?')
_BEFORE_TABLE: Final = re.compile(r"(?i)\b(?:FROM|JOIN|INTO|UPDATE|TABLE|AS)\Z")
_BEFORE_VALUE: Final = re.compile(
    r"(?i)(?:[=<>]|\b(?:LIKE|REGEXP|BETWEEN|THEN|ELSE|IDENTIFIED BY))\Z"
)
_LIST_BOUNDARY: Final = re.compile(
    r"(?i)\b(?:(?P<start>VALUES|IN|BETWEEN)"
    r"|SELECT|FROM|WHERE|ON|RETURNING|ORDER|GROUP|SET)\b|\)\s*+(?:AND|OR)\b"
)


class Masked(NamedTuple):
    """A statement without comments, and with single spaces."""

    with_values: str
    without_values: str


class _Hidden(NamedTuple):
    """The position of a string or comment."""

    start: int
    end: int
    is_string: bool


def mask(statement: str, dialect: Dialect) -> Masked:
    """Remove the comments, and replace values and positional parameters by ``?``."""
    with_values, without_strings = list[str](), list[str]()
    position = 0
    for start, end, is_string in _hidden_parts(statement, dialect):
        code = statement[position:start]
        with_values += code, statement[start:end] if is_string else " "
        without_strings += code, "?" if is_string else " "
        position = end
    rest = statement[position:]
    return Masked(
        _single_spaced("".join(with_values) + rest),
        mask_unquoted(_single_spaced("".join(without_strings) + rest)),
    )


def mask_unquoted(text: str) -> str:
    """Replace numbers and positional parameters by ``?``."""
    return _UNQUOTED_VALUE.sub("?", text)


def _single_spaced(text: str) -> str:
    return " ".join(text.split())


def _hidden_parts(text: str, dialect: Dialect) -> list[_Hidden]:
    """Return the union of the strings and comments that the dialect's grammars find."""
    grammars, double_quotes = dialect
    if len(grammars) == 1 or not _DIALECT_SPECIFIC.search(text):
        return list(_scan(text, grammars[0], double_quotes))
    parts = (part for each in grammars for part in _scan(text, each, double_quotes))
    merged: list[_Hidden] = []
    for part in sorted(parts):
        if not merged or part.start >= merged[-1].end:
            merged.append(part)
        elif part.end > merged[-1].end:
            merged[-1] = merged[-1]._replace(end=part.end)
    return merged


def _scan(
    text: str, grammar: re.Pattern[str], double_quotes: DoubleQuotes
) -> Iterator[_Hidden]:
    position = 0
    is_in_list = False
    preceding = ""
    while token := grammar.search(text, position):
        kind = token.lastgroup
        if double_quotes is not DoubleQuotes.NAME:
            code = text[position : token.start()].rstrip()
            preceding = code[-_CONTEXT_CHARS:] or preceding
            for boundary in _LIST_BOUNDARY.finditer(code):
                is_in_list = bool(boundary["start"])
            expects_string = is_in_list or double_quotes is DoubleQuotes.STRING
            if kind == "quoted" and _is_string(token, preceding, usual=expects_string):
                kind = "string"
        position = token.end()
        if kind == "nested_comment":
            position = _end_of_nested_comment(text, position)
        if kind not in ("name", "quoted"):
            yield _Hidden(token.start(), position, kind == "string")


def _is_string(token: re.Match[str], preceding: str, *, usual: bool) -> bool:
    """Decide by its position whether a token in double quotes is a string, and not a name."""
    following = token.string[token.end() : token.end() + 2]
    # Several dots mark a truncation.
    if preceding.endswith(".") or (following.startswith(".") and following != ".."):
        return False
    if _BEFORE_TABLE.search(preceding):
        # The last argument of TRIM also follows FROM.
        return usual and (following.startswith(")") or not token[0].endswith('"'))
    is_word = _QUOTED_WORD.fullmatch(token[0])
    return usual or not is_word or bool(_BEFORE_VALUE.search(preceding))


def _end_of_nested_comment(text: str, position: int) -> int:
    depth = 1
    for delimiter in _COMMENT_DELIMITER.finditer(text, position):
        depth += 1 if delimiter[0] == "/*" else -1
        if not depth:
            return delimiter.end()
    return len(text)
