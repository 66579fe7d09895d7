"""A span as an instrumentation that follows the semantic conventions would have sent it.

Analyses read spans in this form, and stored spans stay as they are.
"""

import re
from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.call_status import grpc_status, http_status
from zerostate.trace_analysis.reading.error_records import retried_exception
from zerostate.trace_analysis.reading.roles import (
    MAX_NAME_CHARS,
    is_health_check,
    operation_name,
)
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import dialects as table
from zerostate.trace_analysis.reading.tables import message_keys
from zerostate.trace_analysis.reading.tables.conventions import first_of, first_text
from zerostate.trace_analysis.reading.tables.role_keys import (
    GRAPHQL_NAME,
    GRAPHQL_PATH,
    GRAPHQL_TYPE,
)

NO_RESPONSE: Final = "no response"
"""The error of a span that has failed without any other description."""

MAX_ERROR_CHARS: Final = 1_000
"""The part of an error message that is searched for signs of a cancellation."""

DURATION_STEPS_NS: Final = (keys.MIN_WAIT_NS, table.MIN_STREAM_NS)
"""The durations that the rules distinguish."""

_WITH_OUTCOME: Final = (Kind.SERVER, Kind.CLIENT, Kind.CONSUMER)

_METHOD: Final = re.compile(table.METHODS)
_GENERIC_NAME: Final = re.compile(table.GENERIC_NAMES)
_CALLER_LEFT: Final = re.compile(table.CALLER_LEFT_ERRORS)
_INTERRUPTION: Final = re.compile(table.INTERRUPTION_ERRORS)
_DISCONNECT: Final = re.compile(f"{table.DISCONNECT_WORDS}|{NO_RESPONSE}")
_STREAM: Final = re.compile(f"{keys.LONG_POLL_NAMES}|{table.STREAM_NAMES}")
_TASK_NAME: Final = re.compile(message_keys.TASK_NAMES)
_EVENT_KEYS: Final = {k.removeprefix(table.EVENT_PREFIX): k for k in table.EVENT_KEYS}


class Ending(IntEnum):
    """What a span says about whether the caller of its request has left."""

    UNKNOWN = 0
    """It succeeded, was interrupted, or failed without a reason."""
    CALLER_LEFT = 1
    OTHER_ERROR = 2
    TIMEOUT = 3
    """It stopped waiting for its calls, which are then cancelled."""


class SpanFacts(NamedTuple):
    """What is known about a span without its trace.

    Attributes:
        attributes: Its own, and those that `with_event_facts` adds.
        error: The status message, or None if the span has not failed.
        duration_ns: It may be rounded down to the nearest of `DURATION_STEPS_NS`.
        is_ok: Whether it has the status Ok.
    """

    name: str
    kind: int
    attributes: Mapping[str, object]
    error: str | None = None
    scope: str = ""
    is_root: bool = False
    duration_ns: int = 0
    is_ok: bool = False

    @property
    def has_waited(self) -> bool:
        return self.duration_ns >= keys.MIN_WAIT_NS


def with_event_facts(
    attributes: Mapping[str, object], of_events: Iterable[tuple[str, object]]
) -> Mapping[str, object]:
    """Add the `EVENT_KEYS` to the attributes of a span, given those of all its events."""
    found = [(_EVENT_KEYS[k], value) for k, value in of_events if k in _EVENT_KEYS]
    return {**attributes, **dict(reversed(found))} if found else attributes


def standard_form(span: SpanFacts) -> SpanFacts:
    """Return a span with standard attributes, and with the kind, name and error that they imply.

    A span that needs no change is returned itself.
    """
    return in_dialect(span, _dialect_of(span.attributes))


