"""The message of a log record whose body is plain text, JSON or logfmt."""

import json
import re
from contextlib import suppress
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.tables import conventions
from zerostate.trace_analysis.reading.tables.conventions import first_text

_MAX_STRUCTURED_CHARS: Final = 20_000
_MAX_MESSAGE_CHARS: Final = 300

_PAIR: Final = re.compile(r'\s*([\w.@-]+)=(?:"((?:[^"\\]|\\.)*)"?|(\S*))')
"""A field of logfmt. A line that was truncated lacks the last quote."""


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
    line = (text.strip() or body).partition("\n")[0][:_MAX_MESSAGE_CHARS].rstrip()
    # JSON can encode unpaired surrogates, which UTF-8 cannot.
    line = line.encode(errors="replace").decode()
    return Message(line, first_text(texts, *conventions.LOG_LEVEL_FIELDS))


def _fields(body: str) -> dict[str, object]:
    if body.startswith("{"):
        with suppress(ValueError, RecursionError):
            return dict(json.loads(body))
    fields: dict[str, object] = {}
    line, at = body.partition("\n")[0].rstrip(), 0
    while pair := _PAIR.match(line, at):
        key, quoted, plain = pair.groups()
        fields[key] = plain if quoted is None else quoted.replace('\\"', '"')
        at = pair.end()
    # Prose may also begin with an assignment.
    return fields if at == len(line) else {}
