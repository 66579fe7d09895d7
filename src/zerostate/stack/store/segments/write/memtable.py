"""What came last: logged on disk, and in memory until a segment holds it."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from threading import Lock
from typing import Any, Final, final

from zerostate.errors import OtlpDecodeError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.records import END_OF_TIME_NS, Accepted
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.signal import SPANS, Contents


@dataclass(frozen=True, slots=True)
class _Converted:
    first: int
    last: int
    segment: Segment


@final
class Recent:
    """Spans or log records by column, added to by one thread and read by others."""

    def __init__(self, contents: Contents = SPANS) -> None:
        """Begin without any."""
        self._contents: Final = contents
        self.logged = range(0)
        """Numbers in the log of the bodies that are in here."""

        self.body_bytes = 0
        """Bytes of these bodies."""

        self.span_count = 0
        """Spans that readers may see: those whose bodies are in the log."""

        self.first_start_ns = END_OF_TIME_NS
        """The earliest start of these spans."""

        self._published: list[Any] = []
        self._decoded: list[Any] = []
        self._converted: list[_Converted] = []
        self._converting = Lock()

    def decode(self, bodies: Sequence[bytes]) -> list[Accepted | OtlpDecodeError]:
        """Add the spans of requests, not yet for readers; return what became of each."""
        decoded, outcomes = self._contents.decode(bodies)
        self._decoded += decoded
        return [
            one if isinstance(one, OtlpDecodeError) else Accepted(*one)
            for one in outcomes
        ]

    def publish(self, bodies: Sequence[bytes], logged: range) -> None:
        """Let readers see all that was decoded: it is in the log under these numbers."""
        self.logged = range((self.logged or logged).start, logged.stop)
        self.body_bytes += sum(map(len, bodies))
        for one in self._decoded:
            self.first_start_ns = min(self.first_start_ns, int(one.starts().min()))
            self.span_count += len(one)
        self._published += self._decoded
        self._decoded = []

    def forget_unpublished(self) -> None:
        """Drop what was decoded and could not be logged."""
        self._decoded = []

    def is_full(self, bounds: StoreBounds) -> bool:
        """Return whether there are enough spans for a segment."""
        return (
            self.span_count >= bounds.generation_spans
            or self.body_bytes >= bounds.generation_bytes
        )

    def whole(self) -> Segment:
        """Return all published spans as one segment in memory."""
        segment = self._contents.segment(self._published)
        return replace(segment, request_bytes=self.body_bytes)

    def segments(self) -> tuple[Segment, ...]:
        """Return the published spans as segments in memory.

        Only what came since the last time is converted, and again when tables that are
        no larger are put together with it: each span a few times at most.
        """
        with self._converting:
            published = self._published
            first = last = self._converted[-1].last if self._converted else 0
            if (count := len(published)) > last:
                spans = sum(map(len, published[last:count]))
                while (
                    self._converted and self._converted[-1].segment.span_count <= spans
                ):
                    spans += self._converted[-1].segment.span_count
                    first = self._converted.pop().first
                segment = self._contents.segment(published[first:count])
                self._converted.append(_Converted(first, count, segment))
            return tuple(one.segment for one in self._converted)
