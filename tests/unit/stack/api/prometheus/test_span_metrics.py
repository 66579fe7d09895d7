"""Tests for the span and service graph metrics at ``/metrics``."""

import asyncio
import re
import subprocess
from collections import Counter
from dataclasses import replace

import pytest
from starlette.applications import Starlette

from kit.processes.requirements import require
from kit.stack.client import AppClient
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from kit.stack.temp_store import open_store
from zerostate.stack.api.prometheus import cumulative_counters
from zerostate.stack.api.prometheus.cumulative_counters import MAX_SERIES
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import Resource, SpanKind
from zerostate.testing import FakeClock

CALLS = "traces_span_metrics_calls_total"
DURATION = "traces_span_metrics_duration_milliseconds"
MINUTE_MS = 60_000
MINUTE_NS = MINUTE_MS * 10**6


class Stack:
    """A store with its metrics endpoint and a fake clock."""

    def __init__(self):
        self.clock = FakeClock(wall_ns=T0_NS)
        self.store = open_store(clock=self.clock, bounds=StoreBounds(keep_s=3600))
        api = PrometheusApi(self.store.reader, self.clock)
        self._client = AppClient(Starlette(routes=api.routes()))

    def write(self, *spans, service="a"):
        asyncio.run(self.store.write(batch(of_service(service, *spans))))

    def scrape(self, accept=""):
        response = self._client.get("/metrics", headers={"Accept": accept})
        assert response.status_code == 200
        return response

    def text(self, accept=""):
        return self.scrape(accept).text

    def samples(self, name):
        """Return a metric's values by span name, or by bucket bound for histograms."""
        matches = re.findall(rf"^{name}{{(.*)}} (\S+)$", self.text(), re.MULTILINE)
        return {
            re.search(r'(?:le|span_name)="([^"]*)"', labels)[1]: float(value)
            for labels, value in matches
        }


@pytest.fixture
def stack():
    return Stack()


@pytest.mark.parametrize(
    "content_type",
    [
        "text/plain; version=0.0.4; charset=utf-8",
        "application/openmetrics-text; version=1.0.0; charset=utf-8",
    ],
)
def test_response_has_the_accepted_content_type(stack, content_type):
    assert stack.scrape(content_type).headers["content-type"] == content_type


def test_span_metrics_use_spanmetrics_connector_names(stack):
    stack.write(span(1, 1, 'say "hi"\n', kind=SpanKind.SERVER, error=True))
    stack.write(*(span(1, n, "x", duration_ms=n) for n in range(2, 12)))

    assert (
        f'{CALLS}{{service_name="a",span_kind="SPAN_KIND_SERVER",'
        'span_name="say \\"hi\\"\\n",status_code="STATUS_CODE_ERROR"} 1.0'
    ) in stack.text().splitlines()
    buckets = stack.samples(f"{DURATION}_bucket")
    assert [buckets[le] for le in ("2.0", "4.0", "10.0", "50.0", "+Inf")] == [
        *(1, 3, 9, 10, 10)
    ]
    assert stack.samples(f"{DURATION}_sum")["x"] == sum(range(2, 12))


def test_counters_survive_span_expiry_and_include_late_spans(stack):
    stack.write(span(1, 1, "x"), span(1, 2, "x"))
    assert stack.samples(CALLS) == {"x": 2}

    stack.clock.advance(50 * 60)
    asyncio.run(stack.store.tidy())
    stack.clock.advance(100 * 60)
    assert stack.samples(CALLS) == {"x": 2}

    asyncio.run(stack.store.tidy())
    assert asyncio.run(stack.store.reader.trace(trace_id(1))) is None
    assert stack.samples(CALLS) == {"x": 2}

    stack.write(span(2, 3, "x", start_ms=100 * MINUTE_MS))
    stack.clock.advance(10 * 60)
    assert stack.samples(CALLS) == {"x": 3}


