"""The route of a request whose own span has none, as at a proxy."""

import re
from collections.abc import Mapping
from typing import Final

from zerostate.trace_analysis.reading.roles import operation_name
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.reading.tables.dialects import (
    GENERIC_NAMES,
    UNMATCHED_STATUS,
)

_UNROUTED: Final = re.compile(rf"{GENERIC_NAMES}|.*\*")

UNMATCHED: Final = f"HTTP {UNMATCHED_STATUS}"
"""The rejection of a request that may have passed only through middleware."""


def method_of(attributes: Mapping[str, object]) -> str:
    return first_text(attributes, *keys.HTTP_METHOD)


def lacks_route(operation: str) -> bool:
    """Return whether a name stands for all routes, or for all below a prefix."""
    return bool(_UNROUTED.fullmatch(operation))


def specific_route(attributes: Mapping[str, object]) -> str:
    """Return the route of a span, unless middleware may record it for every request."""
    route = first_text(attributes, *keys.ROUTE)
    return route if route.startswith("/") and not lacks_route(route) else ""


def specificity(route: str) -> tuple[int, str]:
    """Return a key by which a route sorts after those with fewer segments."""
    return route.count("/"), route


def routed_name(method: str, route: str) -> str:
    return operation_name(f"{method} {route}")


def may_forward(caller: str, callee: str) -> bool:
    """Return whether the name of a request has no route, or only a prefix of its callee's."""
    prefix = caller.partition("/")[2].rstrip("*/")
    return callee.partition("/")[2].startswith(prefix)


def covers(caller: str, callee: str) -> bool:
    """Like `may_forward`, with enough evidence to count both requests as one.

    A prefix consists of whole segments, and the route ``/`` is a page like any other.
    """
    if prefix := _segments(caller):
        return _segments(callee)[: len(prefix)] == prefix
    return lacks_route(caller) or caller == callee


def _segments(operation: str) -> list[str]:
    return list(filter(None, operation.partition("/")[2].rstrip("*").split("/")))
