"""Every API divides a count by the time that the data covers."""

import asyncio

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo.metrics import MetricsApi
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.coverage import Coverage
from zerostate.testing import FakeClock

_T0_S = T0_NS // 10**9


def _rates(value, key):
    if isinstance(value, dict):
        yield from (item for name, item in value.items() if name == key)
        value = list(value.values())
    for item in value if isinstance(value, list) else ():
        yield from _rates(item, key)


@pytest.mark.parametrize(
    ("path", "key"),
    [
        ("/api/zs/services?step=5m&end={end}", "callsPerSecond"),
        ("/api/zs/service-graph?end={end}", "callsPerSecond"),
        ("/api/zs/operations?step=1m&end={end}", "callsPerSecond"),
        ("/api/zs/durations?service=a&step=2m&end={end}", "callsPerSecond"),
        ("/api/metrics/calls?service=a&ratePer=90000&endTs={end}000", "doubleValue"),
        ("/api/metrics/calls?service=a&endTs={end}000", "doubleValue"),
        ("/api/metrics/query?q={{}}|rate()&end={end}", "value"),
        (
            "/api/metrics/query_range?q={{}}|rate()&step=1m&exemplars=0&end={end}",
            "value",
        ),
    ],
)
@pytest.mark.parametrize(
    ("last_s", "end_s"),
    [(45, 45), (200, 200), (200, 130), (200, 900)],
    ids=["new stack", "until now", "past end", "future end"],
)
def test_steady_traffic_has_constant_rate(path, key, last_s, end_s):
    store, clock = MemoryStore(), FakeClock(T0_NS)
    spans = [
        span(second, 1, start_ms=second * 1000, kind=SpanKind.SERVER)
        for second in range(10, last_s)
    ]
    asyncio.run(store.write(batch(of_service("a", *spans))))
    clock.advance(last_s)
    routes = MetricsApi(store.reader, clock).routes() + query_routes(
        store.reader, clock
    )

    body = (
        AppClient(Starlette(routes=routes)).get(path.format(end=_T0_S + end_s)).json()
    )

    assert {rate for rate in _rates(body, key) if rate and isinstance(rate, float)} == {
        1
    }


@pytest.mark.parametrize(
    ("start_s", "end_s", "expected_s"),
    [(0, 60, 50), (0, 10.1, 1), (20, 20.5, 0.5), (60, 120, 40), (120, 180, 60)],
)
def test_covered_seconds_are_positive_and_within_interval(start_s, end_s, expected_s):
    coverage = Coverage(10 * 10**9, 100 * 10**9)

    assert coverage.seconds(round(start_s * 1e9), round(end_s * 1e9)) == expected_s
