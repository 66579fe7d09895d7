"""The message of a log record whose body is plain text, JSON or logfmt."""

import json
import re
from contextlib import suppress
from typing import Final, NamedTuple

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.conventions import first_text

_MAX_STRUCTURED_CHARS: Final = 20_000
_MAX_MESSAGE_CHARS: Final = 300

_PAIR: Final = re.compile(r'\s*([\w.@-]+)=("(?:[^"\\]|\\.)*"|\S*)')


class Message(NamedTuple):
    """The first line of a message, and the level that a structured body states."""

    text: str
    level: str = ""


def message_of(body: str) -> Message:
    """Return the message field of a structured body, or else the body itself."""
    body = body.strip()
    fields = _fields(body) if len(body) <= _MAX_STRUCTURED_CHARS else {}
    text = first_text(fields, *conventions.LOG_MESSAGE_FIELDS)
    texts = {key: value for key, value in fields.items() if isinstance(value, str)}
    if text and (error := first_text(texts, *conventions.LOG_ERROR_FIELDS)):
        text = f"{text}: {error}"
    line = (text or body).strip().partition("\n")[0][:_MAX_MESSAGE_CHARS]
    return Message(line, first_text(texts, *conventions.LOG_LEVEL_FIELDS))


def _fields(body: str) -> dict[str, object]:
    if body.startswith("{"):
        with suppress(ValueError, RecursionError):
            return dict(json.loads(body))
    fields: dict[str, object] = {}
    at = 0
    while pair := _PAIR.match(body, at):
        key, value = pair.groups()
        is_quoted = value.startswith('"')
        fields[key] = value[1:-1].replace('\\"', '"') if is_quoted else value
        at = pair.end()
    return fields
