"""The truncation marker of Jaeger's operation listings."""

from starlette.responses import Response

from zerostate.stack.store import Reader


async def mark_truncated(response: Response, reader: Reader) -> Response:
    """Add a header if rare operations may be missing; Jaeger's formats have no field."""
    if "operations" in await reader.truncated_listings():
        response.headers["ZeroState-Truncated"] = "true"
    return response
