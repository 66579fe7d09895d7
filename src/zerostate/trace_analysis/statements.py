"""Templates of database statements: SQL, key-value commands and document queries."""

import re
from functools import lru_cache
from typing import Final, NamedTuple

from zerostate.trace_analysis import conventions as keys

MAX_TEXT_CHARS: Final = 4_000
"""Longer statements and URLs are compared by this prefix, and never count as identical."""

BLOCKING: Final = re.compile(rf"(?:{keys.BLOCKING_COMMANDS})\b", re.IGNORECASE)
_LOOKUP: Final = re.compile(rf"(?:{keys.LOOKUP_COMMANDS})\b", re.IGNORECASE)

_LITERAL: Final = re.compile(r"'(?:[^']|'')*'|%\(\w+\)s|%s|\$\d+|\b\d[\w.-]*")
_VALUE_LIST: Final = re.compile(r"\?(?: ?, ?\?)+")
_PLACEHOLDER: Final = re.compile(
    r"\?|%s|%\(|\$\d|[ =(,][:@]\w|\.\.\.$|…$|REDACTED|other arguments\]"
)
_NAMED_PARAMETER: Final = re.compile(r"(?<=[ =(,])[:@]\w+")
_COMMENT: Final = re.compile(r"/\*[^*]*\*/")
_READ: Final = re.compile(r"(?:SELECT|WITH)\b.*\bFROM\b", re.IGNORECASE)
_WRITE: Final = re.compile(r"\b(?:INSERT|UPDATE|DELETE)\b", re.IGNORECASE)

# These match statements in upper case whose values are masked.
_EQUALITY: Final = re.compile(r"[\w\"`\]] ?= ?\?|\? ?= ?[\w\"`\[]")
_BY_ID: Final = re.compile(r"\bID[\"`\]]? ?= ?\?")
_OFFSET: Final = re.compile(r"\bOFFSET\b|\bLIMIT \?,")
_KEYSET: Final = re.compile(r"[<>]=? ?\?.*\bLIMIT\b")
_LIST: Final = re.compile(r"(ID|KEY)?[\"`\]]? (?:IN ?\((\?(?: ?, ?\?)+)|= ?ANY ?\()")
_MAX_ENUM_VALUES: Final = 5
"""A list of at most this many values, beside an equality, is a filter and not a batch."""

_LATER_PAGE: Final = re.compile(r"\bOFFSET [1-9]|\bLIMIT [1-9]\d*,", re.IGNORECASE)
_FIRST_PAGE: Final = re.compile(r"\bOFFSET 0\b|\bLIMIT 0,", re.IGNORECASE)

_JSON_TOKEN: Final = re.compile(
    r"""("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')( ?:)?|-?\b\d[\w.+-]*"""
)
_JSON_COMMAND: Final = re.compile(r'\{ ?"(\w+)" ?: ?(?:"([\w.-]+)")?')
_JSON_BATCH: Final = re.compile(r"""["'](?:\$in|\$gte?|\$lte?|skip)["']""")


MAX_FINGERPRINT_CHARS: Final = 16_000
"""The part of a folded statement that identifies it. An ORM's condition follows its subqueries."""

MAX_UNFOLDED_CHARS: Final = 50_000
"""The part of a statement that is searched for lists of columns."""

# Quotes must be balanced, or the literals after a folded list would escape their masking.
_IDENTIFIER: Final = r'(?:[A-Za-z_][A-Za-z0-9_]*|"[A-Za-z0-9_.]+"|`[A-Za-z0-9_.]+`)'
_COLUMN: Final = rf"{_IDENTIFIER}(?:\.{_IDENTIFIER})*(?: (?:AS|as) {_IDENTIFIER})?"
COLUMN_LIST: Final = rf"([ (])(?:{_COLUMN},[ \n]*){{4,}}{_COLUMN}"
"""Five or more columns, after the captured separator. Valid in Python and RE2."""

_NAME: Final = r'(?:ONLY )?(?!LATERAL\b)(?:["`\[]?\w+["`\]]?\.){0,2}["`\[]?(\w+)'
_TABLE: Final = re.compile(
    r"(?i)\b(?:EXTRACT ?\(\S+ FROM|DISTINCT FROM)\b"
    rf"|\b(?:FROM|JOIN) {_NAME}(?![\w(.])|(?:\bINTO|(?:^|[()] ?)UPDATE) {_NAME}"
)
_COMMON_TABLE: Final = re.compile(
    r'(?i)(?:\bWITH(?: RECURSIVE)? |, ?)["`]?(\w+)["`]?(?: ?\([^()]*\))? AS (?:(?:NOT )?MATERIALIZED )?\('
)


def fold_columns(statement: str) -> str:
    """Replace long lists of columns, behind which an ORM's tables would be cut off."""
    return re.sub(COLUMN_LIST, r"\1…", statement[:MAX_UNFOLDED_CHARS])


def tables_of(template: str) -> tuple[str, ...]:
    """Return the names of the tables in the template of an SQL statement, without schemas."""
    names = dict.fromkeys(map("".join, _TABLE.findall(template)))
    temporary = {"", *_COMMON_TABLE.findall(template)}
    return tuple(each for each in names if each not in temporary)


