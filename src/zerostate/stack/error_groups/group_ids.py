"""The id of an error's group. After a change, raise both revisions in `history.py`."""

import hashlib
import re
from collections.abc import Hashable
from typing import Final, NamedTuple

from zerostate.stack.error_groups.messages import WRAPPER_NOTE
from zerostate.stack.error_groups.origin import TraceError
from zerostate.stack.otlp import AnyValue, SpanKind
from zerostate.stack.store.aggregates.failure_shapes import CALLEE_KEYS
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.error_groups.fingerprint import (
    SCHEMA_OBJECT,
    RootCause,
    class_name,
    dependency_message,
    message_key,
    message_template,
    normalise_message,
    skip_blank_lines,
)
from zerostate.trace_analysis.error_groups.stack_traces import (
    MAX_LINE_CHARS,
)
from zerostate.trace_analysis.reading.call_status import http_status
from zerostate.trace_analysis.reading.tables.conventions import (
    CONNECTION_ERRORS,
    DATABASE_STATE_ERRORS,
    DB_SYSTEM,
    ROUTE,
    first_text,
)

_MISSING_COLUMN: Final = re.compile(
    r'column "?([\w.]+)"?(?: of relation "[^"]+")? does not exist'
    r"|(?:Unknown column '|Invalid column name '|no such column: |has no column named )([\w.]+)"
)

_APPENDED_VALUE: Final = re.compile(r"( [^ :]+): .*")
"""The text after a phrase and a colon, as in ``unknown user: ann``."""


class Identity(NamedTuple):
    """The id of a group, and whether it is independent of the error's message."""

    group_id: str
    ignores_message: bool = False


def stable_hash(value: Hashable) -> str:
    return hashlib.sha256(repr(value).encode()).hexdigest()[:16]


def identity(cause: TraceError, root: RootCause) -> Identity:
    if cause.caller:
        return Identity(_id(cause, _details(cause, root)), ignores_message=True)
    if database := (
        _missing_column(cause, root)
        or _database_details(cause, root)
        or _any_command(cause, root)
    ):
        return Identity(_id(cause, database))
    details = [*_details(cause, root), *root.callers]
    if wrapper := dependency_message(root.text, root.wrappers):
        # The address would make a group of each host that a crawler or a webhook calls.
        details.append(class_name(wrapper.partition(": ")[0]))
    if root.raised_text:
        details.append(root.raised_text)
    if root.is_located and root.is_ambiguous:
        details.append(_APPENDED_VALUE.sub(r"\1", message_template(root.message)))
    ignores_message = root.is_located and not root.is_ambiguous
    return Identity(_id(cause, tuple(details)), ignores_message)


def _id(cause: TraceError, details: tuple[Hashable, ...]) -> str:
    reporter = Service.of(cause.row.origin.resource)
    return stable_hash(
        (cause.origin["service"], (reporter.name, reporter.namespace), *details)
    )


def _call_attributes(cause: TraceError) -> dict[str, AnyValue]:
    span = cause.row.span
    return dict(span.attributes) if span.kind == SpanKind.CLIENT else {}


def _first_line(cause: TraceError, root: RootCause) -> str:
    message = root.message or cause.row.span.status.message
    return skip_blank_lines(message)[:MAX_LINE_CHARS].partition("\n")[0]


def _missing_column(cause: TraceError, root: RootCause) -> tuple[Hashable, ...]:
    """Identify a column without its table, for which each statement has another alias."""
    if (match := _MISSING_COLUMN.search(_first_line(cause, root))) is None:
        return ()
    return "missing column", (match[1] or match[2]).rpartition(".")[2]


def _any_command(cause: TraceError, root: RootCause) -> tuple[Hashable, ...]:
    """Identify a database's error without frames, whichever command it interrupted."""
    call = _call_attributes(cause)
    system = first_text(call, *DB_SYSTEM)
    line = _first_line(cause, root)
    if root.location or not (system and message_key(line)):
        return ()
    target = normalise_message(cause.row.span.name.partition(" ")[2])
    return (
        system,
        first_text(call, *CALLEE_KEYS),
        target,
        class_name(root.type),
        message_template(line),
    )


def _database_details(cause: TraceError, root: RootCause) -> tuple[Hashable, ...]:
    """Return the fingerprint of a database's error whose message names its cause, or nothing."""
    if cause.caller:
        return ()
    call = _call_attributes(cause)
    system = first_text(call, *DB_SYSTEM)
    line = _first_line(cause, root)
    if (state := re.search(DATABASE_STATE_ERRORS, line)) or (
        system and (state := re.search(CONNECTION_ERRORS, line))
    ):
        return "database", system, first_text(call, *CALLEE_KEYS), state[0]
    if system and not root.is_located and (names := re.findall(SCHEMA_OBJECT, line)):
        return "database", class_name(root.type), message_template(line), *names
    return ()


def _details(cause: TraceError, root: RootCause) -> tuple[Hashable, ...]:
    if cause.caller:
        # Refused, reset and timed-out connections are symptoms of the same outage.
        return ()
    if root.is_located:
        return class_name(root.type), *root.location
    span, origin = cause.row.span, cause.origin
    fallback = origin["message"].partition(WRAPPER_NOTE)[0]
    message = message_template(root.message or span.status.message or fallback)
    if root.location:
        return class_name(root.type), message, *root.location
    operation = normalise_message(origin["operation"])
    is_renamed = cause.stored and cause.stored.span.kind != span.kind
    if is_renamed and not first_text(dict(span.attributes), *ROUTE):
        # Each page of a route would be a group.
        operation = ""
    return class_name(root.type), http_status(dict(span.attributes)), operation, message
