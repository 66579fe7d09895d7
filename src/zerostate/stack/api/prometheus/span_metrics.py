"""``/metrics``: what spans add up to, under the names of the Collector's connectors."""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock, SystemClock
from zerostate.stack.api.prometheus.cumulative_counters import (
    FRESH_MINUTES,
    Part,
    RisingSums,
)
from zerostate.stack.api.prometheus.exposition import (
    OPEN_METRICS_TYPE,
    PLAIN_TYPE,
    Example,
    HistogramRow,
    Labels,
    counter,
    histogram,
)
from zerostate.stack.api.responses import build_aside, v3_errors
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store import Connection, Durations, Exemplar, MetricsQuery, Reader
from zerostate.stack.store.span_metrics import MINUTE_NS, OTHER_OPERATIONS
from zerostate.units import NS_PER_MS, NS_PER_S

BOUNDS_MS: Final = (
    *(2, 4, 6, 8, 10, 50, 100, 200, 400, 800),
    *(1_000, 1_400, 2_000, 5_000, 10_000, 15_000),
)
"""Bounds of the histograms: those of both connectors."""

_MS_A_SECOND: Final = 1_000

_Series = tuple[str, str, int, int]
"""Service, operation, kind and status."""

_Edge = tuple[str, str, int, str]
"""Client, server, connection, and of what the sums are: "client", "server" or "failed"."""

_OTHER_SERVICES: Final = "(other services)"

_CONNECTION_TYPES: Final = {
    Connection.REQUEST: "",
    Connection.MESSAGING: "messaging_system",
    Connection.DATABASE: "database",
    Connection.EXTERNAL: "virtual_node",
}
"""As the Collector's connector names them."""

_SERVER_WITHIN_MINUTES: Final = 2
"""How long a call waits for its server span, before it counts as one to somebody who
sends none."""

_Numbers = tuple[tuple[int, ...], Exemplar | None]


@final
class PrometheusApi:
    """Counts what started since the stack did."""

    def __init__(
        self,
        reader: Reader,
        clock: Clock | None = None,
        own_lines: Callable[..., Iterable[str]] = lambda **_: (),
    ) -> None:
        """Answer from `reader`.

        Args:
            reader: Where the spans are.
            clock: The machine's unless given.
            own_lines: Returns the metrics of the stack itself, for OpenMetrics if its
                argument `is_open` says so.
        """
        self._reader = reader
        self._own_lines = own_lines
        self._clock = clock or SystemClock()
        self._lock = asyncio.Lock()
        bounds_ns = [one * NS_PER_MS for one in BOUNDS_MS]
        now = self._minute()
        self._spans = RisingSums(now, self._operations, _other_operations, bounds_ns)
        self._edges = RisingSums(now, self._calls, _other_calls, bounds_ns)

    def routes(self) -> list[BaseRoute]:
        """Return the route."""
        return [Route("/metrics", v3_errors(self._metrics))]

    async def _metrics(self, request: Request) -> Response:
        is_open = "application/openmetrics-text" in request.headers.get("accept", "")
        async with self._lock:
            spans = await self._spans.now(self._minute())
            edges = await self._edges.now(self._minute())

        def write() -> Response:
            lines = [*_span_lines(spans, is_open=is_open)]
            lines += _edge_lines(edges, is_open=is_open)
            lines += self._own_lines(is_open=is_open)
            lines += ["# EOF"] * is_open
            media_type = OPEN_METRICS_TYPE if is_open else PLAIN_TYPE
            headers = {"Content-Type": media_type, "Cache-Control": "no-store"}
            return Response("\n".join([*lines, ""]), headers=headers)

        return await build_aside(write)

    def _minute(self) -> int:
        return self._clock.wall_ns() // MINUTE_NS

    async def _operations(self, query: MetricsQuery) -> Iterable[Part[_Series]]:
        return [
            (one.key[1:], one.durations, one.slowest)
            for one in await self._reader.operation_metrics(query)
        ]

    async def _calls(self, query: MetricsQuery) -> Iterable[Part[_Edge]]:
        if query.last_minute >= self._minute():
            # These are asked about again, when both ends have had more time to come.
            query = replace(query, apart_minutes=FRESH_MINUTES)
        last = min(query.last_minute, self._minute() - _SERVER_WITHIN_MINUTES)
        before = await self._reader.call_metrics(replace(query, last_minute=last))
        found = await self._reader.call_metrics(query)
        return [
            ((*one.key[1:], of), durations, None)
            for calls, is_external in ((found, False), (before, True))
            for one in calls
            if one.connection in _CONNECTION_TYPES
            and (one.connection == Connection.EXTERNAL) == is_external
            for of, durations in (
                ("client", one.client_durations),
                ("server", one.server_durations),
                ("failed", Durations(0, (0,), (one.failed,))),
            )
        ]


