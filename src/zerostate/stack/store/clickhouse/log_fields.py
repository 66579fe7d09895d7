"""ClickHouse's SQL for `reading_of`, generated from the same table of fields.

Collectors write to the same table, so it has no columns for what the stack reads.
"""

from collections.abc import Iterable
from typing import Final

from sqlglot import exp

from zerostate.stack.store.model.log_severity import level_sql, severity_sql
from zerostate.trace_analysis.reading.log_fields import (
    MAX_SEVERITY,
    OBJECT_START,
    SEVERITIES,
)
from zerostate.trace_analysis.reading.tables import log_conventions as names
from zerostate.trace_analysis.reading.tables.log_conventions import LogField


def _literal(value: str | int) -> str:
    return exp.convert(value).sql("clickhouse")


def _bound(name: str, value: str, result: str) -> str:
    """Return `result`, in which `name` stands for a value that is computed once."""
    return f"arrayMap({name} -> {result}, [{value}])[1]"


_TOKEN: Final = _literal(r'"(?:[^"\\]|\\.)*"|[-+.\w]+|[^-+.\w"]+|"')
_NOT_FINITE: Final = _literal(r"^(?:NaN|-?Infinity|-?[0-9.]+[eE][-+]?[0-9]{3,})$")
_SURROGATE: Final = _literal(r"\\u[dD][89a-fA-F][0-9a-fA-F]{2}")
_REPAIRED: Final = (
    f"arrayStringConcat(arrayMap(token -> multiIf(match(token, {_NOT_FINITE}), 'null', "
    "match(token, '^-?[1-9][0-9]{18,}$'), concat('\"', token, '\"'), "
    f"isValidJSON(token), token, replaceRegexpAll(token, {_SURROGATE}, '?')), "
    f"extractAll(Body, {_TOKEN})))"
)
"""The body without the values that loggers write and ClickHouse's parser rejects: NaN,
integers above 64 bits, and unpaired surrogates."""

_DOCUMENT: Final = (
    f"multiIf(NOT match(Body, {_literal(OBJECT_START.pattern)}), '', "
    f"isValidJSON(Body), Body, {_REPAIRED})"
)

_FIELDS: Final = (
    f"mapConcat(JSONExtract({_DOCUMENT}, 'Map(String, String)'), "
    "CAST(LogAttributes, 'Map(String, String)'))"
)
"""The text of each top-level field. A lookup finds the first of two equal keys."""


def _text_at(field: LogField) -> str:
    key, *steps = field.path
    text = f"fields[{_literal(key)}]"
    for step in steps:
        index = _literal(step + 1 if isinstance(step, int) else step)
        text = f"JSONExtract({text}, {index}, 'String')"
    if field.is_syslog:
        numbers = ", ".join(map(_literal, names.SYSLOG_LEVELS))
        levels = ", ".join(map(_literal, names.SYSLOG_LEVELS.values()))
        text = f"transform({text}, [{numbers}], [{levels}], '')"
    if field.beside:
        return f"if(fields[{_literal(field.beside)}] = '', '', {text})"
    return text


def _texts(table: Iterable[LogField]) -> str:
    return f"arrayFilter(text -> text != '', [{', '.join(map(_text_at, table))}])"


def _first_id(table: Iterable[LogField], pattern: str, length: int) -> str:
    padded = f"leftPad(extract(text, {_literal(pattern + '$')}), {length}, '0')"
    digits = f"arrayMap(text -> {padded}, {_texts(table)})"
    return f"lower(arrayFirst(digits -> match(digits, '[^0]'), {digits}))"


_LEVELS: Final = f"arrayMap(text -> {level_sql('text')}, {_texts(names.LEVEL_FIELDS)})"
_OMITTED: Final = (
    f"if(fields[{_literal(names.OMITTED_INFO)}] = '', 0, {SEVERITIES['INFO']})"
)

FIELD_SEVERITY: Final = _bound(
    "fields",
    _FIELDS,
    f"arrayFirst(number -> number > 0, arrayPushBack({_LEVELS}, {_OMITTED}))",
)
SENT_SEVERITY: Final = severity_sql("SeverityNumber", "SeverityText")
SEVERITY: Final = severity_sql("SeverityNumber", "SeverityText", FIELD_SEVERITY)
LACKS_SEVERITY: Final = (
    f"(SeverityText = '' AND SeverityNumber NOT BETWEEN 1 AND {MAX_SEVERITY})"
)
"""A separate condition on this lets ClickHouse skip the bodies of all other records."""

_STATED_TRACE_ID: Final = _first_id(names.TRACE_ID_FIELDS, names.TRACE_ID, 32)
_STATED_SPAN_ID: Final = _first_id(names.SPAN_ID_FIELDS, names.SPAN_ID, 16)

TRACE_ID: Final = (
    f"if(TraceId != '', TraceId, {_bound('fields', _FIELDS, _STATED_TRACE_ID)})"
)
SPAN_ID: Final = "if(TraceId != '', SpanId, {})".format(
    _bound("fields", _FIELDS, f"if({_STATED_TRACE_ID} = '', SpanId, {_STATED_SPAN_ID})")
)

_IS_NAME: Final = (
    f"NOT match(text, '^[{{[]') AND lengthUTF8(text) <= {names.MAX_LOGGER_CHARS}"
)
LOGGER: Final = "coalesce(nullIf({}, ''), ScopeName)".format(
    _bound(
        "fields",
        _FIELDS,
        f"arrayFirst(text -> {_IS_NAME}, {_texts(names.LOGGER_FIELDS)})",
    )
)


def in_trace(trace_id: bytes) -> str:
    """Return the condition for the records of a trace. Only those that mention it are parsed."""
    digits, short = _literal(trace_id.hex()), _literal(_shortest_form(trace_id))
    mentions = (
        f"positionCaseInsensitive(Body, {short}) > 0 OR arrayExists("
        f"text -> positionCaseInsensitive(text, {short}) > 0, mapValues(LogAttributes))"
    )
    return (
        f"(TraceId = {digits} OR TraceId = '' AND "
        f"if({mentions}, {TRACE_ID} = {digits}, false))"
    )


def indexed_mentions(trace_id: bytes) -> list[str]:
    """Return conditions for records that have or mention a trace id, each of which has an index."""
    conditions = [f"TraceId = {_literal(trace_id.hex())}"]
    for form in dict.fromkeys([trace_id.hex(), _shortest_form(trace_id)]):
        conditions.append(f"hasToken(lower(Body), {_literal(form)})")
        conditions.append(f"has(mapValues(LogAttributes), {_literal(form)})")
    return conditions


def _shortest_form(trace_id: bytes) -> str:
    """Return the digits of an id, without the padding of one that has 64 bits."""
    return trace_id.removeprefix(bytes(8)).hex()
