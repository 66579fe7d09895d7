"""The exception in the JSON body of a log record.

Its fields are found with patterns that are valid in `re` and RE2, so every store reads them
alike, in records of any age and without a JSON parser. They match at any depth, and the
first in the text decides.
"""

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.log_fields import (
    OBJECT_START,
    SEVERITIES,
    encodable,
    parse_object,
)
from zerostate.trace_analysis.reading.log_messages import message_field
from zerostate.trace_analysis.reading.tables import log_conventions as names
from zerostate.trace_analysis.reading.tables.log_conventions import LogField

MIN_SEVERITY: Final = SEVERITIES["WARN"]
"""The bodies of milder records, which are most, are not searched."""

_CHARS: Final = r'[^"\\]*(?:\\.[^"\\]*)*'
_FIRST_LINE: Final = r'[^"\\]*(?:\\[^n][^"\\]*)*\\n'
_COLON: Final = r"\s*:\s*"
_INTO_OBJECT: Final = rf'{_COLON}[{{](?:[^{{}}"]|"{_CHARS}")*?'
"""Leads to a member that no nested object precedes."""


def _member(table: Iterable[LogField]) -> str:
    """Return the pattern of a table's fields, up to their value."""
    paths = (
        _INTO_OBJECT.join(f'"{re.escape(str(key))}"' for key in field.path)
        for field in table
        if not field.beside and all(isinstance(key, str) for key in field.path)
    )
    return f"(?:{'|'.join(paths)}){_COLON}"


_STACK_MEMBER: Final = _member(names.STACK_TRACE_FIELDS)

BETWEEN_LINES: Final = r'"\s*,\s*"'
"""Separates the strings of an array, which are the lines of a stack trace."""

_INDENT: Final = r"(?: |\\t|at )"
_LINES: Final = f"{_CHARS}(?:{BETWEEN_LINES}{_CHARS})*"

_STACK_TRACE: Final = (
    rf'(?:"{_FIRST_LINE}{_CHARS}'
    rf'|\[\s*"(?:{_FIRST_LINE}|{_CHARS}{BETWEEN_LINES}{_INDENT}){_LINES})'
)
"""A ``stack`` of one line, or an array without a frame, is the application's data."""

FIELD_PATTERNS: Final = (
    (_member(names.ERROR_TYPE_FIELDS), f'"{_CHARS}'),
    (_member(names.ERROR_FIELDS), f'"{_CHARS}'),
    (_STACK_MEMBER, _STACK_TRACE),
)
"""For each of the `ExceptionFields`, what precedes its value, and that up to its last quote.

They have no groups, which would slow RE2 down.
"""

OPENING: Final = r'(?:\[\s*)?"'
"""Precedes the text of a value."""

_OWN_FIELD: Final = rf'"exception\.(?:type|message)"{_COLON}"[^"]'

HAS_EXCEPTION: Final = f'{_STACK_MEMBER}{_STACK_TRACE}"|{_OWN_FIELD}'
"""Occurs in the JSON objects that report an exception."""

FRAMES: Final = rf'(?:\\n|{BETWEEN_LINES})(?:{_INDENT}(?:[^\\"]|\\[^n])*)?'
"""The line breaks and indented lines of an escaped stack trace. Its messages remain."""

_HEADER: Final = re.compile(
    r"((?:[\w$]+[.\\])*[A-Z][\w$]*)(?: \[\w+\])?(?:: (.*)|(?<=Error)|(?<=Exception))"
)
_PYTHON_HEADER: Final = re.compile(r"^ .*\n(\S.*)", re.MULTILINE)


class ExceptionFields(NamedTuple):
    """The parts of an exception. Each is empty if it is unknown."""

    type: str = ""
    message: str = ""
    stack_trace: str = ""


def escaped_fields(body: str) -> ExceptionFields:
    """Return the fields as they are written in a body."""
    if not OBJECT_START.match(body):
        return ExceptionFields()
    texts = []
    for start, value in FIELD_PATTERNS:
        match = re.search(start + value, body, re.ASCII)
        member = match[0] if match else ""
        texts.append(re.sub(f"^{start}{OPENING}", "", member, flags=re.ASCII))
    return ExceptionFields(*texts)


def exception_in_body(body: str) -> ExceptionFields:
    """Return the exception of a body, which is empty unless it `HAS_EXCEPTION`.

    The stack trace supplies a missing type or message. Go's has neither, so the record's
    own message is the last resort.
    """
    kind, message, stack_trace = map(_unescaped, escaped_fields(body))
    if not (stack_trace or re.search(_OWN_FIELD, body, re.ASCII)):
        return ExceptionFields()
    if header := _HEADER.fullmatch(_outermost_header(stack_trace)):
        kind, message = kind or header[1], message or header[2] or ""
    if not (kind or message):
        message = encodable(message_field(parse_object(body)))
    return ExceptionFields(kind, message, stack_trace)


def _outermost_header(stack_trace: str) -> str:
    first = stack_trace.partition("\n")[0].rstrip()
    if first.endswith("(most recent call last):"):
        headers: list[str] = _PYTHON_HEADER.findall(stack_trace)
        return headers[-1].rstrip() if headers else ""
    return first


def _unescaped(text: str) -> str:
    with suppress(ValueError):
        *lines, last = json.loads(f'["{text}"]', strict=False)
        text = "\n".join([*(each.removesuffix("\n") for each in lines), last])
    return encodable(text)
