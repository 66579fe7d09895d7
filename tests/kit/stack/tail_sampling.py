"""The processor ``tail_sampling`` with time of its own, between a test and a list."""

import asyncio
import os
from pathlib import Path

from kit.stack.pipelines import request
from zerostate.errors import StoreUnavailableError
from zerostate.stack.config.yaml_reader import YamlText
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
    """Return the id of a trace."""
    return number.to_bytes(16, "big")


def span(trace: int, **more: object) -> Span:
    """Return a span of a trace, of a second and without an error unless told otherwise."""
    times = {"start_ns": 10**18, "end_ns": 10**18 + 10**9}
    return Span(trace_id(trace), os.urandom(8), **(times | more))


def read_settings(text: str) -> TailSamplingSettings:
    """Return settings from YAML."""
    source = YamlText(text, Path("c.yaml"))
    return SettingsReader(source).read(TailSamplingSettings, source.root, "tested")


class Sink:
    """What follows the processor."""

    def __init__(self, account: PipelineAccount) -> None:
        self.requests: list[bytes] = []
        self.is_full = False
        self.then = bool
        """What happens next after spans were taken."""
        self._account = account

    async def consume(self, spans: SpanBatch) -> None:
        if self.is_full:
            raise StoreUnavailableError("the disk is full")
        self.requests.append(spans.encode())
        self._account.hand_over(len(spans))
        self.then()

    def spans(self) -> list[Span]:
        """Return all spans that were handed on."""
        return [
            one
            for body in self.requests
            for block in decode_protobuf(body).batch.resource_spans
            for scope in block.scope_spans
            for one in scope.spans
        ]

    def traces(self) -> set[int]:
        """Return the traces that they belong to."""
        return {int.from_bytes(one.trace_id, "big") for one in self.spans()}


class Sampling:
    """The processor at work."""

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
        """Send a request, as pipelines do."""
        accepted, enter = self._run(self.processor.consume_request(body))
        with self.account.request(accepted.span_count):
            enter()

    def decide(self, after_s: float = 31) -> set[int]:
        """Let time pass; return the traces that were handed on by then."""
        self.clock.advance(after_s)
        self._run(self.processor.decide())
        assert self.account.is_balanced()
        return self.sink.traces()
