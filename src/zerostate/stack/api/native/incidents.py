"""Incident endpoints: those of a time range, and one by its id."""

from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.diagnosis.concurrent_changes import concurrent_changes
from zerostate.stack.diagnosis.incident_schemas import Incident
from zerostate.stack.diagnosis.incidents import IncidentFinder
from zerostate.stack.store import LogReader
from zerostate.stack.store.metrics.store import MetricStore


@final
class IncidentsApi:
    def __init__(
        self,
        finder: IncidentFinder,
        clock: Clock,
        stores: tuple[LogReader | None, MetricStore | None] = (None, None),
    ) -> None:
        self._stores = stores
        self._finder = finder
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/incidents", v3_errors(self._of_range)),
            Route("/api/zs/incidents/{incident_id}", v3_errors(self._by_id)),
            Route("/api/zs/incidents/{incident_id}/changes", v3_errors(self._changes)),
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
        return json_response(await self._find(request))

    async def _changes(self, request: Request) -> Response:
        incident, now_ns = await self._find(request), self._clock.wall_ns()
        body = await concurrent_changes(incident, self._finder, self._stores, now_ns)
        return json_response(body)

    async def _find(self, request: Request) -> Incident:
        incident = await self._finder.incident(request.path_params["incident_id"])
        if incident is None:
            raise TraceNotFoundError("no such incident; its spans may have expired")
        return incident
