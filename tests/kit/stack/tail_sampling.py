"""Test harness for ``tail_sampling``, with a fake clock and a recording sink."""

import asyncio
import os
from pathlib import Path

from kit.stack.pipelines import request
from zerostate.errors import StoreUnavailableError
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.otlp import Resource, Span, decode_protobuf
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.processors.tail_sampling import (
    TailSampling,
    TailSamplingSettings,
)
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.stats import PipelineAccount
from zerostate.testing import FakeClock

ERRORS = "{name: errors, type: status_code, status_code: {status_codes: [ERROR]}}"


def trace_id(number: int) -> bytes:
    return number.to_bytes(16, "big")


def span(trace: int, **fields: object) -> Span:
    """Return a span of `trace` that by default lasts one second and has no error."""
    times = {"start_ns": 10**18, "end_ns": 10**18 + 10**9}
    return Span(trace_id(trace), os.urandom(8), **(times | fields))


def read_settings(text: str) -> TailSamplingSettings:
    source = YamlDocument(text, Path("c.yaml"))
    return SettingsReader(source).read(TailSamplingSettings, source.root, "tested")


class Sink:
    """Next consumer that records what it receives."""

    def __init__(self, account: PipelineAccount) -> None:
        self.requests: list[bytes] = []
        self.is_full = False
        self.then = bool
        """Callback that runs after each accepted batch."""
        self._account = account

    async def consume(self, spans: SpanBatch) -> None:
        if self.is_full:
            raise StoreUnavailableError("the disk is full")
        self.requests.append(spans.encode())
        self._account.hand_over(len(spans))
        self.then()

    def spans(self) -> list[Span]:
        """Return all forwarded spans."""
        return [
            forwarded
            for body in self.requests
            for block in decode_protobuf(body).batch.resource_spans
            for scope in block.scope_spans
            for forwarded in scope.spans
        ]

    def traces(self) -> set[int]:
        """Return the numbers of the forwarded traces."""
        return {int.from_bytes(forwarded.trace_id, "big") for forwarded in self.spans()}


class Sampling:
    """The processor with its clock, counters and sink."""

    def __init__(self, runner: asyncio.Runner, path: Path, settings: str) -> None:
        self._run = runner.run
        self.clock = FakeClock()
        self.account = PipelineAccount("traces", DroppedSpans())
        self.sink = Sink(self.account)
        self.processor = TailSampling(
            "tail_sampling",
            read_settings(settings),
            self.sink,
            self.account,
            path,
            clock=self.clock,
        )

    def send(self, *spans: Span, resource: Resource = Resource()) -> None:  # noqa: B008 - immutable
        """Send spans as one request."""
        self.send_request(request(*spans, resource=resource))

    def send_request(self, body: bytes) -> None:
        """Send a serialized request with the accounting that a pipeline applies."""
        accepted, record = self._run(self.processor.consume_request(body))
        with self.account.request(accepted.span_count):
            record()

    def decide(self, after_s: float = 31) -> set[int]:
        """Advance the clock, run a decision round, and return all traces forwarded so far."""
        self.clock.advance(after_s)
        self._run(self.processor.decide())
        assert self.account.is_balanced()
        return self.sink.traces()
