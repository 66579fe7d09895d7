"""The level, trace and logger that the fields of a structured log record state.

This is the reference for every store. The names of the fields are in `log_conventions`.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from math import isfinite
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.tables import log_conventions as names
from zerostate.trace_analysis.reading.tables.log_conventions import LogField

OBJECT_START: Final = re.compile(r'^\s*[{]\s*"')
"""Distinguishes JSON from other text, including message templates. Valid in RE2."""

SEVERITIES: Final = {
    name: 1 + 4 * index for index, name in enumerate(names.LEVEL_PREFIXES)
}
"""The lowest of the four severity numbers of OTLP that each level covers."""

MAX_SEVERITY: Final = 24

_TABLES: Final = (
    names.LEVEL_FIELDS,
    names.TRACE_ID_FIELDS,
    names.SPAN_ID_FIELDS,
    names.LOGGER_FIELDS,
)

READ_KEYS: Final = frozenset(
    [names.OMITTED_INFO]
    + [str(field.path[0]) for table in _TABLES for field in table]
    + [field.beside for table in _TABLES for field in table if field.beside]
)
"""The top-level fields on which `read_fields` depends."""

_TRACE_ID: Final = re.compile(names.TRACE_ID)
_SPAN_ID: Final = re.compile(names.SPAN_ID)

_TRACE_ID_BYTES: Final = 16

_MAX_LEVEL_CHARS: Final = 16
"""Longer than every prefix. It limits the keys of a cache."""

_MAX_INTEGER_CHARS: Final = 100

_NESTED: Final = "{"
"""The text of an object or an array: present, but valid for no fact."""


class LogReading(NamedTuple):
    """The facts of a log record. Each is 0 or empty if it is unknown."""

    severity: int = 0
    trace_id: bytes = b""
    span_id: bytes = b""
    logger: str = ""


def parse_object(text: str, *, keeps_number_text: bool = False) -> dict[str, object]:
    """Return the members of a JSON object, or none if the text is anything else.

    The first of two equal keys decides, because loggers write their own fields first.
    With `keeps_number_text`, numbers are returned as the strings that were written.
    """
    if not OBJECT_START.match(text):
        return {}
    decode = _decode_number_text if keeps_number_text else _decode
    try:
        members: dict[str, object] = decode(text)
    except (ValueError, RecursionError):
        return {}
    return members


def first_members(pairs: Iterable[tuple[str, object]]) -> dict[str, object]:
    members: dict[str, object] = {}
    for key, value in pairs:
        members.setdefault(key, value)
    return members


def _integer(digits: str) -> int | str:
    # Python refuses to convert very long ones.
    return int(digits) if len(digits) <= _MAX_INTEGER_CHARS else digits


_decode: Final = json.JSONDecoder(
    object_pairs_hook=first_members, parse_int=_integer
).decode

_decode_number_text: Final = json.JSONDecoder(
    object_pairs_hook=first_members, parse_int=str, parse_float=str, parse_constant=str
).decode


def read_fields(fields: Mapping[str, object]) -> LogReading:
    """Read the fields of a record, of which only the `READ_KEYS` may be present."""
    levels, traces, spans, loggers = _present(tuple(fields))
    severity = 0
    for field in levels:
        if severity := _level(_text_at(fields, field)[:_MAX_LEVEL_CHARS]):
            break
    if not severity and _text(fields.get(names.OMITTED_INFO)):
        severity = SEVERITIES["INFO"]
    trace_id = _first_id(fields, traces, _TRACE_ID)
    span_id = _first_id(fields, spans, _SPAN_ID) if trace_id else b""
    trace_id = trace_id and trace_id.rjust(_TRACE_ID_BYTES, b"\0")
    for field in loggers:
        name = _text_at(fields, field)
        if name and name[0] not in "{[" and len(name) <= names.MAX_LOGGER_CHARS:
            return LogReading(severity, trace_id, span_id, encodable(name))
    return LogReading(severity, trace_id, span_id)


def severity_of(number: int, text: str, of_fields: int) -> int:
    """Return the severity of a record: its valid number, or else its text, or else its fields."""
    if 0 < number <= MAX_SEVERITY:
        return number
    return _named_level(text) if text else of_fields


def level_of(fields: Mapping[str, object]) -> int:
    """Return the severity that any fields state, such as the attributes of a span event."""
    return read_fields({k: v for k, v in fields.items() if k in READ_KEYS}).severity


def strings_at(
    fields: Mapping[str, object], table: Iterable[LogField]
) -> Iterator[str]:
    """Yield the values of a table's fields that are non-empty strings."""
    for field in table:
        value = field.path[0] in fields and value_at(fields, field)
        if value and isinstance(value, str):
            yield value


def _text_at(fields: Mapping[str, object], field: LogField) -> str:
    value = value_at(fields, field)
    if field.is_syslog:
        return names.SYSLOG_LEVELS.get(_text(value), "")
    return value if isinstance(value, str) else _text(value)


def value_at(fields: Mapping[str, object], field: LogField) -> object:
    """Return the value of a field, or None. A path also leads into a string of JSON."""
    if field.beside and not _text(fields.get(field.beside)):
        return None
    value = fields.get(str(field.path[0]))
    for step in field.path[1:]:
        if isinstance(value, str):
            value = _parse_nested(value)
        if isinstance(step, str):
            value = value.get(step) if isinstance(value, dict) else None
        else:
            value = value[step] if isinstance(value, list) and value[step:] else None
    return value


def encodable(text: str) -> str:
    """Replace unpaired surrogates, which JSON can encode and UTF-8 cannot."""
    return text if text.isascii() else text.encode(errors="replace").decode()


def _parse_nested(text: str) -> object:
    if text.startswith("["):
        return parse_object(f'{{"": {text}}}').get("")
    return parse_object(text)


def _text(value: object) -> str:
    match value:
        case None | bytes():
            return ""
        case bool():
            return "true" if value else "false"
        case float() if value.is_integer():
            return str(int(value))
        case float():
            return str(value) if isfinite(value) else ""
        case str() | int():
            return str(value)
        case _:
            return _NESTED


@lru_cache(maxsize=1024)
def _present(keys: tuple[str, ...]) -> tuple[tuple[LogField, ...], ...]:
    """Return the entries of each table that can apply. A logger always writes the same keys."""
    return tuple(
        tuple(field for field in table if field.path[0] in keys) for table in _TABLES
    )


@lru_cache(maxsize=1024)
def _level(text: str) -> int:
    return _named_level(names.NUMERIC_LEVELS.get(text, text))


def _named_level(text: str) -> int:
    upper = text.upper()
    for name, prefixes in names.LEVEL_PREFIXES.items():
        if upper.startswith(prefixes):
            return SEVERITIES[name]
    return SEVERITIES.get(names.WHOLE_LEVEL_NAMES.get(upper, ""), 0)


def _first_id(
    fields: Mapping[str, object], table: Iterable[LogField], pattern: re.Pattern[str]
) -> bytes:
    for field in table:
        match = pattern.fullmatch(_text_at(fields, field))
        # Outside a trace, some loggers write zeros.
        if match and any(raw := bytes.fromhex(match[1])):
            return raw
    return b""
