"""The stack's diagnosis of a failed trace, for ``zerostate trace show`` and MCP."""

from collections.abc import Mapping

from zerostate.cli.failures import one_line
from zerostate.cli.query import QueryClient
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.verification.traces import Trace


async def fetch_error_origin(
    query: QueryClient, trace: Trace
) -> Mapping[str, object] | None:
    """Fetch a trace's error origin; return None if it has no errors or the query is unsupported."""
    if all(span.status != "ERROR" for span in trace.spans):
        return None
    try:
        response = await query.request(f"/api/zs/traces/{trace.trace_id}/error-origin")
    except (InvalidQueryError, QueryError, TraceNotFoundError):
        return None
    origin = response.get("origin") if isinstance(response, dict) else None
    return origin if isinstance(origin, dict) else None


def origin_line(origin: Mapping[str, object]) -> str:
    message = f" \N{EN DASH} {origin['message']}" if origin.get("message") else ""
    return one_line(f"{origin.get('headline')}: {origin.get('operation')}{message}")
