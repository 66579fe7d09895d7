"""Error groups endpoint."""

from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.native.window import parse_window
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.diagnosis.error_groups import ErrorGrouper
from zerostate.stack.store import LogReader, Reader


@final
class ErrorGroupsApi:
    def __init__(self, reader: Reader, logs: LogReader | None, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock
        self._grouper = ErrorGrouper(reader, logs, clock)

    def routes(self) -> list[BaseRoute]:
        return [Route("/api/zs/errors", v3_errors(self._errors))]

    async def _errors(self, request: Request) -> Response:
        params = request.query_params
        window = await parse_window(params, self._reader, self._clock.wall_ns())
        body = await self._grouper.groups(window, params.get("service", ""))
        return json_response(body)
