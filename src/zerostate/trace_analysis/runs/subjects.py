"""The statements and requests of calls, without the parts that vary between equal runs."""

import re
from functools import lru_cache
from typing import Final, NamedTuple

from zerostate.trace_analysis.calls import Call, CallKind

_VARYING: Final = (
    (r"(?i)\b(SAVEPOINT) \S+", r"\1 ?"),
    (r"(?i)\A(ATTACH(?: DATABASE)?|VACUUM INTO) (?:\"[^\"]*\"|\S+)", r"\1 ?"),
    (r"(?i)\b(DECLARE|CLOSE|FETCH \w+(?: \S+)? FROM) \"[^\"]*\"", r"\1 ?"),  # a cursor
    (
        r"\btmp(?=[a-z_]*\d)[a-z0-9_]{8}\b|(?<=[/\\])tmp[a-z0-9_]{8}\b",
        "?",
    ),  # `tempfile`
    (r"(?<=[/\\])(?:pytest-\d+|popen-gw\d+)\b", "?"),
    (r"(?<=[ =(,])([:@][A-Za-z_]+)\d+", r"\1?"),  # a numbered parameter
    (r"(?<=[\w\]]):\d{2,5}\b", ":?"),  # a port
    (r"[0-9a-fA-F]{8}(?:[-_][0-9a-fA-F]{4}){3}[-_][0-9a-fA-F]{12}", "?"),
    (r"(?<![0-9a-f])(?=[a-f]{0,31}\d)[0-9a-f]{8,}|\d{4,}", "?"),  # a generated name
    (r"(?i)(?<=[=(,] )(?:-\?|true\b|false\b|null\b)|(?<=\()-\?", "?"),
    (r"\?(?:, ?\?)+", "?"),
    (r"\(\?\)(?:, ?\(\?\))+", "(?)"),  # the rows of an INSERT
)
_PATTERNS: Final = [(re.compile(pattern), text) for pattern, text in _VARYING]
_TABLE: Final = re.compile(r"(?i)\b(?:FROM|INTO|UPDATE) ([^\s(,]+)")

_SET_UP: Final = re.compile(
    r"""(?ix)
    PRAGMA\ [\w.]+ (?:\ ?=.*)?
    | SET\ (?:SESSION|NAMES|TIME\ ZONE|ROLE|\w+\ ?(?:=|TO\b)) .*
    | (?:SHOW|USE|ATTACH|CLIENT|HELLO|AUTH|PING)\b .*
    | SELECT\ (?:\?|@@.*|(?:pg_catalog\.)?(?:\w*version|current_schema|set_config|load_extension)\(.*)
    | SELECT\ QUOTE\(\?\) (?:,\ QUOTE\(\?\))*
    """
)
"""Statements that configure or check a connection, or format a query for Django's log."""


class Subject(NamedTuple):
    """A statement or request.

    Attributes:
        family: Equal for the versions of a call: its verb, and its table or host.
    """

    text: str
    family: str


def subject_of(call: Call) -> Subject | None:
    """Return the subject of a call, or None if its frequency depends on timing.

    That is true of polling, and of opening and setting up pooled connections.
    """
    if call.kind is CallKind.CONNECTION or call.is_blocking:
        return None
    return _subject(call.kind, call.template)


@lru_cache(maxsize=1_024)
def _subject(kind: CallKind, template: str) -> Subject | None:
    text = family = stable_text(template)
    if kind is CallKind.HTTP:
        family = text.partition("/")[0]
    elif kind is CallKind.QUERY:
        if _SET_UP.fullmatch(text.rstrip("; ")):
            return None
        # The table of the statement itself, and not that of a subquery among its columns.
        if table := _TABLE.search(_outside_parentheses(text)) or _TABLE.search(text):
            family = f"{text.partition(' ')[0].upper()} {table[1]}"
    return Subject(text, family)


def _outside_parentheses(text: str) -> str:
    kept, depth = [], 0
    for part in re.split(r"([()])", text):
        if depth <= 0:
            kept.append(part)
        depth += {"(": 1, ")": -1}.get(part, 0)
    return "".join(kept)


@lru_cache(maxsize=256)
def stable_text(template: str) -> str:
    """Mask the parts of a call's template that differ between two equal runs."""
    for pattern, replacement in _PATTERNS:
        template = pattern.sub(replacement, template)
    return template