def _other_operations(_series: _Series) -> _Series:
    return _OTHER_SERVICES, OTHER_OPERATIONS, 0, 0


def _other_calls(edge: _Edge) -> _Edge:
    return _OTHER_SERVICES, _OTHER_SERVICES, Connection.REQUEST, edge[-1]


def _edge_lines(edges: dict[_Edge, _Numbers], *, is_open: bool) -> Iterator[str]:
    given: dict[str, list[tuple[Labels, tuple[int, ...]]]]
    given = {"client": [], "server": [], "failed": []}
    for (client, server, connection, of), (numbers, _) in sorted(edges.items()):
        connection_type = _CONNECTION_TYPES[Connection(connection)]
        labels = {
            "client": client,
            "server": server,
            "connection_type": connection_type,
        }
        given[of].append((labels, numbers))
    for suffix, of, about in (
        ("", "client", "Calls between services."),
        ("_failed", "failed", "Calls that failed at one end."),
    ):
        yield from counter(
            f"traces_service_graph_request{suffix}",
            about,
            ((labels, numbers[-2]) for labels, numbers in given[of]),
            is_open=is_open,
        )
    for of in ("server", "client"):
        yield from histogram(
            f"traces_service_graph_request_{of}_seconds",
            f"How long calls took for the {of}.",
            [one / _MS_A_SECOND for one in BOUNDS_MS],
            (
                HistogramRow(labels, numbers[:-2], numbers[-2], numbers[-1] / NS_PER_S)
                for labels, numbers in given[of]
            ),
            is_open=is_open,
        )


def _span_lines(spans: dict[_Series, _Numbers], *, is_open: bool) -> Iterator[str]:
    given = [(_span_labels(key), *numbers) for key, numbers in sorted(spans.items())]
    yield from counter(
        "traces_span_metrics_calls",
        "Spans that have ended.",
        ((labels, numbers[-2]) for labels, numbers, _ in given),
        is_open=is_open,
    )
    yield from histogram(
        "traces_span_metrics_duration_milliseconds",
        "How long spans took.",
        BOUNDS_MS,
        (
            HistogramRow(
                labels,
                numbers[:-2],
                numbers[-2],
                numbers[-1] / NS_PER_MS,
                _example(slowest),
            )
            for labels, numbers, slowest in given
        ),
        is_open=is_open,
    )


def _example(slowest: Exemplar | None) -> Example | None:
    if slowest is None:
        return None
    return Example(slowest.trace_id, slowest.span_id, slowest.duration_ns / NS_PER_MS)


def _span_labels(series: _Series) -> Labels:
    service, operation, kind, status = series
    return {
        "service_name": service,
        "span_name": operation,
        "span_kind": f"SPAN_KIND_{_name(SpanKind, kind)}",
        "status_code": f"STATUS_CODE_{_name(StatusCode, status)}",
    }


def _name(names: type[SpanKind] | type[StatusCode], number: int) -> str:
    try:
        return names(number).name
    except ValueError:
        return names(0).name
