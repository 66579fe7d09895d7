"""The title of a trace: the operation or route of its request, and the outcome.

If a proxy's span has no route, the title uses a route that serves the proxy's path.
"""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final, Literal, NamedTuple, TypeAlias

from zerostate.trace_analysis.reading.call_status import grpc_status, http_status
from zerostate.trace_analysis.reading.requests import (
    AnalysedSpan,
    Outcome,
    Request,
    TraceRequests,
    is_abandoned,
)
from zerostate.trace_analysis.reading.roles import Role, is_health_check, role_of
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.reading.tables.dialects import (
    DIALECT_KEYS,
    EVENT_KEYS,
    STATUS_SPELLINGS,
)
from zerostate.trace_analysis.reading.tables.role_keys import (
    GRAPHQL_NAME,
    RESOLVER_BODY_NAMES,
    ROLE_KEYS,
)

MAX_ENTRY_SPANS: Final = 16
"""A request passes fewer proxies than this before it reaches the service that handles it."""

MAX_VALUE_CHARS: Final = 200

TITLE_KEYS: Final = (
    *keys.HTTP_METHOD,
    *keys.URL,
    *keys.URL_PATH,
    *keys.ROUTE,
    *ROLE_KEYS,
    *GRAPHQL_NAME,
    *(key for key in DIALECT_KEYS if key not in (*STATUS_SPELLINGS, *EVENT_KEYS)),
)
"""The attributes that are read besides the HTTP and RPC status."""

_NAMED_ROUTE: Final = re.compile(r"(?:[A-Z]+ )?(/\S*)")
_PATH: Final = re.compile(r"(?:\w+://[^/?#]*)?([^?#]*)")
_PARAMETER: Final = re.compile(r"[{:<\[]")

_TASK_SPANS: Final = ("task.run", "task.call", "job.run", "execution.task")
_PEER_MESSAGES: Final = ("p2p.", "guild.")

Purpose: TypeAlias = Literal["request", "background", "health_check"]


class Title(NamedTuple):
    """The title of a trace.

    Attributes:
        name: The operation that the request carries, its method and route, or else the name of the root span.
        service: The service that has this route, unless a root span has the same.
        status: The HTTP or gRPC status of the root span, or an empty string.
        failed: Whether the request failed, as opposed to only spans within it.
        purpose: Why the trace ran. Messages, tasks and jobs count as requests.
    """

    name: str
    service: str
    status: str
    failed: bool
    purpose: Purpose = "request"


def title_of(spans: Sequence[AnalysedSpan]) -> Title | None:
    """Return the title of a trace, or None if it has no entry span.

    The first entry span replaces a missing root, which a cloud gateway never exports.
    A proxy does not know the routes of its backends, so the route is that of the first span
    that serves the path of the root span. Calls to other paths never name a trace.
    """
    indices = sorted(
        (index for index, span in enumerate(spans) if is_entry(span)),
        key=lambda index: (not spans[index].timed.is_root, spans[index].timed.start_ns),
    )[:MAX_ENTRY_SPANS]
    if not indices:
        return None
    entries = [spans[index] for index in indices]
    requests = _requests(spans, indices)
    root = handler = entries[0]
    name = root.name
    if method := first_text(root.attributes, *keys.HTTP_METHOD):
        serving = (span for span in entries if _serves(span, root))
        handler = next(serving, root)
        is_unnamed = name in (method, "HTTP", f"HTTP {method}")
        if target := _route(handler) or (is_unnamed and _path(root)):
            name = f"{method} {target.removeprefix(f'{method} ')}"
    for index, request in requests.items():
        entry = spans[index]
        is_addressed = entry is handler or (_path(root) and _path(entry) == _path(root))
        if (
            is_addressed
            and request.naming != index
            and _is_operation(spans[request.naming])
        ):
            handler = entry
            name = spans[request.naming].name
            break
    http, grpc = http_status(root.attributes), grpc_status(root.attributes)
    # Without the root, it is unknown whether the failure of a call was handled.
    failed = any(
        request.outcome is Outcome.FAILED
        for index, request in requests.items()
        if spans[index].timed.is_root or not root.timed.is_root
    )
    return Title(
        name,
        ""
        if root.timed.is_root and handler.service == root.service
        else handler.service,
        # gRPC reports its errors in responses whose HTTP status is 200.
        keys.GRPC_STATUSES[grpc] if grpc is not None else http[:MAX_VALUE_CHARS],
        http.startswith("5") or failed,
        _purpose(name, entries),
    )


