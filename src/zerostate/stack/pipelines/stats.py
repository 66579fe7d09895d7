"""Span counters for pipelines and exporters."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final, final

from zerostate.clock import Clock, SystemClock
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.dropped_spans import SAMPLED_OUT, DroppedSpans
from zerostate.stack.pipelines.log_batch import Batch

QUEUE_FULL: Final = "queue_full"
"""Drop reason for spans that did not fit in an exporter's queue."""


@dataclass(slots=True)
class _RequestCounts:
    """Uncommitted counts for a request that is passing through a pipeline.

    Attributes:
        held: Spans buffered by processors, which are already counted.
        passed: Spans accepted by the exporters.
        removed: Sampled-out or dropped batches, each with its component and reason.
        released: In-flight spans of earlier requests that were released during this one.
        is_open: Whether the request is still in progress.
    """

    held: int = 0
    passed: int = 0
    removed: list[tuple[str, str, Batch]] = field(default_factory=list)
    released: int = 0
    is_open: bool = True


_REQUEST: Final[ContextVar[_RequestCounts | None]] = ContextVar("request", default=None)


@final
class PipelineAccount:
    """Span counters of one pipeline, which processors update through `SpanAccounting`.

    The counts always satisfy ``received = sampled out + dropped + queued + passed``. A
    request is counted when it succeeds. A failed request will be retried, so only its
    spans that a processor already buffered are counted.

    Attributes:
        id: The pipeline id.
        is_storing: Whether the pipeline exports to the store.
        received: Spans received.
        passed: Spans accepted by the exporters.
        sampled_out: Spans dropped deliberately, by component.
        dropped: Spans lost, by reason.
    """

    def __init__(
        self, id_: str, dropped_spans: DroppedSpans, *, is_storing: bool = True
    ) -> None:
        self.id: Final = id_
        self.is_storing: Final = is_storing
        self.received = 0
        self.passed = 0
        self.sampled_out: Counter[str] = Counter()
        self.dropped: Counter[str] = Counter()
        self._held = 0
        self._released = 0
        self._dropped_spans = dropped_spans

    @property
    def queued(self) -> int:
        """Number of spans that processors have buffered or are forwarding from their buffers."""
        return self._held + self._released

    def is_balanced(self) -> bool:
        gone = self.sampled_out.total() + self.dropped.total() + self.passed
        return self.received == gone + self.queued

    @contextmanager
    def request(self, span_count: int) -> Iterator[None]:
        """Count a request of `span_count` spans if the block exits without an error."""
        request = _RequestCounts()
        token = _REQUEST.set(request)
        try:
            yield
        finally:
            request.is_open = False
            _REQUEST.reset(token)
        self.received += span_count - request.held
        self.passed += request.passed
        for component, reason, spans in request.removed:
            self._count_removed(component, reason, spans)

    def hand_over(self, span_count: int) -> None:
        earlier = self._settle(span_count)
        self.passed += earlier
        if request := _current():
            request.passed += span_count - earlier

    def sample_out(self, component: str, spans: Batch, unread: int = 0) -> None:
        if unread:
            self.sampled_out[component] += self._settle(unread)
        self._remove(component, SAMPLED_OUT, spans)

    def drop(self, reason: str, spans: Batch) -> None:
        self._remove(self.id, reason, spans)

    def hold(self, count: int) -> None:
        new = count - self._settle(count)
        self._held += count
        self.received += new
        if request := _current():
            request.held += new

    def restore(self, count: int) -> None:
        """Count buffered spans that were recovered from a previous run."""
        self.received += count
        self._held += count

    def release(self, count: int) -> None:
        """Count spans that left a processor's buffer; see `SpanAccounting.release`."""
        self._held -= count
        self._released += count
        if request := _current():
            request.released += count

    def _settle(self, count: int) -> int:
        """Deduct up to `count` spans from the released spans in flight; return the number deducted."""
        request = _current()
        earlier = count if request is None else min(count, request.released)
        if request:
            request.released -= earlier
        self._released -= earlier
        return earlier

    def _remove(self, component: str, reason: str, spans: Batch) -> None:
        earlier = self._settle(len(spans))
        if earlier:
            self._count_removed(component, reason, spans[:earlier])
        if earlier < len(spans) and (request := _current()):
            request.removed.append((component, reason, spans[earlier:]))

    def _count_removed(self, component: str, reason: str, spans: Batch) -> None:
        if reason == SAMPLED_OUT:
            self.sampled_out[component] += len(spans)
        else:
            self.dropped[reason] += len(spans)
        self._dropped_spans.note(component, reason, spans)


@final
class ExporterStats:
    """Counters of one exporter. The number of accepted spans is ``sent + dropped + queued``.

    Attributes:
        id: The exporter id.
        signal: The exported signal. For logs, the counts are of log records.
        queue_size: Current queue size in the unit of its ``sizer``; requests by default.
        queue_capacity: Maximum queue size, or None if the exporter has no queue.
        sent: Spans that the destination accepted.
        queued: Spans waiting to be sent.
        dropped: Spans lost, by reason.
        refused: Spans rejected with a retryable error.
        dropped_ns: The monotonic time of the last loss, by reason.
    """

    def __init__(
        self,
        id_: str,
        dropped_spans: DroppedSpans,
        signal: PipelineSignal = "traces",
        clock: Clock | None = None,
    ) -> None:
        self.clock: Final = clock or SystemClock()
        self.dropped_ns: Final[dict[str, int]] = {}
        self.signal: Final = signal
        self.id: Final = id_
        self.sent = 0
        self.queued = 0
        self.refused = 0
        self.queue_size = 0
        self.queue_capacity: int | None = None
        self.dropped: Counter[str] = Counter()
        self._dropped_spans = dropped_spans

    def lose(self, reason: str, spans: Batch) -> None:
        self.count_lost(reason, len(spans))
        self._dropped_spans.note(self.id, reason, spans)

    def count_lost(self, reason: str, count: int) -> None:
        self.dropped[reason] += count
        self.dropped_ns[reason] = self.clock.monotonic_ns()


def _current() -> _RequestCounts | None:
    """Return the request being processed, or None in a background task."""
    request = _REQUEST.get()
    return request if request and request.is_open else None
