"""Each exporter receives and counts a span exactly once, despite failures and retries."""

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
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.components import KINDS, ComponentType, NoSettings
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.partial_delivery import DeliveryTracker
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.stats import ExporterStats
from zerostate.stack.store import Accepted, DurableStore

CONFIGURATION = """
receivers: {otlp: }
processors: {filter: {trace_conditions: ['name == "noise"']}}
exporters: {picky/0: , picky/1: , zerostate: }
service: {pipelines: {%s}}
"""
ONE_PIPELINE = "traces: {receivers: [otlp], processors: [%s], exporters: [picky/0, picky/1, zerostate]}"
SEPARATE_PIPELINES = ", ".join(
    f"traces/{exporter}: {{receivers: [otlp], processors: [%s], exporters: [{exporter}]}}"
    for exporter in ("picky/0", "picky/1", "zerostate")
)


class Flaky:
    """An exporter or store that fails a number of times before accepting requests."""

    def __init__(self, failures: int, account: ExporterStats | None = None) -> None:
        self.failures, self.account = failures, account
        self.requests: list[bytes] = []

    async def consume(self, spans: SpanBatch) -> None:
        await self.write_protobuf(spans.encode())
        self.account.sent += len(spans)

    async def write_protobuf(self, body: bytes) -> Accepted:
        if self.failures:
            self.failures -= 1
            raise StoreUnavailableError("not now")
        self.requests.append(body)
        return Accepted(decode_protobuf(body).batch.span_count)


def build(pipelines: str, store: object) -> Pipelines:
    text = CONFIGURATION % pipelines
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


def spans(*names: str) -> bytes:
    return request(*(Span(b"\1" * 16, os.urandom(8), name=name) for name in names))


async def send_until_accepted(runtime: Pipelines, body: bytes) -> None:
    while True:
        try:
            await runtime.write_protobuf(body)
        except StoreUnavailableError:
            continue
        return


@pytest.mark.parametrize("processor", ["", "filter"])
@pytest.mark.parametrize(
    "pipelines", [ONE_PIPELINE, SEPARATE_PIPELINES], ids=["together", "apart"]
)
def test_retries_deliver_each_span_once_per_exporter(
    pipelines: str, processor: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(failures: Sequence[int]) -> None:
        exporters = []

        def exporter(_settings, account, _path) -> Flaky:
            exporters.append(Flaky(failures[len(exporters)], account))
            return exporters[-1]

        monkeypatch.setitem(
            KINDS["exporters"], "picky", ComponentType(NoSettings, exporter=exporter)
        )
        store = Flaky(failures[2])
        names = pipelines.count("%s") * (processor,)
        runtime = build(pipelines % names, store)
        for body in (spans("a", "b"), spans("a", "noise", "b")):
            await send_until_accepted(runtime, body)
        kept = 4 if processor else 5
        assert [len(target.requests) for target in (*exporters, store)] == [2, 2, 2]
        assert [target.sent for target in runtime.exporters.values()] == [kept] * 3
        for account in runtime.accounts:
            assert account.is_balanced()
            assert (account.received, account.passed) == (5, kept)

    for failures in product(range(3), repeat=3):
        asyncio.run(run(failures))


def test_request_already_in_store_is_not_counted_as_sent(tmp_path: Path) -> None:
    async def run() -> list[int]:
        store = DurableStore.open(tmp_path)
        two = "traces: {receivers: [otlp], exporters: [zerostate]}"
        runtime = build(f"{two}, {two.replace('traces', 'traces/2')}", store)
        await runtime.write_protobuf(body)
        await store.aclose()
        return [runtime.exporters["zerostate"].sent, store.counters.spans]

    body = spans("a", "b", "c")
    assert asyncio.run(run()) == [3, 3]
    # A retry after the process exited before responding.
    assert asyncio.run(run()) == [0, 3]


def test_retried_json_request_is_counted_once() -> None:
    store = Flaky(0)
    runtime = build("traces: {receivers: [otlp], exporters: [zerostate]}", store)
    ledger = Ledger(pipelines=runtime.accounts)
    groups = decode_protobuf(spans("a", "b")).batch.resource_spans
    body = json.dumps(resource_spans_to_json(groups)).encode()

    async def run() -> None:
        ingest = Ingest(runtime, ledger)
        for _ in range(2):
            assert (await ingest.accept(body, decode_json)).span_count == 2

    asyncio.run(run())
    assert ledger.accepted_spans == {("otlp", "http"): 2}
    assert ledger.repeated_requests == 1
    assert runtime.exporters["zerostate"].sent == 2


def test_tracker_evicts_oldest_request() -> None:
    tracker = DeliveryTracker(max_size=2)
    for request_ in (b"1", b"2", b"3"):
        with (
            pytest.raises(StoreUnavailableError),
            tracker.track(request_) as delivered,
        ):
            delivered.add(0)
            raise StoreUnavailableError
    tracked = []
    for request_ in (b"1", b"2", b"3", b"3"):
        with tracker.track(request_) as delivered:
            tracked.append(set(delivered))
    assert tracked == [set(), {0}, {0}, set()]
