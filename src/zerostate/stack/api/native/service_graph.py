"""Service graph endpoints, with RED metrics per service and per edge."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final, cast, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.native.edge_conditions import edge_condition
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
from zerostate.stack.api.native.schemas import (
    Edge,
    EdgeKind,
    ServiceGraph,
    ServiceRow,
    Services,
)
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.selection.service_requests import RootOperations, requests_in
from zerostate.stack.store import (
    CallMetrics,
    Connection,
    OperationMetrics,
    Reader,
)
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.trace_analysis.conventions import STATEMENT

_MAX_SERVICE_QUERIES: Final = 8
"""With more services that receive no calls, one query for all operations is faster."""


@final
class ServiceGraphApi:
    """``/api/zs/service-graph``, and ``/api/zs/services``, which omits the costly edges."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock
        self._roots = RootOperations(reader)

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
        spans, environments = await self._measured(query)
        services = {row.identity for row in spans}
        services |= {end for edge in calls for end in _service_ends(edge) if end}
        names = display_names(services, query.service)
        by_service = await self._roots.without_background(_by_service(spans, names))
        roots = await self._roots.of(by_service)

        def respond() -> Response:
            nodes = _services(query, by_service, environments, roots)
            edges = [_edge(edge, query, names) for edge in calls]
            return json_response(
                ServiceGraph(**nodes, calls=edges, statementKeys=list(STATEMENT))
            )

        return await build_in_thread(respond)

    async def _services(self, request: Request) -> Response:
        query = await parse_metrics_query(
            request.query_params, self._reader, self._clock.wall_ns()
        )
        spans, environments = await self._measured(query)
        names = display_names({row.identity for row in spans}, query.service)
        by_service = await self._roots.without_background(_by_service(spans, names))
        roots = await self._roots.of(by_service)
        return await build_in_thread(
            lambda: json_response(_services(query, by_service, environments, roots))
        )

    async def _measured(
        self, query: RedQuery
    ) -> tuple[list[OperationMetrics], list[str]]:
        """Like `in_environment`, but the steps may lack rows that `requests_in` ignores."""
        reader = self._reader
        if query.step_minutes is None or query.service is not None:
            return await in_environment(reader, query)
        totals, environments = await in_environment(
            reader, replace(query, step_minutes=None)
        )
        called = {row.identity for row in totals if row.kind in RECEIVERS}
        uncalled = {row.service for row in totals if row.identity not in called}
        if len(uncalled) > _MAX_SERVICE_QUERIES:
            return await in_environment(reader, query)
        requests = await reader.operation_metrics(replace(query, only_requests=True))
        rows = [row for row in requests if row.service not in uncalled]
        for name in uncalled:
            own = await reader.operation_metrics(replace(query, service=name))
            rows += (row for row in own if row.service == name)
        return rows, environments


def _by_service(
    spans: Iterable[OperationMetrics], names: Mapping[Service, str]
) -> dict[str, list[OperationMetrics]]:
    by_service: defaultdict[str, list[OperationMetrics]] = defaultdict(list)
    for row in spans:
        by_service[names[row.identity]].append(row)
    return dict(sorted(by_service.items()))


def _services(
    query: RedQuery,
    by_service: Mapping[str, list[OperationMetrics]],
    environments: list[str],
    roots: Mapping[str, list[str]],
) -> Services:
    services = [
        _service(name, rows, query, roots[name]) for name, rows in by_service.items()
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
        "connection": cast("EdgeKind", edge.connection.name.lower()),
        **red_fields(edge.client_durations, edge.failed, query.seconds()),
        "atServer": quantiles(at_server if at_server.counts else edge.client_durations),
        "peers": list(edge.peers),
        "condition": edge_condition(edge),
    }


def _service(
    service: str, spans: Iterable[OperationMetrics], query: RedQuery, roots: list[str]
) -> ServiceRow:
    """Return a service's inbound call metrics, plus its span metrics if it has no calls."""
    measured = requests_in(spans, roots)
    received = [row for row in measured if row.kind in RECEIVERS]
    fields: ServiceRow = {
        "service": service,
        **aggregate_red_fields(received, query.seconds()),  # type: ignore[typeddict-item]  # optional keys follow
    }
    if not received:
        fields["spans"] = aggregate_red_fields(measured, query.seconds())
    if roots:
        fields["rootOperations"] = roots
    if query.step_minutes:
        fields["points"] = points_of(measured, query)
    return fields
