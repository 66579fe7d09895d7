"""Zero-copy columnar representation of spans.

Most columns hold offsets into the serialized requests. An absent fixed-width field has
the offset `zeros`, which points at zero padding.
"""

import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields
from typing import Final, NamedTuple, TypeAlias, final

import numpy as np
import pyarrow as pa
from opentelemetry.proto.trace.v1 import trace_pb2

from zerostate.stack.otlp.fields import PADDING, Numbers
from zerostate.stack.otlp.model import ResourceSpans, ScopeSpans, Status
from zerostate.stack.otlp.protobuf_decode import resource_of, scope_of
from zerostate.stack.server.allocator import trim_allocators

_TRIM_BYTES: Final = 32 * 10**6
"""Size of a concatenation from which the memory of its parts is released immediately. It is
too fragmented for the large arrays that building a segment allocates next."""

_BLOCK_BYTES: Final = 2**20
"""Size from which the fixed cost of vectorised operations on requests is negligible."""

Ranges: TypeAlias = tuple[Numbers, Numbers, Numbers]
"""A buffer, and the start and end offsets of ranges in it, in ascending order."""


def ranges_in(data: Numbers, extents: Numbers) -> Ranges:
    """Return the ranges of `data` whose starts and stops are the two rows of `extents`."""
    starts, stops = extents
    return data, starts, stops


class Spans(NamedTuple):
    """Span columns. The fields up to `status_end` are offsets into `Columns.data`."""

    begin: Numbers
    """Start of the ``Span`` message."""
    stop: Numbers
    trace_id: Numbers
    span_id: Numbers
    parent_id: Numbers
    start: Numbers
    end: Numbers
    flags: Numbers
    name: Numbers
    name_end: Numbers
    trace_state: Numbers
    trace_state_end: Numbers
    status: Numbers
    status_end: Numbers
    kind: Numbers
    dropped_attributes: Numbers
    dropped_events: Numbers
    dropped_links: Numbers
    attributes: Numbers
    """Number of attributes."""
    events: Numbers
    links: Numbers
    resource: Numbers
    """Index into `Columns.resources`."""
    scope: Numbers


class Events(NamedTuple):
    """Event columns. The fields up to `name_end` are offsets into `Columns.data`."""

    time: Numbers
    name: Numbers
    name_end: Numbers
    dropped_attributes: Numbers
    attributes: Numbers


class Links(NamedTuple):
    """Link columns. The fields up to `flags` are offsets into `Columns.data`."""

    trace_id: Numbers
    span_id: Numbers
    trace_state: Numbers
    trace_state_end: Numbers
    flags: Numbers
    dropped_attributes: Numbers
    attributes: Numbers


class Extents(NamedTuple):
    begin: Numbers
    end: Numbers


_OFFSET_COLUMNS: Final = {Spans: 14, Events: 3, Links: 5}


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class ExportRequests:
    """Serialized export requests, with their resources and scopes.

    Attributes:
        data: The concatenated requests, followed by `PADDING`.
        resources: Each ``ResourceSpans`` or ``ResourceLogs`` message without its items.
        scopes: Each ``ScopeSpans`` or ``ScopeLogs`` message without its items.
        joints: The offsets in `data` at which further requests follow a `PADDING`.
    """

    data: Numbers
    resources: tuple[bytes, ...]
    scopes: tuple[bytes, ...]
    joints: tuple[int, ...] = ()

    def request(self) -> bytes:
        """Return one request with all items."""
        padded = np.split(self.data, self.joints)
        return b"".join(each[: -len(PADDING)].data for each in padded)

    @property
    def zeros(self) -> int:
        """Offset of the zero padding, which is longer than any fixed-width value."""
        return len(self.data) - len(PADDING)

    @property
    def memory_bytes(self) -> int:
        """The size of the buffers, which exceeds that of the requests."""
        members = (getattr(self, field.name) for field in fields(self))
        return sum(
            sum(map(sys.getsizeof, member))
            if isinstance(member, tuple)
            else member.nbytes
            for member in members
        )

    def values(self, offsets: Numbers, kind: str) -> Numbers:
        """Return the fixed-width values of NumPy dtype `kind` at `offsets`."""
        return values_at(self.data, offsets, kind)

    def texts(self, starts: Numbers, ends: Numbers) -> pa.DictionaryArray:
        """Return the strings at the given ranges, which must be in ascending order."""
        return dictionary_texts([(self.data, starts, ends)])

    def times(self, offsets: Numbers, fallback: Numbers) -> Numbers:
        """Return the timestamps at `offsets`, or at `fallback` where they are unset."""
        times = self.values(offsets, "<u8")
        if times.all():
            return times
        return np.where(times == 0, self.values(fallback, "<u8"), times)

    def resource_spans(self) -> list[ResourceSpans]:
        decoded = {raw: decode_resource(raw) for raw in set(self.resources)}
        return [decoded[raw] for raw in self.resources]

    def scope_spans(self) -> list[ScopeSpans]:
        decoded = {raw: decode_scope(raw) for raw in set(self.scopes)}
        return [decoded[raw] for raw in self.scopes]


