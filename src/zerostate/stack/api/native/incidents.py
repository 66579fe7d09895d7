"""Incident endpoints: those of a time range, one by its id, and its triage."""

from functools import partial
from typing import Final, TypeVar, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.access.audit import actor_name, record_triage
from zerostate.stack.api.params import get_param, parse_bool
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.shared_views import waits
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.incidents.acknowledgements import OPEN
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.incidents.schemas import Incident

_Body = TypeVar("_Body")

_DECISIONS: Final = {
    "accept": "accepted",
    "acknowledge": "acknowledged",
    "unacknowledge": "unacknowledged",
}
"""The last segment of each triage route, and the state that the audit log records."""


@final
class IncidentsApi:
    def __init__(self, finder: IncidentListing, clock: Clock) -> None:
        self._finder = finder
        self._clock = clock
        self.decisions = 0
        """A count whose change invalidates shared responses."""

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/incidents", v3_errors(self._of_range)),
            Route("/api/zs/incidents/{incident_id}", v3_errors(self._by_id)),
            Route("/api/zs/incidents/{incident_id}/changes", v3_errors(self._changes)),
            Route(
                "/api/zs/incidents/{incident_id}/transitions",
                v3_errors(self._transitions),
            ),
            *(
                Route(
                    f"/api/zs/triage/incidents/{{incident_id}}/{action}",
                    v3_errors(partial(self._decide, action)),
                    methods=["POST"],
                )
                for action in _DECISIONS
            ),
        ]

    async def _of_range(self, request: Request) -> Response:
        params = request.query_params
        body = await self._finder.incidents(
            range_ns(params, self._clock.wall_ns()),
            params.get("service", ""),
            params.get("environment", ""),
            waits=waits(request),
        )
        await self._add_affected(request, body["incidents"])
        return json_response(body)

    async def _by_id(self, request: Request) -> Response:
        body = await self._find(request)
        await self._add_affected(request, [body])
        return json_response(body)

    async def _add_affected(self, request: Request, bodies: list[Incident]) -> None:
        param = get_param(request.query_params, "affected")
        if param and parse_bool(*param):
            await self._finder.add_affected(bodies)

    async def _changes(self, request: Request) -> Response:
        body = await self._finder.changes(
            request.path_params["incident_id"], waits=waits(request)
        )
        return json_response(_found(body))

    async def _transitions(self, request: Request) -> Response:
        body = await self._finder.transitions(
            request.path_params["incident_id"], waits=waits(request)
        )
        return json_response(_found(body))

    async def _decide(self, action: str, request: Request) -> Response:
        incident = await self._find(request)
        key = incident["id"]
        if incident["status"] not in OPEN:
            raise InvalidQueryError(f"incident {key} has already ended")
        record_triage(request.scope, incident=key, state=_DECISIONS[action])
        try:
            if action == "accept":
                return json_response(_found(await self._finder.accept(key)))
            by = actor_name(request.scope) if action == "acknowledge" else None
            return json_response(_found(await self._finder.acknowledge(key, by)))
        finally:
            self.decisions += 1

    async def _find(self, request: Request) -> Incident:
        return _found(
            await self._finder.incident(
                request.path_params["incident_id"],
                waits=waits(request),
                with_traces=request.query_params.get("traces") == "true",
            )
        )


def _found(body: _Body | None) -> _Body:
    if body is None:
        raise TraceNotFoundError("no such incident; it may have expired")
    return body