def in_dialect(span: SpanFacts, dialect: table.Dialect | None) -> SpanFacts:
    """Like `standard_form`, for a span whose dialect is known."""
    if span.kind == Kind.SERVER and names_unknown_path(span.name, span.attributes):
        span = span._replace(name=span.name.partition(" ")[0])
    if dialect:
        span = span._replace(attributes=_translated(span.attributes, dialect))
    if implied := _implied_attributes(span):
        span = span._replace(attributes={**implied, **span.attributes})
    if span.kind <= Kind.INTERNAL and _is_request(span, dialect):
        span = span._replace(kind=Kind.SERVER, name=_http_name(span, uses_path=True))
    if span.kind <= Kind.SERVER and (name := _name(span)) != span.name:
        span = span._replace(name=name)
    if span.error == "" and (text := first_text(span.attributes, keys.ERROR_MESSAGE)):
        span = span._replace(error=text)
    if span.error is None and not _is_declared_ok(span, dialect) and _has_failed(span):
        span = span._replace(error=_implied_error(span))
    if span.error is not None and http_status(span.attributes) in table.UNSENT_STATUSES:
        span = _without_status(span)
    if _holds_connection(span):
        span = span._replace(kind=Kind.INTERNAL)
    return _with_messaging_kind(span)


def _with_messaging_kind(span: SpanFacts) -> SpanFacts:
    """Return a client or server span as the producer or consumer that it is, if it is one."""
    if span.kind not in (Kind.CLIENT, Kind.SERVER):
        return span
    if task := _TASK_NAME.fullmatch(span.name):
        kind = Kind.PRODUCER if task[1] == message_keys.TASK_SENDER else Kind.CONSUMER
        attributes = {keys.QUEUE[0]: operation_name(task[2]), **span.attributes}
        return span._replace(kind=kind, attributes=attributes)
    operation = first_text(span.attributes, *message_keys.OPERATION)
    if span.kind == Kind.CLIENT and operation == message_keys.PROCESSING:
        return span._replace(kind=Kind.CONSUMER)
    return span


def names_unknown_path(name: str, attributes: Mapping[str, object]) -> bool:
    """Return whether a server span is named after a path that matched no route, as in Pyramid."""
    if http_status(attributes) != table.UNMATCHED_STATUS:
        return False
    method, _, path = name.partition(" ")
    target = first_text(attributes, *keys.URL_PATH)
    return (
        path.startswith("/")
        and path in (target, re.sub(table.AROUND_PATH, "", target))
        and method == first_text(attributes, *keys.HTTP_METHOD)
        and bool(_METHOD.fullmatch(method))
        and not first_text(attributes, *keys.ROUTE)
    )


def ending_of(span: SpanFacts) -> Ending:
    """Classify the error of a span in standard form."""
    if span.error is None:
        return Ending.UNKNOWN
    status = http_status(span.attributes)
    if status == table.TIMEOUT_STATUS:
        return Ending.TIMEOUT
    texts = _error_texts(span)
    if any(map(_CALLER_LEFT.search, texts)):
        return Ending.CALLER_LEFT
    if _is_disconnect(span.attributes):
        # An application may use HTTP 499 for errors of its own.
        is_own_error = span.error and not _DISCONNECT.search(span.error)
        return Ending.OTHER_ERROR if is_own_error else Ending.CALLER_LEFT
    is_server = span.kind == Kind.SERVER
    if _grpc_name(span) == "CANCELLED" or any(map(_INTERRUPTION.search, texts)):
        # A server that could still send an error response has not lost its caller.
        is_own_connection = is_server and not _is_error_response(span)
        return Ending.CALLER_LEFT if is_own_connection else Ending.UNKNOWN
    has_reason = bool(texts) or span.kind == Kind.CLIENT
    return Ending.OTHER_ERROR if has_reason else Ending.UNKNOWN


def _dialect_of(attributes: Mapping[str, object]) -> table.Dialect | None:
    method = attributes.get(table.METHOD_KEY)
    if not (isinstance(method, str) and _METHOD.fullmatch(method)):
        return None
    for dialect in table.DIALECTS:
        if all(
            re.fullmatch(pattern, first_of(attributes, (key,)))
            for key, pattern in dialect.marks.items()
        ):
            return dialect
    return None


def _translated(
    attributes: Mapping[str, object], dialect: table.Dialect
) -> Mapping[str, object]:
    added = {}
    for key, spellings in dialect.spellings.items():
        pattern = table.VALUES.get(key, "(.+)")
        if value := re.fullmatch(pattern, first_of(attributes, spellings)):
            added[key] = value[1]
    if http_status(attributes):
        added.pop(keys.HTTP_STATUS[0], None)
    return {**added, **attributes}


