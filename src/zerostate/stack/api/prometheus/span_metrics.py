"""Span and service graph metrics at ``/metrics``, named as in the Collector's connectors."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Final, final

import prometheus_client
from prometheus_client import Metric, samples
from prometheus_client.openmetrics import exposition as open_metrics
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock, SystemClock
from zerostate.stack.api.prometheus.cumulative_counters import (
    FRESH_MINUTES,
    CumulativeCounters,
    Part,
)
from zerostate.stack.api.prometheus.exposition import (
    HistogramRow,
    Labels,
    counter,
    histogram,
    unsuffixed,
)
from zerostate.stack.api.responses import build_in_thread, v3_errors
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store import (
    CallMetrics,
    Connection,
    Durations,
    Exemplar,
    MetricsQuery,
    OperationMetrics,
    Reader,
)
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, OTHER_OPERATIONS
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT
from zerostate.units import NS_PER_MS, NS_PER_S

BOUNDS_MS: Final = (
    *(2, 4, 6, 8, 10, 50, 100, 200, 400, 800),
    *(1_000, 1_400, 2_000, 5_000, 10_000, 15_000),
)
"""Histogram bucket bounds: the default of both connectors."""

_PLAIN_TEXT: Final = (
    prometheus_client.generate_latest,
    prometheus_client.CONTENT_TYPE_PLAIN_0_0_4,
)
_OPEN_METRICS: Final = (open_metrics.generate_latest, open_metrics.CONTENT_TYPE_LATEST)

_MS_PER_S: Final = 1_000

_Series = tuple[str, str, str, int, int]
"""Service, namespace, operation, kind and status."""

_Edge = tuple[Service, Service, int, str]
"""Client, server, connection type and measurement: "client", "server" or "failed"."""

_OTHER_SERVICES: Final = "(other services)"

_CONNECTION_TYPES: Final = {
    Connection.REQUEST: "",
    Connection.MESSAGING: "messaging_system",
    Connection.DATABASE: "database",
    Connection.EXTERNAL: "virtual_node",
}
"""Values of the ``connection_type`` label in the Collector's connector."""

_SERVER_SPAN_WAIT_MINUTES: Final = 2
"""Time to wait for a server span before attributing a call to an uninstrumented service."""

_SeriesValues = tuple[tuple[int, ...], Exemplar | None]


