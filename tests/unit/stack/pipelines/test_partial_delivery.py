"""Whatever refuses a request, and however often, each exporter has and counts a span once."""

import asyncio
import json
import os
from collections.abc import Sequence
from itertools import product
from pathlib import Path

import pytest

from kit.stack.pipelines import request
from zerostate.errors import StoreUnavailableError
from zerostate.stack.collector import Ingest, Ledger
from zerostate.stack.otlp import (
    Span,
    decode_json,
    decode_protobuf,
    resource_spans_to_json,
)
from zerostate.stack.pipelines import Pipelines, parse_configuration
from zerostate.stack.pipelines.components import KINDS, Kind, NoSettings
from zerostate.stack.pipelines.partial_delivery import PartlyTaken
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.stats import ExporterAccount
from zerostate.stack.store import Accepted, DurableStore

CONFIGURATION = """
receivers: {otlp: }
processors: {filter: {trace_conditions: ['name == "noise"']}}
exporters: {picky/0: , picky/1: , zerostate: }
service: {pipelines: {%s}}
"""
TOGETHER = "traces: {receivers: [otlp], processors: [%s], exporters: [picky/0, picky/1, zerostate]}"
APART = ", ".join(
    f"traces/{one}: {{receivers: [otlp], processors: [%s], exporters: [{one}]}}"
    for one in ("picky/0", "picky/1", "zerostate")
)


class Picky:
    """An exporter, or a store, that refuses a request some times before it takes it."""

    def __init__(self, refusals: int, account: ExporterAccount | None = None) -> None:
        self.refusals, self.account = refusals, account
        self.requests: list[bytes] = []

    async def consume(self, spans: SpanBatch) -> None:
        await self.write_protobuf(spans.encode())
        self.account.sent += len(spans)

    async def write_protobuf(self, body: bytes) -> Accepted:
        if self.refusals:
            self.refusals -= 1
            raise StoreUnavailableError("not now")
        self.requests.append(body)
        return Accepted(decode_protobuf(body).batch.span_count)


def flow_of(pipelines: str, store: object) -> Pipelines:
    text = CONFIGURATION % pipelines
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


def spans(*names: str) -> bytes:
    return request(*(Span(b"\1" * 16, os.urandom(8), name=one) for one in names))


async def send_until_taken(flow: Pipelines, body: bytes) -> None:
    while True:
        try:
            await flow.write_protobuf(body)
        except StoreUnavailableError:
            continue
        return


@pytest.mark.parametrize("processor", ["", "filter"])
@pytest.mark.parametrize("pipelines", [TOGETHER, APART], ids=["together", "apart"])
def test_each_exporter_has_each_span_once(
    pipelines: str, processor: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(refusals: Sequence[int]) -> None:
        made = []

        def exporter(_settings, account, _path) -> Picky:
            made.append(Picky(refusals[len(made)], account))
            return made[-1]

        monkeypatch.setitem(
            KINDS["exporters"], "picky", Kind(NoSettings, exporter=exporter)
        )
        store = Picky(refusals[2])
        names = pipelines.count("%s") * (processor,)
        flow = flow_of(pipelines % names, store)
        for body in (spans("a", "b"), spans("a", "noise", "b")):
            await send_until_taken(flow, body)
        kept = 4 if processor else 5
        assert [len(one.requests) for one in (*made, store)] == [2, 2, 2]
        assert [one.sent for one in flow.exporters.values()] == [kept] * 3
        for account in flow.accounts:
            assert account.is_balanced()
            assert (account.received, account.passed) == (5, kept)

    for refusals in product(range(3), repeat=3):
        asyncio.run(run(refusals))


def test_what_the_store_has_already_is_not_sent_again(tmp_path: Path) -> None:
    async def run() -> list[int]:
        store = DurableStore.open(tmp_path)
        two = "traces: {receivers: [otlp], exporters: [zerostate]}"
        flow = flow_of(f"{two}, {two.replace('traces', 'traces/2')}", store)
        await flow.write_protobuf(body)
        await store.aclose()
        return [flow.exporters["zerostate"].sent, store.counters.spans]

    body = spans("a", "b", "c")
    assert asyncio.run(run()) == [3, 3]
    # Its sender saw no answer before the process ended.
    assert asyncio.run(run()) == [0, 3]


def test_json_that_comes_again_is_counted_once() -> None:
    store = Picky(0)
    flow = flow_of("traces: {receivers: [otlp], exporters: [zerostate]}", store)
    ledger = Ledger(pipelines=flow.accounts)
    found = decode_protobuf(spans("a", "b")).batch.resource_spans
    body = json.dumps(resource_spans_to_json(found)).encode()

    async def run() -> None:
        ingest = Ingest(flow, ledger)
        for _ in range(2):
            assert (await ingest.accept(body, decode_json)).span_count == 2

    asyncio.run(run())
    assert ledger.accepted_spans == {("otlp", "http"): 2}
    assert ledger.repeated_requests == 1
    assert flow.exporters["zerostate"].sent == 2


def test_only_the_last_refused_requests_are_remembered() -> None:
    partly = PartlyTaken(most=2)
    for request_ in (b"1", b"2", b"3"):
        with pytest.raises(StoreUnavailableError), partly.taking(request_) as taken:
            taken.add(0)
            raise StoreUnavailableError
    known = []
    for request_ in (b"1", b"2", b"3", b"3"):
        with partly.taking(request_) as taken:
            known.append(set(taken))
    assert known == [set(), {0}, {0}, set()]
