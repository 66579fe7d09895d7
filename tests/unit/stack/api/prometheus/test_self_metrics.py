"""Tests for the Collector-compatible self-monitoring metrics."""

import asyncio
import re
from pathlib import Path

from kit.stack.exposition import exposed_lines
from kit.stack.pipelines import request
from kit.stack.temp_store import open_store
from zerostate.errors import StoreUnavailableError
from zerostate.stack.api.prometheus.self_metrics import SelfMetrics
from zerostate.stack.collector import Ingest, Ledger
from zerostate.stack.otlp import Span, decode_protobuf
from zerostate.stack.pipelines import DEFAULT, Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration

CONFIGURATION = """
receivers: {otlp: }
processors:
  filter/noise: {trace_conditions: ['name == "noise"']}
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [filter/noise], exporters: [zerostate]}
"""
BODY = request(
    Span(b"\1" * 16, b"\1" * 8, name="noise"), Span(b"\1" * 16, b"\2" * 8, name="kept")
)
OTHER_BODY = BODY.replace(b"\1" * 16, b"\3" * 16)
"""Another trace, because the store deduplicates identical requests."""


class FullStore:
    async def write_protobuf(self, _body: bytes):
        raise StoreUnavailableError("the disk is full")


def metrics(store, pipelines) -> dict[str, float]:
    """Return the self-monitoring metrics after one request to each of two receivers."""
    flow = Pipelines(pipelines, store)
    ingest = Ingest(flow, Ledger(pipelines=flow.accounts))
    try:
        asyncio.run(ingest.accept(BODY, decode_protobuf, "grpc"))
        own = ingest.leading_to(flow, "otlp/own")
        asyncio.run(own.accept(OTHER_BODY, decode_protobuf, "http"))
    except StoreUnavailableError:
        assert isinstance(store, FullStore)
    ingest.ledger.store_logs(3)
    text = "\n".join(exposed_lines(SelfMetrics(ingest.ledger, flow).families()))
    samples = re.findall(r"^otelcol_([^#\n]*) (\S+)$", text, re.MULTILINE)
    return {series: float(value) for series, value in samples}


def test_span_counts_use_collector_metric_names() -> None:
    pipelines = parse_configuration(CONFIGURATION, Path("c.yaml")).pipelines
    samples = metrics(open_store(), pipelines)
    assert samples['receiver_accepted_spans{receiver="otlp",transport="grpc"}'] == 2
    assert samples['receiver_accepted_spans{receiver="otlp",transport="http"}'] == 0
    own = samples['receiver_accepted_spans{receiver="otlp/own",transport="http"}']
    assert own == 2
    labels = '{otel_signal="traces",processor="filter/noise"}'
    assert samples[f"processor_incoming_items{labels}"] == 4
    assert samples[f"processor_outgoing_items{labels}"] == 2
    assert samples['exporter_sent_spans{exporter="zerostate"}'] == 2
    assert samples['exporter_sent_log_records{exporter="zerostate"}'] == 3
    queue = '{data_type="traces",exporter="zerostate"}'
    assert samples[f"exporter_queue_size{queue}"] == 0
    assert samples["process_uptime"] >= 0


def test_store_failure_counts_as_refused_and_send_failed() -> None:
    samples = metrics(FullStore(), DEFAULT.pipelines)
    assert samples['receiver_refused_spans{receiver="otlp",transport="grpc"}'] == 2
    assert samples['receiver_accepted_spans{receiver="otlp",transport="grpc"}'] == 0
    assert samples['exporter_send_failed_spans{exporter="zerostate"}'] == 2


class SlowStore:
    """A store whose writes block until `unblocked` is set."""

    def __init__(self) -> None:
        self._store = open_store()
        self.unblocked = asyncio.Event()

    async def write_protobuf(self, body: bytes):
        await self.unblocked.wait()
        return await self._store.write_protobuf(body)


def test_retried_request_is_counted_once() -> None:
    async def run() -> tuple[Ledger, Pipelines]:
        store = SlowStore()
        flow = Pipelines(DEFAULT.pipelines, store)
        ingest = Ingest(flow, Ledger(pipelines=flow.accounts))

        def send() -> asyncio.Task:
            return asyncio.create_task(ingest.accept(BODY, decode_protobuf, "grpc"))

        cancelled, retry = send(), send()
        await asyncio.sleep(0)
        cancelled.cancel()
        store.unblocked.set()
        assert (await retry).span_count == (await send()).span_count == 2
        return ingest.ledger, flow

    ledger, flow = asyncio.run(run())
    assert ledger.accepted_spans == {("otlp", "grpc"): 2}
    assert flow.exporters["zerostate"].sent == ledger.to_json()["storedSpans"] == 2
    assert ledger.repeated_requests == 2
    assert ledger.is_balanced()
