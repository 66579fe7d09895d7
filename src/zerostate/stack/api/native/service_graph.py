"""Service graph endpoints, with RED metrics per service and per edge."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.native.durations import inbound_calls
from zerostate.stack.api.native.operations import (
    RedQuery,
    aggregate_red_fields,
    in_environment,
    parse_metrics_query,
    points_of,
    quantiles,
    red_fields,
    time_fields,
)
from zerostate.stack.api.native.schemas import Edge, ServiceGraph, ServiceRow, Services
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.store import (
    CallMetrics,
    Connection,
    OperationMetrics,
    Reader,
)
from zerostate.stack.store.call_metrics import RECEIVERS
from zerostate.stack.store.service_identity import Service, display_names


@final
class ServiceGraphApi:
    """``/api/zs/service-graph``, and ``/api/zs/services``, which omits the costly edges."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/service-graph", v3_errors(self._graph)),
            Route("/api/zs/services", v3_errors(self._services)),
        ]

    async def _graph(self, request: Request) -> Response:
        query = await parse_metrics_query(
            request.query_params, self._reader, self._clock.wall_ns()
        )
        calls = await self._reader.call_metrics(replace(query, step_minutes=None))
        spans, environments = await in_environment(self._reader, query)

        def respond() -> Response:
            services = [row.identity for row in spans]
            services += [end for edge in calls for end in _service_ends(edge) if end]
            names = display_names(services, query.service)
            nodes = _services(query, spans, environments, names)
            edges = [_edge(edge, query, names) for edge in calls]
            return json_response(ServiceGraph(**nodes, calls=edges))

        return await build_in_thread(respond)

    async def _services(self, request: Request) -> Response:
        query = await parse_metrics_query(
            request.query_params, self._reader, self._clock.wall_ns()
        )
        spans, environments = await in_environment(self._reader, query)
        return await build_in_thread(
            lambda: json_response(_services(query, spans, environments))
        )


def _services(
    query: RedQuery,
    spans: Sequence[OperationMetrics],
    environments: list[str],
    names: Mapping[Service, str] | None = None,
) -> Services:
    names = names or display_names((row.identity for row in spans), query.service)
    by_service: defaultdict[str, list[OperationMetrics]] = defaultdict(list)
    for row in spans:
        by_service[names[row.identity]].append(row)
    services = [
        _service(service, rows, query) for service, rows in sorted(by_service.items())
    ]
    times = time_fields(query)
    response = Services(
        start=times["start"],
        end=times["end"],
        dataStart=times["dataStart"],
        services=services,
    )
    if environments:
        response["environments"] = environments
    return response


def _service_ends(edge: CallMetrics) -> tuple[Service | None, Service | None]:
    """Return the client and the server, or None for a database, host or topic."""
    client = Service(edge.client, edge.client_namespace)
    server = Service(edge.server, edge.server_namespace)
    if edge.connection == Connection.CONSUME:
        return None, server
    is_service = edge.connection in (Connection.REQUEST, Connection.MESSAGING)
    return client, server if is_service else None


def _edge(edge: CallMetrics, query: RedQuery, names: Mapping[Service, str]) -> Edge:
    client, server = _service_ends(edge)
    at_server = edge.server_durations
    return {
        "client": names[client] if client else edge.client,
        "server": names[server] if server else edge.server,
        "connection": edge.connection.name.lower(),
        **red_fields(edge.client_durations, edge.failed, query.seconds()),
        "atServer": quantiles(at_server if at_server.counts else edge.client_durations),
        "peers": list(edge.peers),
    }


def _service(
    service: str, spans: Iterable[OperationMetrics], query: RedQuery
) -> ServiceRow:
    """Return a service's inbound call metrics, plus its span metrics if it has no calls."""
    measured = inbound_calls(spans)
    received = [row for row in measured if row.kind in RECEIVERS]
    fields: ServiceRow = {
        "service": service,
        **aggregate_red_fields(received, query.seconds()),  # type: ignore[typeddict-item]  # optional keys follow
    }
    if not received:
        fields["spans"] = aggregate_red_fields(measured, query.seconds())
    if query.step_minutes:
        fields["points"] = points_of(measured, query)
    return fields
