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
    """Return the pattern of a table's fields, up to the opening quote of a string."""
    paths = (
        _INTO_OBJECT.join(f'"{re.escape(str(key))}"' for key in field.path)
        for field in table
        if not field.beside and all(isinstance(key, str) for key in field.path)
    )
    return f'(?:{"|".join(paths)}){_COLON}"'


_STACK_MEMBER: Final = _member(names.STACK_TRACE_FIELDS)

FIELD_PATTERNS: Final = (
    (_member(names.ERROR_TYPE_FIELDS), _CHARS),
    (_member(names.ERROR_FIELDS), _CHARS),
    (_STACK_MEMBER, _FIRST_LINE + _CHARS),
)
"""For each of the `ExceptionFields`, what precedes its string, and the string with its escapes.

They have no groups, which would slow RE2 down. A ``stack`` of one line is the application's data.
"""

HAS_EXCEPTION: Final = (
    f'{_STACK_MEMBER}{_FIRST_LINE}{_CHARS}"'
    rf'|"exception\.(?:type|message)"{_COLON}"[^"]'
)
"""Occurs in the JSON objects that report an exception."""

FRAMES: Final = r"\\n(?:(?: |\\t)(?:[^\\]|\\[^n])*)?"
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
        texts.append(re.sub(f"^{start}", "", match[0], flags=re.ASCII) if match else "")
    return ExceptionFields(*texts)


def exception_in_body(body: str) -> ExceptionFields:
    """Return the exception of a body that `HAS_EXCEPTION`.

    The stack trace supplies a missing type or message. Go's has neither, so the record's
    own message is the last resort.
    """
    kind, message, stack_trace = map(_unescaped, escaped_fields(body))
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
        text = json.loads(f'"{text}"', strict=False)
    return encodable(text)
