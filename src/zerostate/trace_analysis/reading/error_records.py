"""Attributes, and events and log records at level ERROR, read as the exception that a failed request lacks."""

import re
from collections.abc import Mapping
from typing import Final

from zerostate.trace_analysis.reading.call_status import exception_type_of
from zerostate.trace_analysis.reading.log_fields import (
    SEVERITIES,
    encodable,
    level_of,
    strings_at,
)
from zerostate.trace_analysis.reading.log_messages import (
    body_fields,
    message_field,
    message_of,
)
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import log_conventions
from zerostate.trace_analysis.reading.tables.conventions import first_of, first_text

_RETRY: Final = re.compile(keys.RETRY_EXCEPTION, re.ASCII)


def is_error_event(attributes: Mapping[str, object]) -> bool:
    return level_of(attributes) >= SEVERITIES["ERROR"]


def retried_exception(attributes: Mapping[str, object]) -> tuple[str, str] | None:
    """Return the type and the arguments of the exception after which a job is retried."""
    match = _RETRY.match(first_text(attributes, *keys.RETRY_REASON))
    return (match[1], match[2].removesuffix(")")) if match else None


def exception_in(attributes: Mapping[str, object]) -> tuple[tuple[str, str], ...]:
    """Return the attributes of the exception that those of a span describe, if any."""
    type_key, message_key, _ = keys.EXCEPTION
    if retried := retried_exception(attributes):
        kind, arguments = retried
        text = re.fullmatch(r"""(['"])(.*)\1,?""", arguments, re.DOTALL)
        return (type_key, kind), (message_key, text[2] if text else arguments)
    stack_trace = first_text(attributes, *keys.STACK_ATTRIBUTES)
    if not stack_trace:
        return ()
    kind = first_text(attributes, type_key) or exception_type_of(attributes)
    message = first_text(attributes, message_key, keys.ERROR_MESSAGE)
    return tuple(zip(keys.EXCEPTION, (kind, message, stack_trace), strict=True))


def exception_of(
    body: str, attributes: Mapping[str, object]
) -> tuple[tuple[str, str], ...]:
    """Return the attributes of an exception with the message and the source line of a record."""
    _, message_key, stack_key = keys.EXCEPTION
    fields = body_fields(body.strip())
    message = message_of(body or message_field(attributes)).text
    errors = strings_at(attributes, log_conventions.ERROR_FIELDS)
    error = encodable(first_of(attributes, (message_key,)) or next(errors, ""))
    if error not in message:
        message = f"{message}: {error}" if message else error
    stack_trace = next(strings_at(fields, log_conventions.STACK_TRACE_FIELDS), "")
    values = {stack_key: stack_trace, **attributes, **fields}
    copied = (stack_key, *keys.CODE_FILE, *keys.CODE_LINE, *keys.CODE_FUNCTION)
    pairs = ((key, encodable(first_of(values, (key,)))) for key in copied)
    return (message_key, message), *(pair for pair in pairs if pair[1])
