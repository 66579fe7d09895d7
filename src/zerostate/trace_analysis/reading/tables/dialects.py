"""The ways in which senders depart from the semantic conventions.

This is the part of the table in `conventions` that `standard_form` applies.
All patterns are valid in Python and RE2, and match a whole value unless noted otherwise.
"""

from collections.abc import Mapping
from http import HTTPMethod
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.tables.conventions import (
    ERROR_TYPE,
    EXCEPTION,
    HTTP_METHOD,
    HTTP_STATUS,
    ROUTE,
    URL_PATH,
)
from zerostate.units import NS_PER_S

EVENT_PREFIX: Final = "event."
"""Marks a key that is read from the first of a span's events that has it."""

THROWN: Final = tuple(EVENT_PREFIX + key for key in EXCEPTION[:2])
"""The type and the message of a span's exception."""

METHODS: Final = "|".join(HTTPMethod)
METHOD_KEY: Final = "method"
"""Every dialect has an HTTP method in this attribute, which rules out most spans quickly."""


class Dialect(NamedTuple):
    """Generic attribute names, and the neighbouring attributes that give them a meaning.

    Attributes:
        marks: The pattern of each attribute that identifies the dialect, besides `METHOD_KEY`.
        spellings: The keys that stand for each standard key.
        serves: Whether an internal span is a request even if it has a parent.
        is_always_ok: Whether its senders may give the status Ok to every span without an error.
    """

    marks: Mapping[str, str]
    spellings: Mapping[str, tuple[str, ...]]
    serves: bool = False
    is_always_ok: bool = False


STATUS_SPELLINGS: Final = ("status", "status_code", f"{EVENT_PREFIX}status")
ROUTE_SPELLINGS: Final = ("matched_path", "route")
PATH_SPELLINGS: Final = ("uri", "path")

_PLAIN: Final = {
    HTTP_METHOD[0]: (METHOD_KEY,),
    HTTP_STATUS[0]: STATUS_SPELLINGS,
    ROUTE[0]: ROUTE_SPELLINGS,
    URL_PATH[0]: PATH_SPELLINGS,
}

_TARGET: Final = "(?:/|https?://).*"

DIALECTS: Final = (
    # Micrometer, as in Spring Boot. Its ``uri`` is a template.
    Dialect(
        {"outcome": "[A-Z_]+"},
        {**_PLAIN, ROUTE[0]: ("uri",), URL_PATH[0]: (), ERROR_TYPE: ("exception",)},
        is_always_ok=True,
    ),
    # Rust's tower-http, with its default span and with the one of axum's examples.
    Dialect({"uri": "/.*", "version": "HTTP/.*"}, _PLAIN, serves=True),
    Dialect({"matched_path": "/.*"}, _PLAIN, serves=True),
    # Middleware that an application has written itself.
    *(Dialect({key: _TARGET}, _PLAIN) for key in (*PATH_SPELLINGS, "route")),
)
"""The first one that matches applies."""

VALUES: Final = {
    HTTP_STATUS[0]: "([1-5][0-9][0-9])(?: .*)?",
    ROUTE[0]: "(/.*)",
    ERROR_TYPE: "([A-Z].*)",
}
"""Captures the value of a standard key. Others, such as ``none``, stand for a missing one."""

RESPONSE_RECORDERS: Final = {
    f"{EVENT_PREFIX}target": "tower_http::trace::on_request",
    "target": "otel::tracing",
}
"""A server span with one of these values has the status of its response, if that was sent."""

SUCCESS_MARKS: Final = {"celery.state": "SUCCESS"}
"""A consumer span with one of these values has handled any exception that it records."""

REPEATED: Final = ("zerostate.job.repeated", "true")
"""The attribute that a span gets in memory if its trace shows another attempt."""

RETRY_MARKS: Final = dict([("celery.state", "RETRY"), REPEATED])
"""A consumer span with one of these values is not the last attempt of its job."""

ALWAYS_OK_SCOPES: Final = r"(?:org\.springframework|io\.micrometer).*"
"""Some versions of Micrometer Tracing give the status Ok to every span without an error."""