def decode_resource(raw: bytes) -> ResourceSpans:
    return resource_of(trace_pb2.ResourceSpans.FromString(raw))


def decode_scope(raw: bytes) -> ScopeSpans:
    return scope_of(trace_pb2.ScopeSpans.FromString(raw))


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class Columns(ExportRequests):
    """The spans of one or more requests, in columnar form.

    Attributes:
        spans: One array row per `Spans` field.
        events: One array row per `Events` field, covering all spans.
        links: One array row per `Links` field, covering all spans.
        attributes: `Extents` of all span attributes.
        event_attributes: `Extents` of all event attributes.
        link_attributes: `Extents` of all link attributes.
    """

    spans: Numbers
    events: Numbers
    links: Numbers
    attributes: Numbers
    event_attributes: Numbers
    link_attributes: Numbers

    def __len__(self) -> int:
        return len(self.spans[0])

    def statuses(self) -> tuple[Numbers, list[Status]]:
        """Return each span's status index and the distinct statuses."""
        spans = Spans(*self.spans)
        return distinct_statuses([(self.data, spans.status, spans.status_end)])

    def raw(self, starts: Numbers, ends: Numbers) -> list[bytes]:
        """Return the bytes of each non-empty range."""
        present = (ends > starts).nonzero()[0]
        return [
            self.data[start:end].tobytes()
            for start, end in zip(
                starts[present].tolist(), ends[present].tolist(), strict=True
            )
        ]

    def starts(self) -> Numbers:
        """Return start times in nanoseconds. An unset start time defaults to the end time."""
        spans = Spans(*self.spans)
        return self.times(spans.start, spans.end)

    def ends(self) -> Numbers:
        """Return end times in nanoseconds. An unset end time defaults to the start time."""
        spans = Spans(*self.spans)
        return self.times(spans.end, spans.start)

    @classmethod
    def blocks(cls, parts: Sequence["Columns"]) -> list["Columns"]:
        """Join only the small parts. Copying the others costs more than it saves."""
        groups: list[list[Columns]] = []
        size_bytes = _BLOCK_BYTES
        for part in parts:
            if max(size_bytes, len(part.data)) >= _BLOCK_BYTES:
                groups.append([])
                size_bytes = 0
            groups[-1].append(part)
            size_bytes += len(part.data)
        return [*map(cls.join, groups)]

    @classmethod
    def join(cls, parts: Sequence["Columns"]) -> "Columns":
        if len(parts) == 1:
            return parts[0]
        joined = Concatenation(parts)
        return cls(
            data=joined.data,
            spans=joined.items([part.spans for part in parts], _OFFSET_COLUMNS[Spans]),
            events=joined.rows(
                [part.events for part in parts], _OFFSET_COLUMNS[Events]
            ),
            links=joined.rows([part.links for part in parts], _OFFSET_COLUMNS[Links]),
            attributes=joined.rows([part.attributes for part in parts]),
            event_attributes=joined.rows([part.event_attributes for part in parts]),
            link_attributes=joined.rows([part.link_attributes for part in parts]),
            resources=joined.resources,
            scopes=joined.scopes,
            joints=joined.joints,
        )


