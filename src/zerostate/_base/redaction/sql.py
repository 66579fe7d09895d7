"""Passwords in SQL statements that do not assign them with an operator."""

import re
from collections.abc import Iterator
from typing import Final

from zerostate._base.redaction.secret_names import QUOTE, SecretNames, is_placeholder

_STATEMENT: Final = (
    r"(?:create|alter|replace)\s++(?:user|role)|if (?:not )?exists"
    r"|(?:link \S{1,128}+\s++connect|grant\s[^;]{1,256}?)\sto"
)
"""What precedes an account in SQL. Elsewhere, a bare word after "identified by" is prose."""

PASSWORD_CLAUSE: Final = (
    r"(?P<name>pass(?:word|wd|phrase)(?: for \S{1,128}+(?= ?=))?"
    rf"|(?P<account>(?:(?:(?P<statement>{_STATEMENT})|user|role|to) \S{{1,128}}+|['`])"
    r"\s++identified))"
    r"(?P<quote>)(?P<gap>)(?P<operator>(?(account)"
    r"\s++(?:with \S{1,64}+\s++)?by\s++"
    rf"(?(statement)(?!random |password |values )|(?={QUOTE}))"
    rf"|(?: ?= ?|\s++)(?=[en]?{QUOTE})))"
)
"""``PASSWORD 'x'`` and ``IDENTIFIED BY 'x'``, with the groups of an `assignment_pattern`."""

_INSERT: Final = r"into\s[^()]{1,256}+\((?P<columns>[^()]++)\)\s*+values?\s*+(?=\()"
_SINGLE_QUOTED: Final = r"'(?P<single>(?>(?:[^'\\]++|\\.|'')*))'?"
_DOUBLE_QUOTED: Final = r'"(?P<double>(?>(?:[^"\\]++|\\.|"")*))"?'
_PUNCTUATION: Final = r"(?P<next_row>\)\s*+,\s*+(?=\())|[()\[\],]"
_ROW_TOKEN: Final = f"(?s){_SINGLE_QUOTED}|{_DOUBLE_QUOTED}|{_PUNCTUATION}"

_NAMES: Final = SecretNames()


def find_inserted_secrets(text: str, folded: str) -> Iterator[tuple[int, int]]:
    """Find the strings that an ``INSERT`` stores in columns with the name of a secret."""
    insert, position = re.compile(_INSERT), 0
    while match := insert.search(folded, position):
        position = match.end()
        names = text[slice(*match.span("columns"))].split(",")
        columns = {i for i, name in enumerate(names) if _NAMES.matches_attribute(name)}
        if not columns:
            continue
        for column, token in _row_tokens(text, position):
            position = token.end()
            quotes = token.lastgroup
            if quotes not in ("single", "double") or column not in columns:
                continue
            if not is_placeholder(token[quotes]):
                yield token.span(quotes)


def _row_tokens(text: str, start: int) -> Iterator[tuple[int, re.Match[str]]]:
    """Yield the strings and punctuation of the rows at `start`, each with its column."""
    column = depth = 0
    for token in re.compile(_ROW_TOKEN).finditer(text, start):
        yield column, token
        if token[0] in ("(", "["):
            depth += 1
        elif token[0] == ",":
            column += depth == 1
        elif token[0][0] in ")]":
            depth -= 1
            if depth == 0 and not token["next_row"]:
                return
            if token["next_row"] and depth <= 1:
                # At depth 1, the comma follows a value in parentheses, and not a row.
                column = column + 1 if depth else 0