def _purpose(name: str, entries: Sequence[AnalysedSpan]) -> Purpose:
    if is_health_check(name):
        return "health_check"
    return "request" if any(map(_is_requested, entries)) else "background"


def _is_requested(entry: AnalysedSpan) -> bool:
    # Peers exchange messages all the time, whether or not they have tasks.
    if entry.timed.is_client or entry.name.startswith(_PEER_MESSAGES):
        return False
    return (
        entry.is_server
        or entry.timed.is_consumer
        or entry.name in _TASK_SPANS
        or bool(first_text(entry.attributes, *keys.HTTP_METHOD))
    )


def is_entry(span: AnalysedSpan) -> bool:
    return span.timed.is_root or span.is_server or span.timed.is_consumer


def needs_whole_trace(excerpt: Sequence[AnalysedSpan]) -> bool:
    """Return whether a title depends on the spans between those of an excerpt.

    An excerpt has the entry spans of a trace, and its operations and failed internal spans, up to
    `MAX_ENTRY_SPANS` of each group. The model assigns the latter to the enclosing request.
    """
    servers = [span for span in excerpt if span.is_server]
    if any(map(_has_unclear_outcome, servers)):
        return True
    inner = [span for span in excerpt if not is_entry(span)]
    plain = Counter(span.service for span in servers if not _is_operation(span))
    operations = [
        span for span in excerpt if span.service in plain and _is_operation(span)
    ]
    if not operations:
        return False
    may_be_nested = bool(Counter(span.service for span in operations) - plain)
    known = {span.timed.span_id for span in excerpt}
    is_detached = any(
        span.is_server and span.timed.parent_id not in known for span in operations
    )
    may_be_forwarded = len(servers) > 1 and (
        any(span.is_failed for span in excerpt)
        or any(is_abandoned(server, each) for server in servers for each in operations)
    )
    lacks_resolver = any(span.name in RESOLVER_BODY_NAMES for span in inner)
    is_truncated = len(inner) >= MAX_ENTRY_SPANS
    return (
        may_be_nested
        or is_detached
        or may_be_forwarded
        or lacks_resolver
        or is_truncated
    )


def _has_unclear_outcome(server: AnalysedSpan) -> bool:
    """Return whether a request's outcome may depend on events and messages, which an excerpt lacks."""
    if not first_text(server.attributes, *keys.HTTP_METHOD, *keys.RPC_SYSTEM):
        return False
    if grpc_status(server.attributes) is not None:
        return False
    status = http_status(server.attributes)
    return not status or (server.is_failed and not status.startswith("5"))


def _requests(
    spans: Sequence[AnalysedSpan], entries: Sequence[int]
) -> dict[int, Request]:
    """Return the request of each entry span, or nothing if none can affect the title."""
    if not any(span.is_failed or _is_operation(span) for span in spans):
        return {}
    requests = TraceRequests(spans)
    return {index: requests.of(index) for index in entries if index in requests.entries}


def _is_operation(span: AnalysedSpan) -> bool:
    role = role_of(span.name, span.attributes, span.scope, is_server=span.is_server)
    return role is Role.OPERATION and not span.timed.is_client


def _route(span: AnalysedSpan) -> str:
    named = _NAMED_ROUTE.fullmatch(span.name)
    route = first_text(span.attributes, *keys.ROUTE) or (named[1] if named else "")
    return route[:MAX_VALUE_CHARS]


def _path(span: AnalysedSpan) -> str:
    url = first_text(span.attributes, *keys.URL_PATH, *keys.URL)[:MAX_VALUE_CHARS]
    return match[1] if (match := _PATH.match(url)) else ""


def _serves(span: AnalysedSpan, root: AnalysedSpan) -> bool:
    """Return whether the route of `span` is for the root's path, less any stripped prefix."""
    route, path = _route(span), _path(root)
    if not route or not path or "*" in route:
        return False
    if span.service != root.service and _path(span) == path:
        return True
    parts, segments = route.strip("/").split("/"), path.strip("/").split("/")
    pairs = zip(reversed(parts), reversed(segments), strict=False)
    literals = [part == given for part, given in pairs if not _PARAMETER.search(part)]
    is_suffix = bool(literals) and len(parts) < len(segments)
    return all(literals) and (is_suffix or len(parts) == len(segments))
