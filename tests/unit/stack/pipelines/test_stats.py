import asyncio
import os
from pathlib import Path

import pytest

from kit.stack.pipelines import batch, request
from zerostate.errors import StoreUnavailableError
from zerostate.stack.collector import Ingest, Ledger
from zerostate.stack.otlp import Resource, Span, decode_protobuf
from zerostate.stack.pipelines import Pipelines, parse_configuration
from zerostate.stack.pipelines.components import KINDS, Kind, NoSettings
from zerostate.stack.pipelines.dropped_spans import MAX_DROPPED_SPANS, DroppedSpans
from zerostate.stack.pipelines.stats import PipelineAccount
from zerostate.stack.store import MemoryStore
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


class Holding:
    """Keeps what it gets until it is cancelled."""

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
    return [Span(TRACE_ID, os.urandom(8), name=one) for one in names]


def pipelines(store, processors: str) -> Pipelines:
    text = CONFIGURATION.replace("PROCESSORS", processors)
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


def test_the_ledger_tells_what_pipelines_did_with_spans() -> None:
    flow = pipelines(MemoryStore(), "filter")
    ledger = Ledger(pipelines=flow.accounts)
    body = request(*named("noise", "noise", "kept"))
    asyncio.run(Ingest(flow, ledger).accept(body, decode_protobuf))
    books = ledger.to_json()
    assert books["balanced"]
    assert (books["receivedSpans"], books["storedSpans"]) == (3, 1)
    assert books["droppedSpans"] == {"filter": 2}
    assert flow.exporters["zerostate"].sent == 1


def test_the_ledger_tells_of_pipelines_that_lead_to_the_store() -> None:
    flow = pipelines(MemoryStore(), "filter")
    other = PipelineAccount("traces/vendor", flow.dropped_spans, is_storing=False)
    ledger = Ledger(pipelines=[*flow.accounts, other])
    with other.request(3):
        other.sample_out("probabilistic_sampler", batch(*named("a", "b", "c")))
    body = request(*named("noise", "kept"))
    asyncio.run(Ingest(flow, ledger).accept(body, decode_protobuf))
    books = ledger.to_json()
    assert (books["receivedSpans"], books["storedSpans"]) == (2, 1)
    assert books["droppedSpans"] == {"filter": 1}


async def test_a_refused_request_counts_when_it_comes_again() -> None:
    store = FullStore()
    flow = pipelines(store, "filter")
    body = request(*named("noise", "kept"))
    with pytest.raises(StoreUnavailableError):
        await flow.write_protobuf(body)
    [account] = flow.accounts
    assert (account.received, account.sampled_out, account.passed) == (0, {}, 0)
    assert flow.exporters["zerostate"].refused == 1
    store.is_full = False
    await flow.write_protobuf(body)
    assert (account.received, account.sampled_out, account.passed) == (
        2,
        {"filter": 1},
        1,
    )
    assert account.is_balanced()


def test_an_exporter_that_takes_nothing_has_the_request_sent_again() -> None:
    async def run() -> None:
        store = FullStore()
        text = CONFIGURATION.replace("PROCESSORS", "").replace(
            "[zerostate]", "[debug, zerostate]"
        )
        text = text.replace("{zerostate: }", "{zerostate: , debug: }")
        flow = Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)
        body = request(*named("a"))
        with pytest.raises(StoreUnavailableError):
            await flow.write_protobuf(body)
        store.is_full = False
        await flow.write_protobuf(body)
        assert (flow.accounts[0].received, flow.accounts[0].passed) == (1, 1)
        assert flow.exporters["debug"].sent == 1

    asyncio.run(run())


def test_what_a_processor_holds_is_stored_when_the_stack_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    asyncio.run(_hold_until_the_end(monkeypatch))


async def _hold_until_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(KINDS["processors"], "holding", Kind(NoSettings, Holding))
    store = MemoryStore()
    flow = pipelines(store, "filter, holding")
    running = asyncio.create_task(flow.run())
    await flow.write_protobuf(request(*named("noise", "a", "b")))
    [account] = flow.accounts
    assert (account.received, account.queued, account.passed) == (3, 2, 0)
    assert account.is_balanced()
    await asyncio.sleep(0)  # It has begun.
    running.cancel()
    await asyncio.wait([running])
    assert (account.queued, account.passed) == (0, 2)
    assert account.is_balanced()
    assert len((await store.reader.trace(TRACE_ID)).spans) == 2


def test_spans_given_up_during_a_request_are_no_part_of_it() -> None:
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


def test_an_account_tells_that_a_processor_has_lost_a_span() -> None:
    account = PipelineAccount("traces", DroppedSpans())
    with account.request(2):
        account.hand_over(1)
    assert not account.is_balanced()


def test_the_last_spans_that_went_no_further_are_remembered() -> None:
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
