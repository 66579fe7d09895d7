"""Tests for span metrics that are computed before sampling."""

import asyncio
import re
from dataclasses import replace
from pathlib import Path

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, of_service, span, trace_id
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.otlp import encode_protobuf
from zerostate.stack.pipelines import span_totals
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.runtime import Pipelines
from zerostate.stack.store.capabilities.erasure import KeySet
from zerostate.testing import FakeClock

CONFIG = """
receivers: {otlp: }
processors:
  probabilistic_sampler: {sampling_percentage: 0}
  redaction: {allow_all_keys: true, blocked_values: [secret]}
  filter: {traces: {span: ['name == "health"']}}
exporters: {zerostate: }
connectors: {spanmetrics: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [%s], exporters: [zerostate]}
    traces/all: {receivers: [otlp], processors: [%s], exporters: [spanmetrics]}
"""


def build(stored="redaction, probabilistic_sampler", counted="filter"):
    configuration = parse_configuration(CONFIG % (stored, counted), Path("c.yaml"))
    return Pipelines(configuration.pipelines, MemoryStore())


def send(pipelines, service, *spans):
    asyncio.run(
        pipelines.write_protobuf(encode_protobuf([of_service(service, *spans)]))
    )


def test_metrics_count_unsampled_spans_once():
    pipelines, clock = build(), FakeClock(wall_ns=T0_NS)
    api = PrometheusApi(
        MemoryStore().reader, clock, span_totals=pipelines.span_totals.totals
    )
    client = AppClient(Starlette(routes=api.routes()))
    spans = [
        span(1, 1, "health"),
        span(2, 1, "x", error=True),
        replace(span(3, 1, "x"), trace_state="ot=th:8"),
        span(4, 1, "secret"),
    ]

    for _retry in range(2):
        send(pipelines, "a", *spans)
        text = client.get("/metrics").text
        pattern = r'calls_total{service_name="a",span_kind="\w+",span_name="(.*?)".*CODE_(\w+)"} (\d+)'
        assert re.findall(pattern, text) == [
            ("****", "UNSET", "1"),
            ("x", "UNSET", "2"),
            ("x", "ERROR", "1"),
        ]
        clock.advance(2 * 3600)


@pytest.mark.parametrize(
    ("stored", "counted"), [("filter", ""), ("probabilistic_sampler",) * 2]
)
def test_connector_uses_the_store_unless_it_precedes_sampling(stored, counted):
    assert build(stored, counted).span_totals is None


def test_noisy_service_leaves_series_for_others(monkeypatch):
    monkeypatch.setattr(span_totals, "MAX_SERIES", 4)
    pipelines = build()
    send(pipelines, "noisy", *(span(n, 1, f"{n}") for n in range(1, 6)))
    send(pipelines, "quiet", span(9, 1, "x"))

    totals = pipelines.span_totals.totals()

    assert {row.operation: row.durations.span_count for row in totals} == {
        "1": 1,
        "2": 1,
        "(other operations)": 3,
        "x": 1,
    }


def test_late_spans_of_deleted_traces_are_neither_counted_nor_listed():
    text = CONFIG % ("probabilistic_sampler", "")
    pipelines = Pipelines(
        parse_configuration(text, Path("c.yaml")).pipelines,
        MemoryStore(),
        deleted=lambda: KeySet([trace_id(0x100)]),
    )

    send(pipelines, "a", span(0x100, 1, "jane"))
    send(pipelines, "a", span(0x100, 2, "jane"), span(2, 1, "other"))

    assert [row.operation for row in pipelines.span_totals.totals()] == ["other"]
    assert [row.name for row in pipelines.dropped_spans.latest()] == ["other"]
