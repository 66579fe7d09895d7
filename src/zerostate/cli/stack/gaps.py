"""Gaps as text, for the results that they would otherwise leave unexplained."""

from collections.abc import Mapping, Sequence
from typing import Final

from zerostate.cli.failures import one_line
from zerostate.cli.query import QueryClient
from zerostate.cli.responses import parse_optional
from zerostate.cli.text import format_count
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.stack.error_groups.schemas import ErrorGroup
from zerostate.stack.gaps.schemas import Gap, Gaps
from zerostate.stack.incidents.schemas import Incident
from zerostate.trace_analysis.gaps.kinds import GapKind

_MAX_SHOWN: Final = 3
"""More gaps would bury the result that they accompany."""

_MAX_INCIDENTS: Final = 3
"""Each takes a request."""

_SCOPE_PARAMS: Final = ("start", "end", "since", "service", "environment")


async def fetch_gaps(
    query: QueryClient, params: Mapping[str, str], *kinds: GapKind
) -> Gaps:
    """Return the gaps in the scope of another request; none if the backend cannot report them."""
    scope = {name: params[name] for name in _SCOPE_PARAMS if name in params}
    try:
        raw = await query.request("/api/zs/gaps", scope | {"kinds": ",".join(kinds)})
    except (InvalidQueryError, QueryError, TraceNotFoundError):
        raw = None
    return parse_optional(Gaps, raw) or {"gaps": [], "complete": False}


def gap_lines(gaps: Sequence[Gap], limit: int = _MAX_SHOWN) -> list[str]:
    lines = []
    for gap in gaps[:limit]:
        lines += [one_line(gap["text"]), f"  {one_line(gap['remedy'])}"]
    if others := gaps[limit:]:
        count = format_count(len(others), "more gap")
        lines.append(f"… and {count}; see `zerostate doctor`")
    return lines


async def view_gaps(
    query: QueryClient, params: Mapping[str, str], *kinds: GapKind
) -> list[str]:
    """Describe the gaps of some kinds, or of all."""
    return gap_lines((await fetch_gaps(query, params, *kinds))["gaps"])


async def error_gaps(
    query: QueryClient, params: Mapping[str, str], groups: Sequence[ErrorGroup]
) -> list[str]:
    """Describe the gaps that leave some of the groups without a message."""
    bare = {
        (group["service"], group["operation"])
        for group in groups
        if not group.get("exceptionType")
    }
    if not bare:
        return []
    response = await fetch_gaps(query, params, GapKind.EXCEPTIONS)
    return gap_lines(
        [
            gap
            for gap in response["gaps"]
            if any((gap["service"], name) in bare for name in gap["operations"])
        ]
    )


async def incident_gaps(query: QueryClient, incidents: Sequence[Incident]) -> list[str]:
    """Describe the gaps of the services that caused an incident without a known reason."""
    by_service: dict[str, Incident] = {}
    for incident in incidents:
        is_explained = incident.get("reasons") or incident["mechanism"]
        for cause in incident["causes"][:1]:
            if cause["kind"] == "service" and not is_explained:
                by_service.setdefault(cause["name"], incident)
    lines = []
    for service, incident in list(by_service.items())[:_MAX_INCIDENTS]:
        params = {
            "service": service,
            "environment": incident["environment"],
            "start": incident["startTimeUnixNano"],
        }
        if end_ns := incident["endTimeUnixNano"]:
            params["end"] = end_ns
        if found := await view_gaps(query, params):
            heading = f"Telemetry that might explain incident {incident['id']}:"
            lines += [one_line(heading), *(f"  {line}" for line in found)]
    return lines
