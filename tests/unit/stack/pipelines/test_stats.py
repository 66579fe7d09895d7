import asyncio
import os
from pathlib import Path

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.pipelines import batch, request
from zerostate.errors import StoreUnavailableError
from zerostate.stack.collector import Ingest, Ledger
from zerostate.stack.otlp import Resource, Span, decode_protobuf
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.components import KINDS, ComponentType, NoSettings
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.dropped_spans import MAX_DROPPED_SPANS, DroppedSpans
from zerostate.stack.pipelines.stats import PipelineAccount
from zerostate.testing import FakeClock

TRACE_ID = b"\1" * 16
CONFIGURATION = """
receivers: {otlp: }
processors:
  filter: {trace_conditions: ['name == "noise"']}
  holding:
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [PROCESSORS], exporters: [zerostate]}
"""


class Buffering:
    """Processor that buffers all batches and flushes them on cancellation."""

    def __init__(self, _name, _settings, following, books) -> None:
        self.following, self.books, self.held = following, books, []

    async def consume(self, spans) -> None:
        self.books.hold(len(spans))
        self.held.append(spans)

    async def run(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            for spans in self.held:
                self.books.release(len(spans))
                await self.following.consume(spans)


class FullStore:
    def __init__(self) -> None:
        self.store, self.is_full = MemoryStore(), True

    async def write_protobuf(self, body: bytes):
        if self.is_full:
            raise StoreUnavailableError("the disk is full")
        return await self.store.write_protobuf(body)


def named(*names: str) -> list[Span]:
    return [Span(TRACE_ID, os.urandom(8), name=name) for name in names]


def pipelines(store, processors: str) -> Pipelines:
    text = CONFIGURATION.replace("PROCESSORS", processors)
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


def test_ledger_includes_pipeline_counters() -> None:
    runtime = pipelines(MemoryStore(), "filter")
    ledger = Ledger(pipelines=runtime.accounts)
    body = request(*named("noise", "noise", "kept"))
    asyncio.run(Ingest(runtime, ledger).accept(body, decode_protobuf))
    counters = ledger.to_json()
    assert counters["balanced"]
    assert (counters["receivedSpans"], counters["storedSpans"]) == (3, 1)
    assert counters["droppedSpans"] == {"filter": 2}
    assert runtime.exporters["zerostate"].sent == 1


def test_ledger_counts_only_storing_pipelines() -> None:
    runtime = pipelines(MemoryStore(), "filter")
    other = PipelineAccount("traces/vendor", runtime.dropped_spans, is_storing=False)
    ledger = Ledger(pipelines=[*runtime.accounts, other])
    with other.request(3):
        other.sample_out("probabilistic_sampler", batch(*named("a", "b", "c")))
    body = request(*named("noise", "kept"))
    asyncio.run(Ingest(runtime, ledger).accept(body, decode_protobuf))
    counters = ledger.to_json()
    assert (counters["receivedSpans"], counters["storedSpans"]) == (2, 1)
    assert counters["droppedSpans"] == {"filter": 1}


async def test_failed_request_is_counted_only_on_retry() -> None:
    store = FullStore()
    runtime = pipelines(store, "filter")
    body = request(*named("noise", "kept"))
    with pytest.raises(StoreUnavailableError):
        await runtime.write_protobuf(body)
    [account] = runtime.accounts
    assert (account.received, account.sampled_out, account.passed) == (0, {}, 0)
    assert runtime.exporters["zerostate"].refused == 1
    store.is_full = False
    await runtime.write_protobuf(body)
    assert (account.received, account.sampled_out, account.passed) == (
        2,
        {"filter": 1},
        1,
    )
    assert account.is_balanced()


def test_exporter_failure_fails_request_without_double_counting() -> None:
    async def run() -> None:
        store = FullStore()
        text = CONFIGURATION.replace("PROCESSORS", "").replace(
            "[zerostate]", "[debug, zerostate]"
        )
        text = text.replace("{zerostate: }", "{zerostate: , debug: }")
        runtime = Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)
        body = request(*named("a"))
        with pytest.raises(StoreUnavailableError):
            await runtime.write_protobuf(body)
        store.is_full = False
        await runtime.write_protobuf(body)
        assert (runtime.accounts[0].received, runtime.accounts[0].passed) == (1, 1)
        assert runtime.exporters["debug"].sent == 1

    asyncio.run(run())


def test_buffered_spans_are_flushed_on_shutdown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    asyncio.run(_buffer_until_shutdown(monkeypatch))


async def _buffer_until_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(
        KINDS["processors"], "holding", ComponentType(NoSettings, Buffering)
    )
    store = MemoryStore()
    runtime = pipelines(store, "filter, holding")
    running = asyncio.create_task(runtime.run())
    await runtime.write_protobuf(request(*named("noise", "a", "b")))
    [account] = runtime.accounts
    assert (account.received, account.queued, account.passed) == (3, 2, 0)
    assert account.is_balanced()
    await asyncio.sleep(0)  # let the task start
    running.cancel()
    await asyncio.wait([running])
    assert (account.queued, account.passed) == (0, 2)
    assert account.is_balanced()
    assert len((await store.reader.trace(TRACE_ID)).spans) == 2


def test_spans_released_during_request_are_counted_separately() -> None:
    account = PipelineAccount("traces", DroppedSpans())
    old, new = batch(*named("a", "b", "c")), batch(*named("d", "e"))
    with account.request(3):
        account.hold(3)
    with pytest.raises(StoreUnavailableError), account.request(2):
        account.release(1)
        account.sample_out("tail_sampling", old[:1])
        account.sample_out("filter", new[:1])
        account.release(2)
        account.hold(2)
        raise StoreUnavailableError
    assert (account.received, account.queued) == (3, 2)
    assert account.sampled_out == {"tail_sampling": 1}
    with account.request(2):
        account.release(2)
        account.drop("too_old", old[1:])
        account.hold(1)
        account.hand_over(1)
    assert (account.received, account.queued, account.passed) == (5, 1, 1)
    assert account.dropped == {"too_old": 2}
    assert account.is_balanced()


def test_unaccounted_span_unbalances_counters() -> None:
    account = PipelineAccount("traces", DroppedSpans())
    with account.request(2):
        account.hand_over(1)
    assert not account.is_balanced()


def test_dropped_spans_retains_most_recent() -> None:
    dropped_spans = DroppedSpans(FakeClock(wall_ns=7))
    shop = Resource((("service.name", "shop"),))
    spans = named(*map(str, range(MAX_DROPPED_SPANS)))
    dropped_spans.note("filter", "sampled_out", batch(*spans, resource=shop))
    dropped_spans.note("otlp", "queue_full", batch(*named("x" * 5000)))
    latest = dropped_spans.latest()
    assert len(latest) == MAX_DROPPED_SPANS
    assert (latest[0].name, latest[0].service) == ("x" * 200, "unknown_service")
    assert latest[1].span_id == spans[-1].span_id
    assert (latest[1].trace_id, latest[1].service) == (TRACE_ID, "shop")
    assert (latest[-1].name, latest[-1].component) == ("1", "filter")
    assert latest[1].time_ns == 7
