"""The routes with which ``trace import`` avoids storing the same data twice.

They are on the OTLP port, because the importer may know no other, and has only a write token.
"""

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from zerostate.errors import ZeroStateError
from zerostate.stack.access.ingest_auth import Authenticator
from zerostate.stack.api.native.schemas import ExampleTrace, UiAddress
from zerostate.stack.otlp.model import TRACE_ID_BYTES
from zerostate.stack.store import Reader
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT
from zerostate.trace_analysis.reading.service_names import ENVIRONMENT_KEYS


def import_routes(
    reader: Reader, ui_url: str, gate: Authenticator | None
) -> list[Route]:
    """Return the routes, which reveal nothing about traces other than the example's."""

    def denial(request: Request) -> Response | None:
        failure = gate.deny(request.headers) if gate else None
        return Response(failure.message, failure.http_status) if failure else None

    async def ui(request: Request) -> Response:
        return denial(request) or JSONResponse(UiAddress(url=ui_url))

    async def example(request: Request) -> Response:
        return denial(request) or await _example(
            reader, request.path_params["trace_id"]
        )

    return [Route("/api/zs/ui", ui), Route("/api/zs/example/{trace_id}", example)]


async def _example(reader: Reader, hex_id: str) -> Response:
    try:
        trace_id = bytes.fromhex(hex_id)
    except ValueError:
        trace_id = b""
    if len(trace_id) != TRACE_ID_BYTES:
        return Response("expected a trace id of 32 hex digits", 400)
    try:
        trace = await reader.trace(trace_id)
    except ZeroStateError:
        return Response("the store is unavailable", 503)
    mark = ENVIRONMENT_KEYS[0], EXAMPLE_ENVIRONMENT
    rows = trace.spans if trace else ()
    is_stored = any(mark in row.origin.resource.attributes for row in rows)
    return JSONResponse(ExampleTrace(stored=is_stored))
