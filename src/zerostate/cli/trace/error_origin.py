"""The stack's diagnosis of a failed trace, for ``zerostate trace show`` and MCP."""

from zerostate.cli.failures import one_line
from zerostate.cli.query import QueryClient
from zerostate.cli.responses import check_response
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.stack.error_groups.schemas import Diagnosis, ErrorOrigin
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.verification.traces import Trace


async def fetch_error_origin(query: QueryClient, trace: Trace) -> ErrorOrigin | None:
    """Fetch a trace's error origin; return None if it has no errors or the query is unsupported."""
    if all(span.status != "ERROR" for span in trace.spans):
        return None
    try:
        response = await query.request(f"/api/zs/traces/{trace.trace_id}/error-origin")
        return check_response(Diagnosis, response, "an error origin")["origin"]
    except (InvalidQueryError, QueryError, TraceNotFoundError):
        return None


def origin_line(origin: ErrorOrigin) -> str:
    message = f" \N{EN DASH} {origin['message']}" if origin["message"] else ""
    return one_line(
        f"{origin['headline']}: {readable_name(origin['operation'])}{message}"
    )
