"""The memtable: data that is in the write-ahead log but not yet in a segment."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from threading import Lock
from typing import TYPE_CHECKING, Any, Final, final

import numpy as np
import pyarrow as pa

from zerostate.errors import OtlpDecodeError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp.columns import Columns, ExportRequests
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.model.records import END_OF_TIME_NS, Accepted
from zerostate.stack.store.segments.format.columns import MAX_ATTRIBUTE_COLUMNS
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.signal import DATA_POINTS, SPANS, Signal
from zerostate.stack.store.writing.merge_copies import identities, merged_blocks

if TYPE_CHECKING:
    from zerostate.stack.store.capabilities.journal import Journal

_MIN_MEMORY_LIMIT_BYTES: Final = 48 * 1024 * 1024
"""`StoreBounds.generation_bytes` also limits a memtable's memory, but not below this. The
memory includes offsets, which for tiny attributes take many times the size of the requests."""

_EARLY_SEAL_BYTES: Final = 28 * 1024 * 1024
"""The memory from which a memtable is sealed while the process has none to spare."""

_MAX_MERGED_SPANS: Final = 2_048
"""Larger tables are not merged for readers, which would convert their records again."""

_MAX_JOINED_COLUMNS: Final = 2 * MAX_ATTRIBUTE_COLUMNS
"""Tables with more attribute columns in all are converted again for a seal, so that the
segment stays narrow enough to be compacted."""

_LONG_RECORD_BYTES: Final = 2_048
_LONG_RECORDS_BYTES: Final = 16 * 1024 * 1024
"""Size limit of a segment whose records average more than `_LONG_RECORD_BYTES`. Long values
are mostly distinct, so sealing or compacting them copies the segment several times."""

_MAX_UNDECODED_BYTES: Final = 1024 * 1024
"""Size from which deferred requests are decoded. That takes about two milliseconds."""

_JOINED_PARTS: Final = 16
_SMALL_COMMIT_BYTES: Final = 64 * 1024
"""Size below which a commit's decoded objects take enough memory to be worth joining."""


@final
class _Part:
    """Decoded requests, which can be compressed to a tenth once they are in a table."""

    def __init__(self, columns: Any) -> None:  # noqa: ANN401  # depends on the signal
        self._content = columns
        self._starts_ns: Numbers = columns.starts()
        self._request_bytes = 0

    def starts(self) -> Numbers:
        return self._starts_ns

    def compress(self) -> None:
        if isinstance(self._content, ExportRequests):
            request = self._content.request()
            self._request_bytes = len(request)
            self._content = pa.compress(request, "zstd", asbytes=True)

    def columns(self, signal: Signal) -> list[Any]:
        content = self._content
        if not isinstance(content, bytes):
            return [content]
        request = pa.decompress(content, self._request_bytes, "zstd", asbytes=True)
        return signal.decode([request])[0]


@dataclass(frozen=True, slots=True)
class _Converted:
    parts: list[_Part]
    """The decoded requests, or the result of merging the copies in them."""
    identities: Numbers
    """Sorted; empty for log records."""
    segment: Segment