class Statement(NamedTuple):
    """A statement; see `Call` for the fields."""

    template: str
    identity: str | None = None
    is_read: bool = False
    is_batched: bool = False
    is_blocking: bool = False
    is_constant: bool = False
    """Whether it reads a table without any arguments."""


@lru_cache(maxsize=256)  # at most 20 MB, since the caller truncates the arguments
def read_statement(
    statement: str, system: str, operation: str, collection: str, parameters: str
) -> Statement:
    """Read the text of a statement. The other arguments may be empty."""
    text = " ".join(statement.split())
    if system in keys.DOCUMENT_SYSTEMS or text.startswith('{"'):
        result = _document_query(text, operation, collection)
    elif system in keys.KEY_VALUE_SYSTEMS or _LOOKUP.match(text):
        result = _command(text, is_pipeline="\n" in statement.strip())
    else:
        result = _sql(" ".join(_COMMENT.sub(" ", text).split()), parameters)
    if len(statement) > MAX_TEXT_CHARS:
        return result._replace(identity=None, is_constant=False)
    return result


def read_operation(name: str, operation: str, collection: str) -> Statement:
    """Read a call that has no text, so that its arguments are unknown."""
    operation = operation or name
    template = name if collection in name else f"{name} {collection}"
    # Without its table, one SELECT cannot be told from another.
    is_select = bool(collection) and operation.upper().startswith("SELECT")
    return Statement(
        template,
        is_read=is_select or bool(_LOOKUP.match(operation)),
        is_blocking=bool(BLOCKING.match(operation)),
    )


def long_template(statement: str) -> str | None:
    """Return the template of an SQL query that a `Call` truncates, or None for other texts."""
    if len(statement) <= MAX_TEXT_CHARS:
        return None
    text = " ".join(_COMMENT.sub(" ", statement[:MAX_FINGERPRINT_CHARS]).split())
    return _VALUE_LIST.sub("?", _LITERAL.sub("?", text)) if _READ.match(text) else None


def _sql(text: str, parameters: str) -> Statement:
    masked = _LITERAL.sub("?", text)
    upper = _NAMED_PARAMETER.sub("?", masked).upper()
    has_values = bool(parameters) or not _PLACEHOLDER.search(text)
    return Statement(
        _VALUE_LIST.sub("?", masked),
        text + parameters if has_values else None,
        is_read=bool(_READ.match(masked)) and not _WRITE.search(masked),
        is_batched=_is_page(text, upper) or _is_batch(upper),
        is_blocking=bool(BLOCKING.match(masked)),
        is_constant=has_values
        and masked == text
        and "FROM" in upper
        and "WHERE" not in upper,
    )


def _is_page(text: str, upper: str) -> bool:
    """Return whether a query fetches a page. Some ORMs add an offset to every query."""
    if _LATER_PAGE.search(text):
        return True
    if _BY_ID.search(upper) and "JOIN" not in upper:
        return False
    if _KEYSET.search(upper):
        return True
    if not _OFFSET.search(upper):
        return False
    # Pages are meaningless without an order.
    is_first = "ORDER BY" not in upper or _FIRST_PAGE.search(text)
    return not (is_first and _EQUALITY.search(upper))


def _is_batch(upper: str) -> bool:
    return any(
        is_key or values.count("?") > _MAX_ENUM_VALUES or not _EQUALITY.search(upper)
        for is_key, values in _LIST.findall(upper)
    )


def _command(text: str, *, is_pipeline: bool) -> Statement:
    """Read a command such as ``GET user:7``. A key is known by its prefix."""
    command, _, arguments = text.partition(" ")
    has_values = bool(arguments) and not _PLACEHOLDER.search(text)
    template = _LITERAL.sub("?", text)
    if arguments and not arguments.startswith("?"):
        prefix, colon, _ = arguments.partition(" ")[0].partition(":")
        template = f"{command} {_LITERAL.sub('?', prefix) + colon if colon else ''}?"
    return Statement(
        template,
        text if has_values else None,
        is_read=bool(_LOOKUP.match(command)) and not is_pipeline,
        is_batched=is_pipeline,
        is_blocking=bool(BLOCKING.match(command)),
    )


def _document_query(text: str, operation: str, collection: str) -> Statement:
    """Read a command in JSON, a filter in JSON, or a command name and an optional filter."""
    word, brace, rest = text.partition("{")
    document = brace + rest
    operation = operation or _LITERAL.sub("?", word.strip())
    command = _JSON_COMMAND.match(document)
    if command and operation in ("", command[1]):
        operation, collection = command[1], collection or command[2] or ""
    masked = _JSON_TOKEN.sub(lambda token: token[0] if token[2] else "?", document)
    has_values = document and "?" not in document and not document.endswith("...")
    parts = operation, collection, _VALUE_LIST.sub("?", masked)
    return Statement(
        " ".join(filter(None, parts)),
        f"{operation} {collection} {document}" if has_values else None,
        is_read=bool(_LOOKUP.match(operation)),
        is_batched=bool(_JSON_BATCH.search(document)),
        is_blocking=bool(BLOCKING.match(operation)),
    )
