"""Which services call which, how often, how well and how fast."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.native.durations import calls_to
from zerostate.stack.api.native.operations import (
    points_of,
    quantiles,
    read_query,
    sums,
    sums_of,
    time_fields,
)
from zerostate.stack.api.responses import answer, build_aside, v3_errors
from zerostate.stack.store import CallMetrics, MetricsQuery, OperationMetrics, Reader
from zerostate.stack.store.call_metrics import RECEIVERS


@final
class ServiceGraphApi:
    """``/api/zs/service-graph``, and ``/api/zs/services`` without the calls between them.

    Calls take longest to look up.
    """

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        """Return the routes, with their errors in the v3 envelope."""
        return [
            Route("/api/zs/service-graph", v3_errors(self._graph)),
            Route("/api/zs/services", v3_errors(self._services)),
        ]

    async def _graph(self, request: Request) -> Response:
        query = read_query(request.query_params, self._clock.wall_ns())
        calls = await self._reader.call_metrics(replace(query, step_minutes=None))
        spans = await self._reader.operation_metrics(query)
        return await build_aside(
            lambda: answer(_services(query, spans) | _calls(query, calls))
        )

    async def _services(self, request: Request) -> Response:
        query = read_query(request.query_params, self._clock.wall_ns())
        spans = await self._reader.operation_metrics(query)
        return await build_aside(lambda: answer(_services(query, spans)))


def _services(
    query: MetricsQuery, spans: Iterable[OperationMetrics]
) -> dict[str, object]:
    by_service: defaultdict[str, list[OperationMetrics]] = defaultdict(list)
    for one in spans:
        by_service[one.service].append(one)
    return {
        **time_fields(query),
        "services": [
            _service(service, some, query)
            for service, some in sorted(by_service.items())
        ],
    }


def _calls(query: MetricsQuery, calls: Iterable[CallMetrics]) -> dict[str, object]:
    minutes = query.last_minute - query.first_minute + 1
    return {
        "calls": [
            {
                "client": one.client,
                "server": one.server,
                "connection": one.connection.name.lower(),
                **sums(one.client_durations, one.failed, minutes),
                "atServer": quantiles(one.server_durations),
            }
            for one in calls
        ]
    }


def _service(
    service: str, spans: Iterable[OperationMetrics], query: MetricsQuery
) -> dict[str, object]:
    """Return the calls that a service received; if there are none, also its own spans."""
    minutes = query.last_minute - query.first_minute + 1
    measured = calls_to(spans)
    received = [one for one in measured if one.kind in RECEIVERS]
    fields: dict[str, object] = {"service": service, **sums_of(received, minutes)}
    if not received:
        fields["spans"] = sums_of(measured, minutes)
    if query.step_minutes:
        fields["points"] = points_of(measured, query.step_minutes)
    return fields
