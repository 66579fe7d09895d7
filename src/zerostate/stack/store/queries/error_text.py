"""The SQL that reads the texts of errors, for DuckDB and ClickHouse."""

import re
from collections.abc import Callable
from typing import Final, Literal, TypeAlias

from sqlglot import exp

from zerostate.stack.store.aggregates.exception_shapes import (
    MAX_TEXT_CHARS,
    TEXT_IGNORED,
)
from zerostate.stack.store.aggregates.failure_shapes import (
    HASH_RANGE,
    LEVELS,
)
from zerostate.trace_analysis.error_groups.fingerprint import (
    BLANK_LINES,
    FRAME_LINE,
    VARIABLE,
)
from zerostate.trace_analysis.error_groups.stack_traces import MAX_LINE_CHARS
from zerostate.trace_analysis.reading import log_exceptions
from zerostate.trace_analysis.reading.tables.conventions import EXCEPTION

Dialect: TypeAlias = Literal["duckdb", "clickhouse"]

_FUNCTIONS: Final = {
    "duckdb": ("hash", "regexp_extract_all", "regexp_replace({}, 'g')"),
    "clickhouse": ("cityHash64", "extractAll", "replaceRegexpAll({})"),
}
"""The functions that hash values, list matches and replace matches."""

_FIRST_MATCH: Final = {"duckdb": "regexp_extract", "clickhouse": "extract"}


def json_member(source: str, key: str) -> str:
    """Return DuckDB's SQL for a member of a JSON object, without unescaping it.

    It is extracted with a pattern, because DuckDB's parser retains 13 times the size of
    its documents. An empty one is NULL without `nullif`, which would compile the pattern twice.
    """
    pattern = rf'"{re.escape(key)}":(?:"(?:[^"\\]|\\.)+"|[0-9]+)'
    return f"trim(regexp_extract_all({source}, '{pattern}')[1][{len(key) + 4}:], '\"')"


def json_text(source: str, key: str) -> str:
    """Like `json_member`, but restore quotes, line breaks and tabs."""
    return _unescaped("duckdb", json_member(source, key))


def _unescaped(dialect: Dialect, text: str) -> str:
    for escape, char in (('\\"', '"'), ("\\n", "\n"), ("\\t", "\t")):
        old, new = (exp.convert(each).sql(dialect) for each in (escape, char))
        text = f"replace({text}, {old}, {new})"
    return text


def exception_columns(
    dialect: Dialect, origin: str, attribute: Callable[[str], str], body: str
) -> str:
    """Return the SQL of the levels and the text in `exception_shapes.SCHEMA`.

    `origin` lists the values that identify the logger, and `attribute` yields one as text.
    """
    sent = list(map(attribute, EXCEPTION))
    kind, message, stacktrace = (
        f"CASE WHEN {sent[0]} = '' AND {sent[1]} = '' THEN {in_body} ELSE {own} END"
        for own, in_body in zip(sent, _exception_in(dialect, body), strict=True)
    )
    parts = (
        f"{origin}, {kind}",
        f"by_operation, {matches_sql(dialect, stacktrace, FRAME_LINE)}",
        f"by_frames, {normalised_sql(dialect, message)}",
    )
    hashes = ", ".join(
        f"CAST({_FUNCTIONS[dialect][0]}({part}) % {HASH_RANGE} AS BIGINT) AS {name}"
        for part, name in zip(parts, LEVELS, strict=True)
    )
    letters = _FUNCTIONS[dialect][2].format(
        f"concat({kind}, {message}), {_literal(dialect, TEXT_IGNORED)}, ''"
    )
    return f"{hashes}, substring({letters}, 1, {MAX_TEXT_CHARS})"


def _exception_in(dialect: Dialect, body: str) -> tuple[str, str, str]:
    """Return the SQL of a body's exception. Without a message, those of its stack trace count."""
    kind, message, stacktrace = (
        _string_in(dialect, body, *each) for each in log_exceptions.FIELD_PATTERNS
    )
    headers = _FUNCTIONS[dialect][2].format(
        f"{stacktrace}, {_literal(dialect, log_exceptions.FRAMES)}, ' '"
    )
    message = f"coalesce(nullif({message}, ''), {headers})"
    between = _literal(dialect, log_exceptions.BETWEEN_LINES)
    line_break = exp.convert("\n").sql(dialect)
    lines = _FUNCTIONS[dialect][2].format(f"{stacktrace}, {between}, {line_break}")
    return kind, message, _unescaped(dialect, lines)


def _string_in(dialect: Dialect, body: str, start: str, value: str) -> str:
    member = f"{_FIRST_MATCH[dialect]}({body}, {_literal(dialect, start + value)})"
    before_text = _literal(dialect, f"^{start}{log_exceptions.OPENING}")
    return _FUNCTIONS[dialect][2].format(f"{member}, {before_text}, ''")


def _literal(dialect: Dialect, pattern: str) -> str:
    # The flag turns off ClickHouse's prefilter, which misreads some patterns.
    return exp.convert(f"(?-i){pattern}").sql(dialect)


def matches_sql(dialect: Dialect, text: str, pattern: str) -> str:
    return f"{_FUNCTIONS[dialect][1]}({text}, {_literal(dialect, pattern)})"


def normalised_sql(dialect: Dialect, text: str, end: str = r"\n") -> str:
    pattern = f"{end}(?s:.*)|{VARIABLE}".replace("[^ /]", f"[^ /{end}]")
    replaced = _FUNCTIONS[dialect][2].format
    blank = _literal(dialect, f"^{BLANK_LINES}")
    start = replaced(f"substring({text}, 1, {MAX_LINE_CHARS}), {blank}, ''")
    return replaced(f"{start}, {_literal(dialect, pattern)}, '*'")
