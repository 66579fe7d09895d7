"""Templates of key-value commands, document queries, and calls without a text."""

import re
from typing import Final

from zerostate.trace_analysis.reading.statements.folding import fold_values
from zerostate.trace_analysis.reading.statements.masking import mask_unquoted
from zerostate.trace_analysis.reading.statements.statement import (
    BLOCKING,
    LOOKUP,
    PLACEHOLDER,
    Cursor,
    Statement,
)
from zerostate.trace_analysis.reading.tables import conventions as keys

_STRING: Final = re.compile(r"(?:'[^']*+'?)+")
_JSON_TOKEN: Final = re.compile(
    r"""("(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?)( ?:)?|-?\b\d[\w.+-]*"""
)
_JSON_COMMAND: Final = re.compile(r'\{ ?"(\w+)" ?: ?(?:"([\w.-]+)")?')
_JSON_BATCH: Final = re.compile(r"""["'](?:\$in|\$gte?|\$lte?|skip)["']""")


def read_operation(name: str, operation: str, collection: str) -> Statement:
    """Read a call that has no text, so that its arguments are unknown."""
    operation = operation or name
    template = name if collection in name else f"{name} {collection}"
    # Without its table, one SELECT cannot be told from another.
    is_select = bool(collection) and operation.upper().startswith("SELECT")
    return Statement(
        template,
        is_read=is_select or bool(LOOKUP.match(operation)),
        is_blocking=bool(BLOCKING.match(operation)),
        cursor=_cursor(operation, ""),
    )


def read_command(text: str, *, is_pipeline: bool) -> Statement:
    """Read a command such as ``GET user:7``. A key is known by its prefix."""
    command, _, arguments = text.partition(" ")
    has_values = bool(arguments) and not PLACEHOLDER.search(text)
    template = _masked(text)
    # A store may have masked the first argument, and left the others.
    is_masked = arguments.startswith("?") and (is_pipeline or not arguments.strip("? "))
    if arguments and re.fullmatch(keys.SCRIPT_COMMANDS, command):
        template = f"{command} ?"
    elif arguments and not is_masked:
        prefix, colon, _ = arguments.partition(" ")[0].partition(":")
        template = f"{command} {_masked(prefix) + colon if colon else ''}?"
    return Statement(
        template,
        text if has_values else None,
        is_read=bool(LOOKUP.match(command)) and not is_pipeline,
        is_batched=is_pipeline,
        is_blocking=bool(BLOCKING.match(command)),
    )


def read_document_query(text: str, operation: str, collection: str) -> Statement:
    """Read a command in JSON, a filter in JSON, or a command name and an optional filter."""
    word, brace, rest = text.partition("{")
    document = brace + rest
    operation = operation or _masked(word.strip())
    command = _JSON_COMMAND.match(document)
    if command and operation in ("", command[1]):
        operation, collection = command[1], collection or command[2] or ""
    masked = _JSON_TOKEN.sub(lambda token: token[0] if token[2] else "?", document)
    has_values = document and "?" not in document and not document.endswith("...")
    parts = operation, collection, fold_values(masked)
    return Statement(
        " ".join(filter(None, parts)),
        f"{operation} {collection} {document}" if has_values else None,
        is_read=bool(LOOKUP.match(operation)),
        is_batched=bool(_JSON_BATCH.search(document)),
        is_blocking=bool(BLOCKING.match(operation)),
        cursor=_cursor(operation, document),
    )


def _cursor(operation: str, document: str) -> Cursor:
    command = operation.partition(" ")[0].upper()
    if command == keys.CURSOR_READ:
        return Cursor.NEXT_BATCH
    if command not in keys.CURSOR_QUERIES:
        return Cursor.NONE
    # A change stream is an aggregation, which only its stages tell from the others.
    is_unknown = not LOOKUP.match(command) and "$" not in document
    is_endless = is_unknown or re.search(keys.ENDLESS_CURSORS, document)
    return Cursor.ENDLESS if is_endless else Cursor.FINITE


def _masked(text: str) -> str:
    return mask_unquoted(_STRING.sub("?", text))
