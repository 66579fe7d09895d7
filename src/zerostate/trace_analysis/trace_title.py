"""The title of a trace: the route of its request, and the outcome."""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from zerostate.trace_analysis import conventions as keys
from zerostate.trace_analysis.call_status import grpc_status, http_status
from zerostate.trace_analysis.conventions import first_text

MAX_ENTRY_SPANS: Final = 16
"""A request passes fewer proxies than this before it reaches the service that handles it."""

MAX_VALUE_CHARS: Final = 200

TITLE_KEYS: Final = (*keys.HTTP_METHOD, *keys.URL, *keys.URL_PATH, *keys.ROUTE)
"""The attributes that are read besides the HTTP and RPC status."""

_NAMED_ROUTE: Final = re.compile(r"(?:[A-Z]+ )?(/\S*)")
_PATH: Final = re.compile(r"(?:\w+://[^/?#]*)?([^?#]*)")
_PARAMETER: Final = re.compile(r"[{:<\[]")


class EntrySpan(NamedTuple):
    """A root, server or consumer span."""

    is_root: bool
    start_ns: int
    service: str
    name: str
    is_failed: bool
    attributes: Mapping[str, object]


class Title(NamedTuple):
    """The title of a trace.

    Attributes:
        name: The method and the route, or else the name of the root span.
        service: The service that has this route, unless a root span has the same.
        status: The HTTP or gRPC status of the root span, or an empty string.
        failed: Whether the request failed, as opposed to only spans within it.
    """

    name: str
    service: str
    status: str
    failed: bool


def title_of(spans: Iterable[EntrySpan]) -> Title | None:
    """Return the title of a trace, or None if it has no entry span.

    The first entry span replaces a missing root, which a cloud gateway never exports.
    A proxy does not know the routes of its backends, so the route is that of the first span
    that serves the path of the root span. Calls to other paths never name a trace.
    """
    entries = sorted(spans, key=lambda span: (not span.is_root, span.start_ns))
    if not entries:
        return None
    root = handler = entries[0]
    name = root.name
    if method := first_text(root.attributes, *keys.HTTP_METHOD):
        serving = (span for span in entries[:MAX_ENTRY_SPANS] if _serves(span, root))
        handler = next(serving, root)
        is_unnamed = name in (method, "HTTP", f"HTTP {method}")
        if target := _route(handler) or (is_unnamed and _path(root)):
            name = f"{method} {target.removeprefix(f'{method} ')}"
    http, grpc = http_status(root.attributes), grpc_status(root.attributes)
    # Without the root, it is unknown whether the failure of a call was handled.
    deciding = [span for span in entries if span.is_root] or entries[:MAX_ENTRY_SPANS]
    return Title(
        name,
        "" if root.is_root and handler.service == root.service else handler.service,
        # gRPC reports its errors in responses whose HTTP status is 200.
        keys.GRPC_STATUSES[grpc] if grpc is not None else http[:MAX_VALUE_CHARS],
        http.startswith("5") or any(span.is_failed for span in deciding),
    )


def _route(span: EntrySpan) -> str:
    named = _NAMED_ROUTE.fullmatch(span.name)
    route = first_text(span.attributes, *keys.ROUTE) or (named[1] if named else "")
    return route[:MAX_VALUE_CHARS]


def _path(span: EntrySpan) -> str:
    url = first_text(span.attributes, *keys.URL_PATH, *keys.URL)[:MAX_VALUE_CHARS]
    return match[1] if (match := _PATH.match(url)) else ""


def _serves(span: EntrySpan, root: EntrySpan) -> bool:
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
