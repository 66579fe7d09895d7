"""Span and service graph metrics at ``/metrics``, named as in the Collector's connectors."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final, final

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
    OPEN_METRICS_TYPE,
    PLAIN_TYPE,
    HistogramExemplar,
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
        own_lines: Callable[..., Iterable[str]] = lambda **_: (),
        span_totals: Callable[[], Iterable[OperationMetrics]] | None = None,
        is_exporter: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        """Create the endpoint.

        `own_lines` renders the self-monitoring metrics, in OpenMetrics format if called
        with `is_open`. `span_totals` returns span metrics that replace the store's.
        Stacks that share a store report its metrics only while `is_exporter` is true,
        so that a sum over all of them counts each span once.
        """
        self._is_exporter = is_exporter
        self._span_totals = span_totals
        self._reader = reader
        self._own_lines = own_lines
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

        def write() -> Response:
            lines = [*_span_lines(spans, is_open=is_open)]
            lines += _grafana_lines(spans, is_open=is_open)
            lines += _edge_lines(edges, is_open=is_open)
            lines += unsuffixed(
                "gauge",
                "zerostate_metrics_estimated",
                "1 if the metrics with this prefix are estimated from sampled spans.",
                estimated,
                is_open=is_open,
            )
            lines += self._own_lines(is_open=is_open)
            if is_open:
                lines.append("# EOF")
            media_type = OPEN_METRICS_TYPE if is_open else PLAIN_TYPE
            headers = {"Content-Type": media_type, "Cache-Control": "no-store"}
            return Response("\n".join([*lines, ""]), headers=headers)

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


def _edge_lines(edges: dict[_Edge, _SeriesValues], *, is_open: bool) -> Iterator[str]:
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
        yield from counter(
            f"traces_service_graph_request{suffix}",
            help_text,
            ((labels, values[-2]) for labels, values in by_measurement[measurement]),
            is_open=is_open,
        )
    for measurement in ("server", "client"):
        yield from histogram(
            f"traces_service_graph_request_{measurement}_seconds",
            f"Call duration measured at the {measurement}.",
            [bound_ms / _MS_PER_S for bound_ms in BOUNDS_MS],
            (
                HistogramRow(labels, values[:-2], values[-2], values[-1] / NS_PER_S)
                for labels, values in by_measurement[measurement]
            ),
            is_open=is_open,
        )


def _span_lines(spans: dict[_Series, _SeriesValues], *, is_open: bool) -> Iterator[str]:
    series = [(_span_labels(key), *values) for key, values in sorted(spans.items())]
    yield from counter(
        "traces_span_metrics_calls",
        "Spans that have ended; estimated if they were sampled.",
        ((labels, values[-2]) for labels, values, _ in series),
        is_open=is_open,
    )
    yield from histogram(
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
        is_open=is_open,
    )


def _grafana_lines(
    spans: dict[_Series, _SeriesValues], *, is_open: bool
) -> Iterator[str]:
    """Yield the span metrics under Tempo's names, which Grafana's service graph queries."""
    series = [
        ({"service": key[0], **_span_labels(key)}, values)
        for key, (values, _) in sorted(spans.items())
    ]
    yield from counter(
        "traces_spanmetrics_calls",
        "Same as traces_span_metrics_calls_total, for Grafana's service graph.",
        ((labels, values[-2]) for labels, values in series),
        is_open=is_open,
    )
    yield from histogram(
        "traces_spanmetrics_latency",
        "Span duration in seconds, for Grafana's service graph.",
        [bound_ms / _MS_PER_S for bound_ms in BOUNDS_MS],
        (
            HistogramRow(labels, values[:-2], values[-2], values[-1] / NS_PER_S)
            for labels, values in series
        ),
        is_open=is_open,
    )


def _exemplar(slowest: Exemplar | None) -> HistogramExemplar | None:
    if slowest is None:
        return None
    return HistogramExemplar(
        slowest.trace_id, slowest.span_id, slowest.duration_ns / NS_PER_MS
    )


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