def _implied_attributes(span: SpanFacts) -> dict[str, object]:
    """Return the standard attributes that follow from others, whatever the dialect."""
    implied: dict[str, object] = {}
    for key, (mark, value) in keys.MARKED_STATEMENTS.items():
        if span.attributes.get(mark) == value and key in span.attributes:
            implied[keys.STATEMENT[-1]] = span.attributes[key]
    if span.kind == Kind.CONSUMER and (retried := retried_exception(span.attributes)):
        implied[table.THROWN[0]] = retried[0]
    return implied


def _is_request(span: SpanFacts, dialect: table.Dialect | None) -> bool:
    """Return whether an internal span is a request. Below a root, it may be only a handler."""
    if dialect:
        return dialect.serves or span.is_root
    return (
        span.is_root
        and bool(first_text(span.attributes, *keys.HTTP_METHOD))
        and bool(first_text(span.attributes, *keys.ROUTE, *keys.URL_PATH))
    )


def _implied_error(span: SpanFacts) -> str:
    """Describe a failure, unless other attributes do."""
    if span.kind == Kind.CONSUMER:
        return first_text(span.attributes, keys.ERROR_TYPE, *table.THROWN)
    is_described = first_text(span.attributes, *keys.STATUS_KEYS, keys.ERROR_TYPE)
    thrown = first_text(span.attributes, table.THROWN[0])
    if span.kind == Kind.CLIENT and thrown and not is_described:
        return thrown
    if http_status(span.attributes) or _error_texts(span):
        return ""
    return _grpc_name(span) or (NO_RESPONSE if span.kind == Kind.CLIENT else "")


def _without_status(span: SpanFacts) -> SpanFacts:
    pairs = (
        pair for pair in span.attributes.items() if pair[0] not in keys.HTTP_STATUS
    )
    return span._replace(attributes=dict(pairs), error=span.error or NO_RESPONSE)


def _is_disconnect(attributes: Mapping[str, object]) -> bool:
    """Return whether a proxy reports that its caller left before the response."""
    status = http_status(attributes)
    if status not in ("", *table.UNSENT_STATUSES):
        return status == table.CALLER_LEFT_STATUS
    return table.CALLER_LEFT_FLAG in first_text(attributes, *keys.PROXY_FLAGS).split(
        ","
    )


def _holds_connection(span: SpanFacts) -> bool:
    return (
        (span.name, span.kind, span.error) == (keys.HELD_CONNECTION, Kind.CLIENT, None)
        and not span.is_root
        and bool(first_text(span.attributes, *keys.PEER_KEYS["database"]))
    )


def _name(span: SpanFacts) -> str:
    attributes = span.attributes
    if operation_type := first_text(attributes, *GRAPHQL_TYPE):
        own = first_text(attributes, *GRAPHQL_NAME)
        if own in span.name or first_text(attributes, *GRAPHQL_PATH):
            return span.name
        return f"{operation_type} {own}"
    return _http_name(span, uses_path=False) if span.kind == Kind.SERVER else span.name


def _http_name(span: SpanFacts, *, uses_path: bool) -> str:
    """Replace a generic name with the method and the route.

    Without `uses_path`, a path stands in for the route only for a health check, or after an
    exception that skipped the naming of the span. A proxy would otherwise have an endpoint for each page of its backends.
    """
    if not _GENERIC_NAME.fullmatch(span.name):
        return span.name
    method = first_text(span.attributes, *keys.HTTP_METHOD)
    route = first_text(span.attributes, *keys.ROUTE)
    if not method or route == span.name:
        return span.name
    if route:
        return f"{method} {route.removeprefix(f'{method} ')}"
    if (status := http_status(span.attributes)) == table.UNMATCHED_STATUS:
        return span.name
    target = first_text(span.attributes, *keys.URL_PATH)[:MAX_NAME_CHARS]
    path = re.sub(table.VARIABLE_SEGMENT, "/?", re.sub(table.AROUND_PATH, "", target))
    has_crashed = not status and first_text(span.attributes, *table.THROWN)
    # Without a route, a further segment may be a parameter, as in ``/ping/nightly-backup``.
    is_probe = is_health_check(path) and re.search(f"{keys.PROBE_WORDS}/?$", path)
    is_usable = path and (uses_path or has_crashed or is_probe)
    return f"{method} {path}" if is_usable else span.name


