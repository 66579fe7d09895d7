"""The statements and requests of calls, without the parts that vary between equal runs."""

import re
from typing import Final, NamedTuple

from zerostate._base.caches import memoise
from zerostate.trace_analysis.reading.calls import Call, CallKind
from zerostate.trace_analysis.reading.statements.folding import (
    fold_repetitions,
    fold_values,
)

_CACHE_BYTES: Final = 8 * 10**6
"""Enough for the templates of a large test suite."""

_VARYING: Final = (
    (
        r"\btmp(?=[a-z_]*\d)[a-z0-9_]{8}\b|(?<=[/\\])tmp[a-z0-9_]{8}\b",
        "?",
    ),  # `tempfile`
    (r"(?<=[/\\])(?:pytest-\d+|popen-gw\d+)\b", "?"),
    (r"(?<=[\w\]]):\d{2,5}\b", ":?"),  # a port
    (r"[0-9a-fA-F]{8}(?:[-_][0-9a-fA-F]{4}){3}[-_][0-9a-fA-F]{12}", "?"),
    (r"(?<![0-9a-f])(?=[a-f]{0,31}\d)[0-9a-f]{8,}|\d{4,}", "?"),  # a generated name
)
_PATTERNS: Final = [(re.compile(pattern), text) for pattern, text in _VARYING]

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
    if (
        call.kind in (CallKind.CONNECTION, CallKind.CHECK, CallKind.ROWS)
        or call.is_blocking
    ):
        return None
    text = stable_text(call.template)
    if call.kind is CallKind.HTTP:
        return Subject(text, text.partition("/")[0])
    if statement := call.statement:
        if _SET_UP.fullmatch(text.rstrip("; ")):
            return None
        if statement.main_table:
            return Subject(
                text, f"{statement.verb} {stable_text(statement.main_table)}"
            )
    return Subject(text, text)


@memoise(_CACHE_BYTES)
def stable_text(template: str) -> str:
    """Mask the parts of a call's template that differ between two equal runs."""
    template = fold_repetitions(template)
    for pattern, replacement in _PATTERNS:
        template = pattern.sub(replacement, template)
    return fold_values(template)