SUCCESS_CODE_SYSTEMS: Final = ("grpc",)
"""The RPC systems whose spans have a code after a success too, so that its absence is evidence."""

DIALECT_KEYS: Final = tuple(
    dict.fromkeys(
        key
        for dialect in DIALECTS
        for keys in (dialect.marks, *dialect.spellings.values())
        for key in keys
    )
)
EVENT_KEYS: Final = tuple(
    key
    for key in (*DIALECT_KEYS, *THROWN, *RESPONSE_RECORDERS)
    if key.startswith(EVENT_PREFIX)
)

GENERIC_NAMES: Final = r"[A-Za-z_-]*|/|(?i:http[ .](?:server\.)?[a-z]+)"
"""The names that a server gives to all of its requests, or to all with one method."""

UNMATCHED_STATUS: Final = "404"
"""The path of such a request is the caller's invention, unless it has a route."""

AROUND_PATH: Final = r"^[a-z]+://[^/?#]*|[?#](?s:.*)"
"""Finds the parts of a URL before and after its path."""

VARIABLE_SEGMENT: Final = r"/(?:[^/v][^/]*|v[^/0-9][^/]*)?[0-9@%][^/]*"
"""Finds a segment of a path that is an id or an address, but not a version such as ``v2``."""

FAILED_GRPC_STATUSES: Final = (
    "UNKNOWN",
    "DEADLINE_EXCEEDED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
)
"""The counterparts of HTTP 5xx."""

ERROR_FLAG: Final = "error"
"""OpenTracing's attribute for a failure, as a boolean or as text."""

UNSENT_STATUSES: Final = ("0", "599")
"""What browsers, proxies and Tornado's client record if there was no response."""

CALLER_LEFT_FLAG: Final = "DC"
"""Among Envoy's `PROXY_FLAGS`."""

CALLER_LEFT_STATUS: Final = "499"
TIMEOUT_STATUS: Final = "504"

CALLER_LEFT_ERRORS: Final = (
    r"context canceled|operation was canceled$"  # Go
    r"|ClientAbortException|AsyncRequestNotUsableException"  # Tomcat, Spring
    r"|\bClientDisconnect(?:ed)?\b|ResponseAborted"  # Starlette, Werkzeug, Next.js
    r"|WebSocketDisconnect|ConnectionClosedOK"  # Starlette, websockets
    r"|^(?i:client disconnected|client closed request|request aborted)$"
)
"""Finds the errors that mean that the caller has closed its connection."""

INTERRUPTION_ERRORS: Final = (
    r"^(?i:cancell?ed|aborted)$|Cancell?(?:ed|ation)(?:Error|Exception)|code = Canceled"
    r"|canceling statement due to user request|AbortError|(?i:broken ?pipe)"
    r"|(?:HttpClosed|ClosedChannel|Eof|Aborted)Exception"
)
"""Finds the errors that may mean the same, but also a timeout or the failure of a callee."""

DISCONNECT_WORDS: Final = "(?i:499|cancel|abort|clos|connect|pipe|reset|client)"
"""Finds the messages that agree with `CALLER_LEFT_STATUS`."""

STREAM_NAMES: Final = "(?:Stream|Tail|Follow|Listen|Chat)(?:ing)?(?:[A-Z][A-Za-z]*)?$|/(?:stream|sse|events)$"
"""Finds the operations that normally last until their caller leaves, besides long polls."""

UNARY_NAMES: Final = r"(?:^|[/. ])(?:Subscribe(?:[A-Z]\w*)?|Watch[A-Z]\w*)$"
"""Finds the names of long polls that ordinary methods have too, so that a long request may be a hang."""

MIN_STREAM_NS: Final = 25 * NS_PER_S
"""A request that its caller ends this late is more likely a stream than a timeout. Spans do not say which."""

RESPONSE_SCOPES: Final = ".*opentelemetry.*"
"""The instrumentations that record the status of every HTTP response."""
