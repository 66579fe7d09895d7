"""Incident endpoints: those of a time range, and one by its id."""

from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.diagnosis.incidents import IncidentFinder


@final
class IncidentsApi:
    def __init__(self, finder: IncidentFinder, clock: Clock) -> None:
        self._finder = finder
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/incidents", v3_errors(self._of_range)),
            Route("/api/zs/incidents/{incident_id}", v3_errors(self._by_id)),
        ]

    async def _of_range(self, request: Request) -> Response:
        params = request.query_params
        body = await self._finder.incidents(
            range_ns(params, self._clock.wall_ns()),
            params.get("service", ""),
            params.get("environment", ""),
        )
        return json_response(body)

    async def _by_id(self, request: Request) -> Response:
        incident = await self._finder.incident(request.path_params["incident_id"])
        if incident is None:
            raise TraceNotFoundError("no such incident; its spans may have expired")
        return json_response(incident)