def _is_declared_ok(span: SpanFacts, dialect: table.Dialect | None) -> bool:
    """Return whether a program or a pipeline has set the status Ok, which overrides the attributes."""
    if not span.is_ok or (dialect and dialect.is_always_ok):
        return False
    return not re.fullmatch(table.ALWAYS_OK_SCOPES, span.scope)


def _has_failed(span: SpanFacts) -> bool:
    """Return whether a span without an error status records a failure in another way."""
    attributes = span.attributes
    if span.kind not in _WITH_OUTCOME or STATE_ATTRIBUTE in attributes:
        return False
    if span.kind == Kind.CONSUMER:
        marks = table.SUCCESS_MARKS.items()
        return _has_thrown(span) and not any(attributes.get(k) == v for k, v in marks)
    return _has_failed_call(span)


def _has_thrown(span: SpanFacts) -> bool:
    # The task network records expected outcomes in the same attribute.
    types = () if span.scope.startswith(keys.NETWORK_SCOPE) else (keys.ERROR_TYPE,)
    return bool(first_text(span.attributes, *types, *table.THROWN))


def _has_failed_call(span: SpanFacts) -> bool:
    """Like `_has_failed`, for either side of a call."""
    attributes = span.attributes
    status = http_status(attributes)
    grpc = _grpc_name(span)
    if _is_error_response(span):
        return True
    if _is_disconnect(span.attributes) or grpc == "CANCELLED":
        is_harmful = span.kind == Kind.SERVER or span.has_waited
        is_long = grpc and span.duration_ns >= table.MIN_STREAM_NS
        return is_harmful and not (is_long or _STREAM.search(span.name))
    if first_text(attributes, table.ERROR_FLAG).lower() == "true":
        return True
    if status not in ("", *table.UNSENT_STATUSES) or first_of(
        attributes, keys.RPC_STATUS
    ):
        return False
    return _lacks_response(span)


def _is_error_response(span: SpanFacts) -> bool:
    is_5xx = http_status(span.attributes).startswith("5")
    return is_5xx or _grpc_name(span) in table.FAILED_GRPC_STATUSES


def _lacks_response(span: SpanFacts) -> bool:
    """Return whether a span has no status code because no response was sent."""
    attributes = span.attributes
    if span.kind == Kind.SERVER:
        system = first_text(attributes, *keys.RPC_SYSTEM)
        if system and system not in table.SUCCESS_CODE_SYSTEMS:
            return bool(first_text(attributes, keys.ERROR_TYPE))
        has_codes = system or first_text(attributes, *keys.HTTP_METHOD)
        return bool(
            has_codes and first_text(attributes, keys.ERROR_TYPE, *table.THROWN)
        )
    # The task network records expected outcomes in the same attribute.
    if span.scope.startswith(keys.NETWORK_SCOPE):
        return False
    error_type = first_text(attributes, keys.ERROR_TYPE)
    thrown = [text for key in table.THROWN if (text := first_text(attributes, key))]
    if error_type:
        is_error = not _INTERRUPTION.search(error_type)
    else:
        is_error = bool(thrown) and not any(map(_is_cancellation, thrown))
    if is_error:
        return True
    # A call that is cancelled at once has lost a race, or its result is no longer needed.
    if not span.has_waited or _STREAM.search(span.name):
        return False
    is_http = first_text(attributes, *keys.HTTP_METHOD)
    return bool(
        error_type
        or thrown
        or (is_http and re.fullmatch(table.RESPONSE_SCOPES, span.scope))
    )


def _is_cancellation(text: str) -> bool:
    start = text[:MAX_ERROR_CHARS]
    return bool(_INTERRUPTION.search(start) or _CALLER_LEFT.search(start))


def _grpc_name(span: SpanFacts) -> str:
    if span.attributes.keys().isdisjoint(keys.RPC_STATUS):
        return ""
    code = grpc_status(span.attributes)
    return "" if code is None else keys.GRPC_STATUSES[code]


def _error_texts(span: SpanFacts) -> list[str]:
    """Return the descriptions of a span's error, other than a status code."""
    own = (first_text(span.attributes, k) for k in (keys.ERROR_TYPE, *table.THROWN))
    return [
        text[:MAX_ERROR_CHARS]
        for text in (span.error, *own)
        if text and not text.isdigit()
    ]