def test_most_scrapes_query_only_recent_minutes(stack):
    """A store may scan every span in the queried range."""
    queried_minutes = []

    class Reader:
        async def operation_metrics(self, query):
            last = min(query.last_minute, stack.clock.wall_ns() // MINUTE_NS)
            queried_minutes.append(last - query.first_minute + 1)
            return await stack.store.reader.operation_metrics(query)

        async def call_metrics(self, query):
            return await stack.store.reader.call_metrics(query)

    api = PrometheusApi(Reader(), stack.clock)
    client = AppClient(Starlette(routes=api.routes()))
    for _ in range(90):
        stack.clock.advance(60)
        client.get("/metrics")
    assert sorted(queried_minutes)[90 - 1] <= 10
    assert max(queried_minutes) <= 60


def test_spans_from_before_startup_are_not_counted(stack):
    stack.write(span(1, 1, start_ms=-MINUTE_MS))

    assert stack.samples(CALLS) == {}


def test_series_above_limit_merge_into_overflow_series(stack):
    # Ten spans each, or the store would merge the operations before the API sees them.
    def spans(trace, name):
        return [span(trace, number, name) for number in range(1, 11)]

    stack.write(*spans(1, "x"))
    assert stack.samples(CALLS) == {"x": 10}
    stack.write(
        *(row for n in range(3, MAX_SERIES // 2 + 12) for row in spans(n, f"{n}"))
    )
    counted = stack.samples(CALLS)

    assert len(counted) == MAX_SERIES // 2 + 1
    assert (counted["x"], counted["(other operations)"]) == (10, 100)


def test_noisy_services_leave_series_for_others_and_overflow_keeps_status(
    stack, monkeypatch
):
    monkeypatch.setattr(cumulative_counters, "MAX_SERIES", 8)
    monkeypatch.setattr(cumulative_counters, "MAX_OVERFLOW_SERIES", 2)
    for trace, service in enumerate("abcde", 1):
        spans = (span(trace, n, f"{n}", error=True) for n in range(1, 21))
        stack.write(*spans, service=service)
        text = stack.text()

    pattern = rf'^{CALLS}{{service_name="(.*?)".*span_name="(.*?)".*_ERROR"}} (\d+)\.0$'
    rows = re.findall(pattern, text, re.MULTILINE)
    assert Counter(service for service, name, _ in rows if name.isdigit()) == {
        "a": 4,
        "b": 2,
    }
    assert {service: count for service, name, count in rows if not name.isdigit()} == {
        "a": "16",
        "b": "18",
        "c": "20",
        "d": "20",
        "(other services)": "20",
    }


def test_spans_that_the_store_moves_to_other_operations_count_once(stack):
    stack.write(span(1, 1, "x"), span(1, 2, "x"))
    assert stack.samples(CALLS) == {"x": 2}

    stack.write(*(span(2, n, f"{n}") for n in range(1, 2010)))
    for _ in range(2):
        assert stack.samples(CALLS) == {"x": 2, "(other operations)": 2009}


def test_span_metrics_are_weighted_and_labelled_with_the_namespace(stack):
    group = of_service("a", replace(span(1, 1, "x"), trace_state="ot=th:c"))
    resource = Resource((("service.name", "a"), ("service.namespace", "shop")))
    asyncio.run(stack.store.write(batch(replace(group, resource=resource))))

    assert f'{CALLS}{{service_name="a",service_namespace="shop",' in stack.text()
    assert stack.samples(CALLS) == stack.samples(f"{DURATION}_count") == {"x": 4}


def test_service_graph_metrics_use_servicegraph_connector_names(stack):
    peer = (("peer.service", "bank"),)
    stack.write(span(1, 1, duration_ms=30, kind=SpanKind.CLIENT), service="web")
    stack.write(span(1, 9, kind=SpanKind.CLIENT, attributes=peer), service="web")
    called = span(1, 2, parent=1, kind=SpanKind.SERVER, error=True)
    stack.write(called, service="shop")
    labels = '{client="web",connection_type="",server="shop"}'
    lines = stack.text().splitlines()

    assert f"traces_service_graph_request_total{labels} 1.0" in lines
    assert f"traces_service_graph_request_failed_total{labels} 1.0" in lines
    assert f"traces_service_graph_request_client_seconds_sum{labels} 0.03" in lines
    assert f"traces_service_graph_request_server_seconds_count{labels} 1.0" in lines
    # The bank's server span may still arrive.
    assert "virtual_node" not in stack.text()
    stack.clock.advance(2 * 60)
    assert 'connection_type="virtual_node",server="bank"' in stack.text()


def test_openmetrics_exemplar_is_slowest_span(stack):
    stack.write(span(7, 1, duration_ms=5), span(8, 2, duration_ms=3))
    text = stack.text("application/openmetrics-text;version=1.0.0")

    assert text.endswith("# EOF\n")
    [line] = [entry for entry in text.splitlines() if " # " in entry]
    assert line.startswith(f'{DURATION}_bucket{{le="6.0",')
    assert line.endswith(f' 2.0 # {{span_id="{1:016x}",trace_id="{7:032x}"}} 5.0')


def test_exemplar_on_a_bound_belongs_to_that_bucket(stack):
    stack.write(span(7, 1, duration_ms=6))
    text = stack.text("application/openmetrics-text;version=1.0.0")

    [line] = [entry for entry in text.splitlines() if " # " in entry]
    assert line.startswith(f'{DURATION}_bucket{{le="6.0",')


def test_exposition_passes_promtool_check(stack):
    promtool = require("promtool")
    stack.write(span(1, 1, kind=SpanKind.CLIENT))
    stack.write(span(1, 2, parent=1, kind=SpanKind.SERVER))
    checked = subprocess.run(
        [promtool, "check", "metrics"],
        input=stack.text(),
        capture_output=True,
        text=True,
        check=False,
    )

    # The connector's metric is in milliseconds, not in the base unit.
    problems = [
        entry for entry in checked.stderr.splitlines() if "base unit" not in entry
    ]
    assert problems == []
