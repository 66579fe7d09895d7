"""The verb and the tables of an SQL template, which may be truncated."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

_PART: Final = r'(?>(?:"[^"]*"?)+|(?:`[^`]*`?)+|\[(?:[^\[\]]|\]\])*\]?|[\w#@$]+)'
_TOKEN: Final = re.compile(rf"(?:(?:{_PART})\.++)*({_PART}|\S|\Z)")
"""Captures a symbol, or the last part of a qualified name."""

_VERBS: Final = frozenset(("SELECT", "INSERT", "UPDATE", "DELETE", "MERGE"))
_MODIFIERS: Final = frozenset(("ONLY", "LATERAL", "IGNORE", "LOW_PRIORITY"))
_AFTER_TABLES: Final = frozenset(
    ("WHERE", "SET", "GROUP", "ORDER", "LIMIT", "WINDOW", "RETURNING", "VALUES", "FOR")
)
_COMMON_TABLE: Final = re.compile(
    rf"(?i)(?:\bWITH(?: RECURSIVE)? |, ?)({_PART})(?: ?\([^()]*+\))?"
    r" AS (?:(?:NOT )?MATERIALIZED )?\("
)


class Structure(NamedTuple):
    """The parts of a statement; see `Statement`."""

    verb: str
    tables: tuple[str, ...]
    main_table: str


@dataclass(slots=True)
class _Level:
    """The state of the statement itself, or of one pair of parentheses.

    Attributes:
        verb: Empty in the arguments of a function, where FROM introduces no table.
        table_keyword: The keyword whose table is expected next.
        lists_tables: Whether a comma is followed by another table.
    """

    verb: str = ""
    table_keyword: str = ""
    lists_tables: bool = False

    def advance(self, word: str, previous: str) -> str:
        """Consume a token in upper case. If it may be a table, return its keyword."""
        keyword = self.table_keyword
        self.table_keyword = ""
        if word in _VERBS:
            # A later UPDATE belongs to a lock or an upsert.
            self.lists_tables = word == "UPDATE" and (not self.verb or previous == ";")
            self.table_keyword = word if self.lists_tables else ""
            self.verb = self.verb or word
        elif word == "FROM" and self.verb and previous != "DISTINCT":
            self.table_keyword = word
            self.lists_tables = True
        elif word in ("JOIN", "INTO") or (word == "," and self.lists_tables):
            self.table_keyword = word
        elif word in _MODIFIERS:
            self.table_keyword = keyword
        elif word in _AFTER_TABLES or word == ";" or (word == "WITH" and keyword):
            self.lists_tables = False
        else:
            return keyword
        return ""


def structure_of(template: str) -> Structure:
    tokens = list(_TOKEN.finditer(template))
    statement = _Level()
    temporary = set(map(_unquoted, _COMMON_TABLE.findall(template)))
    tables = [each for each in _tables(tokens, statement) if each[0] not in temporary]
    verb = next((each[0].upper() for each in tokens if each[0].isalpha()), "")
    if verb == "WITH":
        verb = statement.verb or "SELECT"
    main_table, _ = min(tables, key=lambda each: each[1], default=("", 0))
    return Structure(verb, tuple(dict(tables)), main_table)


def _tables(
    tokens: Sequence[re.Match[str]], statement: _Level
) -> Iterator[tuple[str, int]]:
    """Yield each table with its depth in parentheses, and advance `statement` to the end."""
    levels = [statement]
    previous = ""
    for token in tokens:
        word = token[0].upper()
        keyword = levels[-1].advance(word, previous)
        previous = word
        if word == "(":
            levels.append(_Level(table_keyword=keyword))
        elif word == ")" and len(levels) > 1:
            levels.pop()
        elif keyword and (len(token[1]) > 1 or token[1].isalpha()):
            is_call = keyword != "INTO" and token.string.startswith("(", token.end())
            if not is_call:
                yield _unquoted(token[1]), len(levels)


def _unquoted(name: str) -> str:
    if name[0] not in '"`[':
        return name
    quote = "]" if name[0] == "[" else name[0]
    return name[1:].removesuffix(quote).replace(quote * 2, quote)
