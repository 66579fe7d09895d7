"""The Collector's own metrics, as Prometheus reads them of a stack."""

import asyncio
import re
from pathlib import Path

import pytest

from kit.stack.pipelines import request
from zerostate.errors import StoreUnavailableError
from zerostate.stack.api.prometheus.self_metrics import FlowMetrics
from zerostate.stack.collector import Ingest, Ledger
from zerostate.stack.otlp import Span, decode_protobuf
from zerostate.stack.pipelines import DEFAULT, Pipelines, parse_configuration
from zerostate.stack.store import MemoryStore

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


class FullStore(MemoryStore):
    async def write_protobuf(self, _body: bytes):
        raise StoreUnavailableError("the disk is full")


def metrics(store, pipelines, *, is_open=False) -> dict[str, str]:
    """Return those of a stack that was sent two spans over gRPC."""
    flow = Pipelines(pipelines, store)
    ingest = Ingest(flow, Ledger(pipelines=flow.accounts))
    try:
        asyncio.run(ingest.accept(BODY, decode_protobuf, "grpc"))
        own = ingest.leading_to(flow, "otlp/own")
        asyncio.run(own.accept(BODY, decode_protobuf, "http"))
    except StoreUnavailableError:
        assert isinstance(store, FullStore)
    ingest.ledger.store_logs(3)
    text = "\n".join(FlowMetrics(ingest.ledger, flow).lines(is_open=is_open))
    return dict(re.findall(r"^otelcol_([^#\n]*) (\S+)$", text, re.MULTILINE))


@pytest.mark.parametrize("is_open", [False, True])
def test_the_ways_of_spans_are_told_as_the_collector_does(is_open) -> None:
    pipelines = parse_configuration(CONFIGURATION, Path("c.yaml")).pipelines
    found = metrics(MemoryStore(), pipelines, is_open=is_open)
    assert found['receiver_accepted_spans{receiver="otlp",transport="grpc"}'] == "2"
    assert found['receiver_accepted_spans{receiver="otlp",transport="http"}'] == "0"
    own = found['receiver_accepted_spans{receiver="otlp/own",transport="http"}']
    assert own == "2"
    labels = '{processor="filter/noise",otel_signal="traces"}'
    assert found[f"processor_incoming_items{labels}"] == "4"
    assert found[f"processor_outgoing_items{labels}"] == "2"
    assert found['exporter_sent_spans{exporter="zerostate"}'] == "2"
    assert found['exporter_sent_log_records{exporter="zerostate"}'] == "3"
    queue = '{exporter="zerostate",data_type="traces"}'
    assert found[f"exporter_queue_size{queue}"] == "0"
    assert float(found["process_uptime"]) >= 0


def test_spans_that_cannot_be_stored_are_refused_and_no_failure_is_hidden() -> None:
    found = metrics(FullStore(), DEFAULT.pipelines)
    assert found['receiver_refused_spans{receiver="otlp",transport="grpc"}'] == "2"
    assert found['receiver_accepted_spans{receiver="otlp",transport="grpc"}'] == "0"
    assert found['exporter_send_failed_spans{exporter="zerostate"}'] == "2"


class SlowStore(MemoryStore):
    """Answers later than the sender waits."""

    def __init__(self) -> None:
        super().__init__()
        self.may_answer = asyncio.Event()

    async def write_protobuf(self, body: bytes):
        await self.may_answer.wait()
        return await super().write_protobuf(body)


def test_a_request_that_comes_again_is_counted_once() -> None:
    async def run() -> tuple[Ledger, Pipelines]:
        store = SlowStore()
        flow = Pipelines(DEFAULT.pipelines, store)
        ingest = Ingest(flow, Ledger(pipelines=flow.accounts))

        def send() -> asyncio.Task:
            return asyncio.create_task(ingest.accept(BODY, decode_protobuf, "grpc"))

        impatient, again = send(), send()
        await asyncio.sleep(0)
        impatient.cancel()
        store.may_answer.set()
        assert (await again).span_count == (await send()).span_count == 2
        return ingest.ledger, flow

    ledger, flow = asyncio.run(run())
    assert ledger.accepted_spans == {("otlp", "grpc"): 2}
    assert flow.exporters["zerostate"].sent == ledger.to_json()["storedSpans"] == 2
    assert ledger.repeated_requests == 2
    assert ledger.is_balanced()