@final
class Memtable:
    """A columnar buffer of spans or log records, with one writer and many readers."""

    def __init__(self, signal: Signal = SPANS) -> None:
        self._signal: Final = signal
        self.logged = range(0)
        """The WAL entry ids of the published requests."""

        self.journal: Journal | None = None
        """Where the records that it decodes from now on are reported."""

        self.first_position = 0
        """The number of its first record in the order of arrival; see `SegmentSet`."""

        self.body_bytes = 0

        self._memory_bytes = 0
        """The size of the decoded requests, as if none were compressed."""

        self.span_count = 0

        self._has_unfinished = self._is_sealing = False

        self._first_start_ns = END_OF_TIME_NS

        self.undecodable: list[bytes] = []
        """Replayed requests that failed to decode; sealing quarantines them."""

        self._decoded: list[_Part] = []
        self._deferred: list[bytes] = []
        """Published requests that follow those in `_decoded`."""
        self._deferred_bytes = 0
        self._decode_lock = Lock()

        self.staged: list[Any] = []
        """The columns that the next `publish` makes visible."""

        self.moved_ns: dict[int, int] = {}
        """For unfinished spans from earlier memtables, when they first moved, by identity."""

        self._converted_count = self._joined_count = 0
        self._converted: list[_Converted] = []
        self._convert_lock = Lock()

    @property
    def published(self) -> list[_Part]:
        self.decode_deferred()
        return self._decoded

    def columns(self, parts: Sequence[_Part] | None = None) -> list[Any]:
        """Return the columns of `parts`, by default of all published requests."""
        parts = self.published if parts is None else parts
        return [columns for part in parts for columns in part.columns(self._signal)]

    @property
    def has_unfinished(self) -> bool:
        """Whether a published span has no end time or no duration."""
        self.decode_deferred()
        return self._has_unfinished

    @property
    def first_start_ns(self) -> int:
        self.decode_deferred()
        return self._first_start_ns

    def decode(self, bodies: Sequence[bytes]) -> list[Accepted | OtlpDecodeError]:
        """Decode and stage requests, invisibly to readers; return the outcome of each."""
        decoded, outcomes = self._signal.decode(bodies)
        self.staged += decoded
        return [
            outcome if isinstance(outcome, OtlpDecodeError) else Accepted(*outcome)
            for outcome in outcomes
        ]

    def publish(self, bodies: Sequence[bytes], logged: range) -> None:
        """Make the staged requests visible. `logged` holds their WAL entry ids."""
        self.decode_deferred()
        self._add(self.staged)
        body_bytes = sum(map(len, bodies))
        self._count(body_bytes, logged, sum(map(len, self.staged)))
        self.staged = []
        join = self._signal.join if body_bytes < _SMALL_COMMIT_BYTES else None
        # A writer does not wait for a reader.
        if join and self._convert_lock.acquire(blocking=False):
            try:
                first = max(self._converted_count, self._joined_count)
                if len(self._decoded) - first >= _JOINED_PARTS:
                    parts = self.columns(self._decoded[first:])
                    joined = join(parts)
                    self._decoded = [*self._decoded[:first], _Part(joined)]
                    self._joined_count = first + 1
                    freed_bytes = sum(part.memory_bytes for part in parts)
                    self._memory_bytes += joined.memory_bytes - freed_bytes
            finally:
                self._convert_lock.release()

    def publish_valid(self, body: bytes, logged: range, span_count: int) -> None:
        """Make a validated request visible, but defer its decoding.

        Small requests are much cheaper to decode together. A reader decodes what it needs.
        """
        with self._decode_lock:
            self._deferred.append(body)
            self._deferred_bytes += len(body)
        self._count(len(body), logged, span_count)
        if self._deferred_bytes >= _MAX_UNDECODED_BYTES:
            self.decode_deferred()

    def _count(self, body_bytes: int, logged: range, span_count: int) -> None:
        self.logged = range((self.logged or logged).start, logged.stop)
        self.body_bytes += body_bytes
        self.span_count += span_count
        if self.journal:
            self.journal.note_write()

    def decode_deferred(self) -> None:
        with self._decode_lock:
            if self._deferred:
                self._add(self._signal.decode(self._deferred)[0])
                self._deferred, self._deferred_bytes = [], 0

    def _add(self, decoded: list[Any]) -> None:
        parts = list(map(_Part, decoded))
        for columns, part in zip(decoded, parts, strict=True):
            self._first_start_ns = min(self._first_start_ns, int(part.starts().min()))
            self._memory_bytes += columns.memory_bytes
            if self._signal.has_copies and (columns.ends() <= part.starts()).any():
                self._has_unfinished = True
        self._decoded += parts
        if self.journal and parts:
            self.journal.note_arrival(np.concatenate([e.starts() for e in parts]))

    def with_only(self, parts: list[Any]) -> "Memtable":
        """Return a memtable of the same WAL entries that has only the records in `parts`."""
        other = Memtable(self._signal)
        other.staged, other.undecodable = parts, self.undecodable
        other.publish((), self.logged)
        other.body_bytes = self.body_bytes
        return other

    def discard_staged(self) -> None:
        """Discard the staged requests after a failed WAL append."""
        self.staged = []

    def is_full(self, bounds: StoreBounds) -> bool:
        return (
            self.span_count >= max_spans(bounds)
            or self._needs_early_seal()
            or self.body_bytes >= bounds.log_file_bytes
            or self.body_bytes >= max_request_bytes(bounds, self.span_count)
            or self._memory_bytes
            >= MEMORY.scaled(max(bounds.generation_bytes, _MIN_MEMORY_LIMIT_BYTES))
        )

    def _needs_early_seal(self) -> bool:
        # Sealing takes three times the memory of a memtable.
        is_large = self._memory_bytes >= MEMORY.scaled(_EARLY_SEAL_BYTES)
        return is_large and MEMORY.spare_bytes() < 0

    def to_segment(self) -> Segment:
        """Return all published spans as a single in-memory segment."""
        self._is_sealing = True
        segment = self._from_converted() or self._signal.segment(self.columns())
        return replace(segment, request_bytes=self.body_bytes)

    def _from_converted(self) -> Segment | None:
        """Concatenate the tables of readers, as a compaction would, if that saves work."""
        if self._signal is DATA_POINTS or not _can_join(
            [c.segment for c in self._converted]
        ):
            return None
        if not _can_join(parts := self.segments()):
            return None
        tables = (part.table for part in parts)
        return Segment.merged(
            parts, pa.concat_tables(tables, promote_options="default")
        )

    @property
    def was_read(self) -> bool:
        """Whether `segments` has converted any records."""
        return bool(self._converted)

    def segments(self) -> tuple[Segment, ...]:
        """Return the published spans as in-memory segments.

        Conversion is incremental. New data is merged with earlier tables that are no
        larger, so each span is converted a logarithmic number of times, and with those
        that hold a copy of one of its spans.
        """
        with self._convert_lock:
            if new := self.published[self._converted_count :]:
                self._convert(new)
                self._converted_count += len(new)
            return tuple(converted.segment for converted in self._converted)

    def _convert(self, parts: list[_Part]) -> None:
        kept, source = list(self._converted), self.columns(parts)
        spans, keys = sum(map(len, source)), np.empty(0, np.uint64)
        if self._signal.has_copies:
            source = Columns.blocks(source)
            keys = np.sort(np.concatenate([*map(identities, source)]))
        while kept and (
            kept[-1].segment.span_count <= min(spans, _MAX_MERGED_SPANS)
            or any(_overlap(keys, earlier.identities) for earlier in kept)
        ):
            earlier = kept.pop()
            spans += earlier.segment.span_count
            parts = earlier.parts + parts
            source = self.columns(earlier.parts) + source
            keys = np.sort(np.concatenate((earlier.identities, keys)))
        if (keys[1:] == keys[:-1]).any():
            source = merged_blocks(source)
            # Keep the result only if it saves merging the same copies again.
            if sum(map(len, source)) < spans:
                parts = list(map(_Part, source))
        elif spans > _MAX_MERGED_SPANS and not (
            self._is_sealing or self._has_unfinished
        ):
            # Only a late copy needs these requests again.
            for part in parts:
                part.compress()
        segment = self._signal.segment(source)
        self._converted = [*kept, _Converted(parts, keys, segment)]


def max_spans(bounds: StoreBounds) -> int:
    """Return the limit of the records in one memtable or compacted segment."""
    return MEMORY.scaled(bounds.generation_spans)


def max_request_bytes(bounds: StoreBounds, span_count: int) -> int:
    """Return the size limit of the requests in one memtable or compacted segment."""
    long_bytes = max(
        MEMORY.scaled(_LONG_RECORDS_BYTES), span_count * _LONG_RECORD_BYTES
    )
    return min(MEMORY.scaled(bounds.generation_bytes), long_bytes)


def _can_join(parts: Sequence[Segment]) -> bool:
    columns = frozenset().union(*(part.labels.columns.values for part in parts))
    return bool(parts) and len(columns) <= _MAX_JOINED_COLUMNS


def _overlap(keys: Numbers, ordered: Numbers) -> bool:
    return bool((ordered.take(ordered.searchsorted(keys), mode="clip") == keys).any())
