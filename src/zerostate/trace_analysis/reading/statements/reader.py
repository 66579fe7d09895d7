"""The statement of a span, read in the language of its database."""

from collections.abc import Mapping
from typing import Final

from zerostate._base.caches import memoise
from zerostate.trace_analysis.reading.statements.commands import (
    read_command,
    read_document_query,
    read_operation,
)
from zerostate.trace_analysis.reading.statements.dialects import DIALECTS, UNKNOWN
from zerostate.trace_analysis.reading.statements.folding import fold_repetitions
from zerostate.trace_analysis.reading.statements.sql import read_sql
from zerostate.trace_analysis.reading.statements.statement import (
    LOOKUP,
    MAX_SQL_CHARS,
    MAX_TEXT_CHARS,
    Statement,
    size_bytes,
)
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text

_CACHE_BYTES: Final = 4 * 10**6
"""Enough for the parameterised statements of a large application."""


def statement_of(name: str, attributes: Mapping[str, object]) -> Statement:
    """Read a database span. Without the text of a statement, its name identifies it."""
    operation, collection, summary = (
        first_text(attributes, *spellings)[:MAX_TEXT_CHARS]
        for spellings in (keys.DB_OPERATION, keys.COLLECTION, keys.DB_SUMMARY)
    )
    if text := first_text(attributes, *keys.STATEMENT):
        system = first_text(attributes, *keys.DB_SYSTEM).lower()
        values = _parameters(attributes)
        statement = _read_text(
            text[:MAX_SQL_CHARS], system, operation, collection, values[:MAX_TEXT_CHARS]
        )
        if len(text) > MAX_SQL_CHARS or len(values) > MAX_TEXT_CHARS:
            statement = statement._replace(identity=None, is_constant=False)
        # Nothing remains of a text that consists of a comment.
        if statement.template:
            return statement
    collection = collection or summary.partition(" ")[2]
    return _with_fingerprint(read_operation(summary or name, operation, collection))


def _parameters(attributes: Mapping[str, object]) -> str:
    parameters = sorted(
        (key, str(value))
        for key, value in attributes.items()
        if key.startswith(keys.PARAMETER_PREFIXES)
    )
    return str(parameters or "")


@memoise(_CACHE_BYTES, size_bytes)
def _read_text(
    text: str, system: str, operation: str, collection: str, parameters: str
) -> Statement:
    if system in keys.SQL_DIALECTS:
        return read_sql(text, DIALECTS[keys.SQL_DIALECTS[system]], parameters)
    prefix = text[:MAX_TEXT_CHARS].strip()
    line = " ".join(prefix.split())
    if system in keys.DOCUMENT_SYSTEMS or line.startswith('{"'):
        statement = read_document_query(line, operation, collection)
    elif system in keys.KEY_VALUE_SYSTEMS or LOOKUP.match(line):
        statement = read_command(line, is_pipeline="\n" in prefix)
    else:
        return read_sql(text, UNKNOWN, parameters)
    if len(text) > MAX_TEXT_CHARS:
        statement = statement._replace(identity=None)
    return _with_fingerprint(statement)


def _with_fingerprint(command: Statement) -> Statement:
    fingerprint = fold_repetitions(command.template)
    return command._replace(label=command.template, fingerprint=fingerprint)