@final
class Concatenation:
    """Concatenation of several `ExportRequests` that rebases their offsets and indices."""

    def __init__(self, parts: Sequence[ExportRequests]) -> None:
        self.data: Final[Numbers] = np.concatenate([part.data for part in parts])
        self.resources: Final = tuple(raw for part in parts for raw in part.resources)
        self.scopes: Final = tuple(raw for part in parts for raw in part.scopes)
        self._bases = _bases([len(part.data) for part in parts])
        # The parts outlive this copy, and would double the memory of a full memtable.
        # They use it instead; their contents are unchanged, so readers are unaffected.
        for part, base in zip(parts, self._bases.tolist(), strict=True):
            object.__setattr__(part, "data", self.data[base : base + len(part.data)])
        if len(self.data) > _TRIM_BYTES:
            trim_allocators()
        self.joints: Final = tuple(
            base + joint
            for part, base in zip(parts, self._bases.tolist(), strict=True)
            for joint in (0, *part.joints)
        )[1:]
        self._resource_bases = _bases([len(part.resources) for part in parts])
        self._scope_bases = _bases([len(part.scopes) for part in parts])

    def rows(
        self, parts: Sequence[Numbers], offset_columns: int = len(Extents._fields)
    ) -> Numbers:
        """Concatenate column arrays, rebasing the first `offset_columns` columns."""
        counts = [part.shape[1] for part in parts]
        # Contiguous columns, even if the parts are transposed views.
        joined = np.empty((len(parts[0]), sum(counts)), np.result_type(*parts))
        np.concatenate(parts, axis=1, out=joined)
        joined[:offset_columns] += np.repeat(self._bases.astype(joined.dtype), counts)
        return joined

    def items(self, parts: Sequence[Numbers], offset_columns: int) -> Numbers:
        """Concatenate like `rows`, and rebase the trailing resource and scope indices."""
        joined = self.rows(parts, offset_columns)
        counts = [part.shape[1] for part in parts]
        joined[-2] += np.repeat(self._resource_bases, counts)
        joined[-1] += np.repeat(self._scope_bases, counts)
        return joined


def values_at(data: Numbers, offsets: Numbers, kind: str) -> Numbers:
    """Return the fixed-width values of NumPy dtype `kind` at `offsets` in `data`."""
    # A zero-copy view with one overlapping element per byte offset.
    view: Numbers = np.ndarray(
        (len(data) - len(PADDING) + 1,), kind, data, strides=(1,)
    )
    return view[offsets]


def byte_strings(data: Numbers, starts: Numbers, ends: Numbers) -> pa.Array:
    """Return the byte strings at the given ranges, which must be in ascending order."""
    strings = with_gaps(data, starts, ends)
    return strings.take(pa.array(np.arange(0, len(strings), 2)))


def distinct_strings(ranges: Iterable[Ranges]) -> tuple[Numbers, pa.Array]:
    """Dictionary-encode `byte_strings` without copying them; return indices and values."""
    strings = pa.chunked_array([with_gaps(*each) for each in ranges], pa.binary())
    # The chunks of the result share one dictionary.
    chunks = [chunk for chunk in strings.dictionary_encode().chunks if len(chunk)]
    if not chunks:
        return np.empty(0, np.intp), pa.array([], pa.binary())
    indices = [
        np.frombuffer(chunk.indices.buffers()[1], np.int32, len(chunk))[::2]
        for chunk in chunks
    ]
    return np.concatenate(indices, dtype=np.intp), chunks[0].dictionary


def optional_strings(ranges: Sequence[Ranges]) -> tuple[Numbers, list[bytes]]:
    """Like `distinct_strings`, for ranges that are mostly empty. Those have the index 0."""
    masks = [ends > starts for _, starts, ends in ranges]
    codes, strings = distinct_strings(
        (data, starts[mask], ends[mask])
        for (data, starts, ends), mask in zip(ranges, masks, strict=True)
    )
    indices = np.zeros(sum(map(len, masks)), np.intp)
    indices[np.concatenate(masks)] = codes + 1
    return indices, [b"", *strings.to_pylist()]


def distinct_statuses(ranges: Sequence[Ranges]) -> tuple[Numbers, list[Status]]:
    indices, messages = optional_strings(ranges)
    statuses = map(trace_pb2.Status.FromString, messages)
    return indices, [Status(status.message, int(status.code)) for status in statuses]


def dictionary_texts(ranges: Iterable[Ranges]) -> pa.DictionaryArray:
    indices, strings = distinct_strings(ranges)
    return pa.DictionaryArray.from_arrays(
        indices.astype(np.int32), valid_texts(strings), safe=False
    )


def with_gaps(data: Numbers, starts: Numbers, ends: Numbers) -> pa.Array:
    """Return `byte_strings` at even indices, without a copy. The gaps between them are null."""
    offsets = np.empty(2 * len(starts), np.int32)
    offsets[0::2] = starts
    offsets[1::2] = ends
    validity = b"\x55" * (len(offsets) // 8 + 1)
    buffers = list(map(pa.py_buffer, (validity, offsets, data)))
    return pa.Array.from_buffers(pa.binary(), max(len(offsets) - 1, 0), buffers)


def valid_texts(strings: pa.Array) -> pa.Array:
    """Decode byte strings as UTF-8, replacing invalid sequences with U+FFFD."""
    try:
        return strings.cast(pa.string())
    except pa.ArrowInvalid:
        texts = [(raw or b"").decode(errors="replace") for raw in strings.to_pylist()]
        return pa.array(texts, pa.string())


def _bases(sizes: list[int]) -> Numbers:
    return np.cumsum([0, *sizes[:-1]])
