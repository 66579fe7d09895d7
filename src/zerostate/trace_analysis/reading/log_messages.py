"""The message of a log record whose body is plain text, JSON or logfmt."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.log_fields import (
    encodable,
    level_of,
    parse_object,
    strings_at,
)
from zerostate.trace_analysis.reading.tables import log_conventions as names

_MAX_LOGFMT_CHARS: Final = 20_000
_MAX_MESSAGE_CHARS: Final = 300

_PAIR: Final = re.compile(r'\s*([\w.@-]+)=(?:"((?:[^"\\]|\\.)*)"?|(\S*))')
"""A field of logfmt. A line that was truncated lacks the last quote."""


class Message(NamedTuple):
    """The first line of a message, and the severity number that a structured body states."""

    text: str
    severity: int = 0


def message_of(body: str) -> Message:
    """Return the message field of a structured body, or else the body itself."""
    body = body.strip()
    fields = body_fields(body)
    text = message_field(fields)
    if text and (error := next(strings_at(fields, names.ERROR_FIELDS), "")) not in text:
        text = f"{text}: {error}"
    line = (text.strip() or body).partition("\n")[0][:_MAX_MESSAGE_CHARS].rstrip()
    return Message(encodable(line), level_of(fields))


def message_field(fields: Mapping[str, object]) -> str:
    return next(strings_at(fields, names.MESSAGE_FIELDS), "")


def body_fields(body: str) -> dict[str, object]:
    """Return the fields of a body in JSON or logfmt."""
    if body.startswith("{"):
        return parse_object(body)
    if len(body) > _MAX_LOGFMT_CHARS:
        return {}
    fields: dict[str, object] = {}
    line, at = body.partition("\n")[0].rstrip(), 0
    while pair := _PAIR.match(line, at):
        key, quoted, plain = pair.groups()
        fields[key] = plain if quoted is None else quoted.replace('\\"', '"')
        at = pair.end()
    # Prose may also begin with an assignment.
    return fields if at == len(line) else {}
