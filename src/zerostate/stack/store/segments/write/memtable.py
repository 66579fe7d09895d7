"""The memtable: data that is in the write-ahead log but not yet in a segment."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from threading import Lock
from typing import Any, Final, final

from zerostate.errors import OtlpDecodeError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.records import END_OF_TIME_NS, Accepted
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.signal import SPANS, Signal


@dataclass(frozen=True, slots=True)
class _Converted:
    first: int
    last: int
    segment: Segment


@final
class Memtable:
    """A columnar buffer of spans or log records, with one writer and many readers."""

    def __init__(self, signal: Signal = SPANS) -> None:
        self._signal: Final = signal
        self.logged = range(0)
        """The WAL entry ids of the published requests."""

        self.body_bytes = 0

        self.span_count = 0

        self.first_start_ns = END_OF_TIME_NS

        self.undecodable: list[bytes] = []
        """Replayed requests that failed to decode; sealing quarantines them."""

        self._published: list[Any] = []
        self._staged: list[Any] = []
        self._converted: list[_Converted] = []
        self._convert_lock = Lock()

    def decode(self, bodies: Sequence[bytes]) -> list[Accepted | OtlpDecodeError]:
        """Decode and stage requests, invisibly to readers; return the outcome of each."""
        decoded, outcomes = self._signal.decode(bodies)
        self._staged += decoded
        return [
            outcome if isinstance(outcome, OtlpDecodeError) else Accepted(*outcome)
            for outcome in outcomes
        ]

    def publish(self, bodies: Sequence[bytes], logged: range) -> None:
        """Make the staged requests visible. `logged` holds their WAL entry ids."""
        self.logged = range((self.logged or logged).start, logged.stop)
        self.body_bytes += sum(map(len, bodies))
        for columns in self._staged:
            self.first_start_ns = min(self.first_start_ns, int(columns.starts().min()))
            self.span_count += len(columns)
        self._published += self._staged
        self._staged = []

    def discard_staged(self) -> None:
        """Discard the staged requests after a failed WAL append."""
        self._staged = []

    def is_full(self, bounds: StoreBounds) -> bool:
        return (
            self.span_count >= bounds.generation_spans
            or self.body_bytes >= bounds.generation_bytes
        )

    def to_segment(self) -> Segment:
        """Return all published spans as a single in-memory segment."""
        segment = self._signal.segment(self._published)
        return replace(segment, request_bytes=self.body_bytes)

    def segments(self) -> tuple[Segment, ...]:
        """Return the published spans as in-memory segments.

        Conversion is incremental. New data is merged with earlier tables that are no
        larger, so each span is converted a logarithmic number of times.
        """
        with self._convert_lock:
            published = self._published
            first = last = self._converted[-1].last if self._converted else 0
            if (count := len(published)) > last:
                spans = sum(map(len, published[last:count]))
                while (
                    self._converted and self._converted[-1].segment.span_count <= spans
                ):
                    spans += self._converted[-1].segment.span_count
                    first = self._converted.pop().first
                segment = self._signal.segment(published[first:count])
                self._converted.append(_Converted(first, count, segment))
            return tuple(converted.segment for converted in self._converted)
