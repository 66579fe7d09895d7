"""Error origin endpoint."""

from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.error_groups.schemas import Diagnosis
from zerostate.stack.store import (
    LogReader,
    Reader,
)


@final
class ErrorOriginApi:
    """``/api/zs/traces/{trace_id}/error-origin``, with errors in the v3 envelope."""

    def __init__(self, logs: LogReader, reader: Reader) -> None:
        self._logs = logs
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        path = "/api/zs/traces/{trace_id}/error-origin"
        return [Route(path, v3_errors(self._origin))]

    async def _origin(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        cause = await ErrorDiagnoser(self._logs, self._reader).diagnose(trace_id)
        origin = cause.origin if cause else None
        return json_response(Diagnosis(traceId=trace_id.hex(), origin=origin))
