"""The processors of the storing pipelines, applied to spans that are still running."""

import asyncio
from collections.abc import Iterable
from typing import Any, final

from zerostate.stack.otlp.masking import mask_request
from zerostate.stack.pipelines.components import STORE, Pipeline
from zerostate.stack.pipelines.consumer import Consumer
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.processors.memory_limiter import MemoryLimiter
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.stats import PipelineAccount


@final
class RunningProcessors:
    """Separate instances of the processors that edit or filter the spans of a receiver.

    Their counts are discarded. Tail sampling is skipped, because it needs finished spans.
    A `receiver` of None selects all pipelines.
    """

    def __init__(self, pipelines: Iterable[Pipeline], receiver: str | None) -> None:
        self._lock = asyncio.Lock()
        self._results: list[bytes] = []
        self._account = PipelineAccount("running", DroppedSpans())
        self._starts = [
            self._build(pipeline)
            for pipeline in pipelines
            if receiver in (None, *(component.id for component in pipeline.receivers))
            and any(exporter.kind is STORE for exporter in pipeline.exporters)
        ]

    @property
    def is_storing(self) -> bool:
        """Whether the receiver's spans reach the store, rather than only other backends."""
        return bool(self._starts)

    def _build(self, pipeline: Pipeline) -> Consumer[Any]:
        consumer: Consumer[Any] = self
        for component in reversed(pipeline.processors):
            factory = component.kind.processor
            if factory is not None and factory is not MemoryLimiter:
                consumer = factory(
                    component.id, component.settings, consumer, self._account
                )
        return consumer

    async def process(self, body: bytes) -> list[bytes]:
        """Return the output of each pipeline for an ``ExportTraceServiceRequest``.

        Raises:
            OtlpDecodeError: `body` is not a valid request.
        """
        # A heartbeat's span is encoded in its body, where masking on arrival misses it.
        masked = await asyncio.to_thread(mask_request, body, "traces")
        spans, _ = await asyncio.to_thread(SpanBatch.decode, masked.body)
        if spans is None:
            return []
        async with self._lock:
            results = self._results = []
            for start in self._starts:
                with self._account.request(len(spans)):
                    await start.consume(spans)
            self._results = []
        return results

    async def consume(self, spans: SpanBatch) -> None:
        self._results.append(spans.encode())
