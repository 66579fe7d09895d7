"""What became of the spans of each pipeline and of each exporter."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final, final

from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.dropped_spans import SAMPLED_OUT, DroppedSpans
from zerostate.stack.pipelines.log_batch import Batch

QUEUE_FULL: Final = "queue_full"
"""Why an exporter drops spans when it has no room for them."""


@dataclass(slots=True)
class _Request:
    """What has become of the spans of a request that is being handed through a pipeline.

    Attributes:
        held: Those that processors keep; they are entered already.
        passed: Those that exporters have taken.
        left: Those that went no further, each with component and reason.
        released: Spans of earlier requests, given up meanwhile, that are still under way.
        is_open: Whether the request has not been answered.
    """

    held: int = 0
    passed: int = 0
    left: list[tuple[str, str, Batch]] = field(default_factory=list)
    released: int = 0
    is_open: bool = True


_REQUEST: Final[ContextVar[_Request | None]] = ContextVar("request", default=None)


@final
class PipelineAccount:
    """The books of one pipeline, as its processors see them (`Books`), and its sums.

    At any moment ``received = sampled out + dropped + queued + passed``, in spans. A request
    is entered when it is answered. If it is refused, its sender sends it again, so that only
    those of its spans are entered that a processor has kept all the same.

    Attributes:
        id: The pipeline's name.
        is_storing: Whether the store is among its exporters.
        received: Spans that came in.
        passed: Spans that its exporters have taken.
        sampled_out: Spans left out on purpose, by component.
        dropped: Spans lost, by reason.
    """

    def __init__(
        self, id_: str, dropped_spans: DroppedSpans, *, is_storing: bool = True
    ) -> None:
        """Begin; `dropped_spans` hears of each span that goes no further."""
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
        """Spans that processors hold, or are handing on after they held them."""
        return self._held + self._released

    def is_balanced(self) -> bool:
        """Return whether every span is accounted for."""
        gone = self.sampled_out.total() + self.dropped.total() + self.passed
        return self.received == gone + self.queued

    @contextmanager
    def request(self, span_count: int) -> Iterator[None]:
        """Enter a request of `span_count` spans if this context ends without an error."""
        request = _Request()
        token = _REQUEST.set(request)
        try:
            yield
        finally:
            request.is_open = False
            _REQUEST.reset(token)
        self.received += span_count - request.held
        self.passed += request.passed
        for component, reason, spans in request.left:
            self._leave(component, reason, spans)

    def hand_over(self, span_count: int) -> None:
        """Enter spans that the exporters have taken."""
        earlier = self._settle(span_count)
        self.passed += earlier
        if request := _current():
            request.passed += span_count - earlier

    def sample_out(self, component: str, spans: Batch, unread: int = 0) -> None:
        """See `Books.sample_out`."""
        if unread:
            self.sampled_out[component] += self._settle(unread)
        self._end(component, SAMPLED_OUT, spans)

    def drop(self, reason: str, spans: Batch) -> None:
        """See `Books.drop`."""
        self._end(self.id, reason, spans)

    def hold(self, count: int) -> None:
        """See `Books.hold`."""
        new = count - self._settle(count)
        self._held += count
        self.received += new
        if request := _current():
            request.held += new

    def restore(self, count: int) -> None:
        """See `Books.restore`."""
        self.received += count
        self._held += count

    def release(self, count: int) -> None:
        """See `Books.release`."""
        self._held -= count
        self._released += count
        if request := _current():
            request.released += count

    def _settle(self, count: int) -> int:
        """Return how many of `count` spans, of which something became, had been held."""
        request = _current()
        earlier = count if request is None else min(count, request.released)
        if request:
            request.released -= earlier
        self._released -= earlier
        return earlier

    def _end(self, component: str, reason: str, spans: Batch) -> None:
        earlier = self._settle(len(spans))
        if earlier:
            self._leave(component, reason, spans[:earlier])
        if earlier < len(spans) and (request := _current()):
            request.left.append((component, reason, spans[earlier:]))

    def _leave(self, component: str, reason: str, spans: Batch) -> None:
        if reason == SAMPLED_OUT:
            self.sampled_out[component] += len(spans)
        else:
            self.dropped[reason] += len(spans)
        self._dropped_spans.note(component, reason, spans)


@final
class ExporterAccount:
    """The books of one exporter.

    It has taken ``sent + dropped + queued`` spans.

    Attributes:
        id: The exporter's name.
        signal: What it exports. For logs, the counts are of log records.
        queue_size: What waits to be sent, in the unit in which its queue is measured:
            requests, unless set otherwise.
        queue_capacity: What may wait at most; None if it has no queue of its own.
        sent: Spans that the destination has.
        queued: Spans that wait to be sent.
        dropped: Spans lost, by reason.
        refused: Spans that it could not take, so that their sender tries again.
    """

    def __init__(
        self, id_: str, dropped_spans: DroppedSpans, signal: PipelineSignal = "traces"
    ) -> None:
        """Begin; `dropped_spans` hears of each span that is lost."""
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
        """Enter spans that are lost, and why."""
        self.dropped[reason] += len(spans)
        self._dropped_spans.note(self.id, reason, spans)


def _current() -> _Request | None:
    """Return the request that this is part of; None for work in the background."""
    request = _REQUEST.get()
    return request if request and request.is_open else None