@final
class PrometheusApi:
    def __init__(
        self,
        reader: Reader,
        clock: Clock | None = None,
        own_families: Callable[[], Iterable[Metric]] = tuple,
        span_totals: Callable[[], Iterable[OperationMetrics]] | None = None,
        is_exporter: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        """Create the endpoint.

        `own_families` returns the self-monitoring metrics, and `span_totals` span
        metrics that replace the store's.
        Stacks that share a store report its metrics only while `is_exporter` is true,
        so that a sum over all of them counts each span once.
        """
        self._is_exporter = is_exporter
        self._span_totals = span_totals
        self._reader = reader
        self._own_families = own_families
        self._clock = clock or SystemClock()
        self._lock = asyncio.Lock()
        self._start_counters()

    async def reset(self) -> None:
        """Drop all series and start counting again, as after a restart."""
        async with self._lock:
            self._start_counters()

    def _start_counters(self) -> None:
        self._estimated: set[str] = set()
        """The prefixes of the counters that include sampled spans."""
        bounds_ns = [bound_ms * NS_PER_MS for bound_ms in BOUNDS_MS]
        now = self._minute()
        self._spans = CumulativeCounters(
            now, self._operations, _other_operations, bounds_ns, lambda key: key[:2]
        )
        self._edges = CumulativeCounters(
            now, self._calls, _other_calls, bounds_ns, lambda key: key[0]
        )

    def routes(self) -> list[BaseRoute]:
        return [Route("/metrics", v3_errors(self._metrics))]

    async def _metrics(self, request: Request) -> Response:
        is_open = "application/openmetrics-text" in request.headers.get("accept", "")
        async with self._lock:
            is_exporter = self._is_exporter is None or await self._is_exporter()
            has_spans = is_exporter or self._span_totals is not None
            spans = await self._spans.collect(self._minute()) if has_spans else {}
            edges = await self._edges.collect(self._minute()) if is_exporter else {}
            estimated = [({"prefix": name}, 1) for name in sorted(self._estimated)]

        def families() -> Iterator[Metric]:
            yield from _span_families(spans)
            yield from _grafana_families(spans)
            yield from _edge_families(edges)
            yield from unsuffixed(
                "gauge",
                "zerostate_metrics_estimated",
                "1 if the metrics with this prefix are estimated from sampled spans.",
                estimated,
            )
            yield from self._own_families()

        def write() -> Response:
            encode, media_type = _OPEN_METRICS if is_open else _PLAIN_TEXT
            headers = {"Content-Type": media_type, "Cache-Control": "no-store"}
            return Response(encode(SimpleNamespace(collect=families)), headers=headers)

        return await build_in_thread(write)

    def _minute(self) -> int:
        return self._clock.wall_ns() // MINUTE_NS

    async def _operations(self, query: MetricsQuery) -> Iterable[Part[_Series]]:
        if self._span_totals:
            # The totals have no minutes, so only the open-ended query receives them. An
            # exemplar would usually point to a trace that was sampled out.
            rows = self._span_totals() if query.last_minute > self._minute() else ()
            parts: list[Part[_Series]] = [
                (_series_of(row), row.durations, None) for row in rows
            ]
        else:
            parts = [
                (_series_of(row), row.durations, row.slowest)
                for row in await self._reader.operation_metrics(query)
                # The series have no environment, and Prometheus would alert on them.
                if row.environment != EXAMPLE_ENVIRONMENT
            ]
        if any(durations.is_estimate for _, durations, _ in parts):
            self._estimated.add("traces_span_metrics")
        return parts

    async def _calls(self, query: MetricsQuery) -> Iterable[Part[_Edge]]:
        if query.last_minute >= self._minute():
            # These minutes are queried again later, when both spans of a call have
            # arrived.
            query = replace(query, apart_minutes=FRESH_MINUTES)
        last = min(query.last_minute, self._minute() - _SERVER_SPAN_WAIT_MINUTES)
        before = await self._reader.call_metrics(replace(query, last_minute=last))
        current = await self._reader.call_metrics(query)
        if any(
            row.client_durations.is_estimate or row.server_durations.is_estimate
            for row in current
        ):
            self._estimated.add("traces_service_graph")
        return [
            ((*_ends_of(row), row.connection, measurement), durations, None)
            for calls, is_external in ((current, False), (before, True))
            for row in calls
            if row.connection in _CONNECTION_TYPES
            and (row.connection == Connection.EXTERNAL) == is_external
            for measurement, durations in (
                ("client", row.client_durations),
                ("server", row.server_durations),
                ("failed", Durations(0, (0,), (row.failed,))),
            )
        ]


def _ends_of(row: CallMetrics) -> tuple[Service, Service]:
    return (
        Service(row.client, row.client_namespace),
        Service(row.server, row.server_namespace),
    )


def _series_of(row: OperationMetrics) -> _Series:
    kind, status = _known(SpanKind, row.kind), _known(StatusCode, row.status)
    return row.service, row.namespace, row.operation, kind, status


def _other_operations(series: _Series) -> _Series:
    service, namespace, operation, kind, status = series
    if operation != OTHER_OPERATIONS:
        return service, namespace, OTHER_OPERATIONS, kind, status
    return _OTHER_SERVICES, "", operation, kind, status


def _other_calls(edge: _Edge) -> _Edge:
    client, server, _, measurement = edge
    others = Service(_OTHER_SERVICES)
    return (
        others if server == others else client,
        others,
        Connection.REQUEST,
        measurement,
    )


def _edge_families(edges: dict[_Edge, _SeriesValues]) -> Iterator[Metric]:
    by_measurement: dict[str, list[tuple[Labels, tuple[int, ...]]]]
    by_measurement = {"client": [], "server": [], "failed": []}
    for (client, server, connection, measurement), (values, _) in sorted(edges.items()):
        connection_type = _CONNECTION_TYPES[Connection(connection)]
        labels = {
            "client": client.name,
            "server": server.name,
            "connection_type": connection_type,
        }
        for side, end in (("client", client), ("server", server)):
            if end.namespace:
                labels[f"{side}_service_namespace"] = end.namespace
        by_measurement[measurement].append((labels, values))
    for suffix, measurement, help_text in (
        ("", "client", "Calls between services."),
        ("_failed", "failed", "Calls that failed at the client or the server."),
    ):
        yield counter(
            f"traces_service_graph_request{suffix}",
            help_text,
            ((labels, values[-2]) for labels, values in by_measurement[measurement]),
        )
    for measurement in ("server", "client"):
        yield histogram(
            f"traces_service_graph_request_{measurement}_seconds",
            f"Call duration measured at the {measurement}.",
            [bound_ms / _MS_PER_S for bound_ms in BOUNDS_MS],
            (
                HistogramRow(labels, values[:-2], values[-2], values[-1] / NS_PER_S)
                for labels, values in by_measurement[measurement]
            ),
        )


def _span_families(spans: dict[_Series, _SeriesValues]) -> Iterator[Metric]:
    series = [(_span_labels(key), *values) for key, values in sorted(spans.items())]
    yield counter(
        "traces_span_metrics_calls",
        "Spans that have ended; estimated if they were sampled.",
        ((labels, values[-2]) for labels, values, _ in series),
    )
    yield histogram(
        "traces_span_metrics_duration_milliseconds",
        "Span duration.",
        BOUNDS_MS,
        (
            HistogramRow(
                labels,
                values[:-2],
                values[-2],
                values[-1] / NS_PER_MS,
                _exemplar(slowest),
            )
            for labels, values, slowest in series
        ),
    )


def _grafana_families(spans: dict[_Series, _SeriesValues]) -> Iterator[Metric]:
    """Yield the span metrics under Tempo's names, which Grafana's service graph queries."""
    series = [
        ({"service": key[0], **_span_labels(key)}, values)
        for key, (values, _) in sorted(spans.items())
    ]
    yield counter(
        "traces_spanmetrics_calls",
        "Same as traces_span_metrics_calls_total, for Grafana's service graph.",
        ((labels, values[-2]) for labels, values in series),
    )
    yield histogram(
        "traces_spanmetrics_latency",
        "Span duration in seconds, for Grafana's service graph.",
        [bound_ms / _MS_PER_S for bound_ms in BOUNDS_MS],
        (
            HistogramRow(labels, values[:-2], values[-2], values[-1] / NS_PER_S)
            for labels, values in series
        ),
    )


def _exemplar(slowest: Exemplar | None) -> samples.Exemplar | None:
    if slowest is None:
        return None
    ids = {"trace_id": slowest.trace_id.hex(), "span_id": slowest.span_id.hex()}
    return samples.Exemplar(ids, slowest.duration_ns / NS_PER_MS)


def _span_labels(series: _Series) -> Labels:
    service, namespace, operation, kind, status = series
    return {
        "service_name": service,
        **({"service_namespace": namespace} if namespace else {}),
        "span_name": operation,
        "span_kind": f"SPAN_KIND_{SpanKind(kind).name}",
        "status_code": f"STATUS_CODE_{StatusCode(status).name}",
    }


def _known(codes: type[SpanKind] | type[StatusCode], number: int) -> int:
    """Return `number`, or 0 if OTLP does not define it."""
    try:
        return codes(number)
    except ValueError:
        return 0
