"""The spans of many traces as NumPy columns, with only the fields that diagnosis needs."""

from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple, Self, TypeAlias

import numpy as np

from zerostate.trace_analysis.reading.message_ids import NO_MESSAGE_ID, MessageId
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.schedules import UNSCHEDULED, Schedule
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.units import NS_PER_S

Array: TypeAlias = np.ndarray[Any, Any]

MARGIN_S: Final = 10
"""Spans this close to a request can belong to it, despite clock skew or a late start."""

MAX_REQUEST_S: Final = 300
"""A longer request has no own time, and its calls count as requests themselves."""

MAX_DEPTH: Final = 64
"""The levels of spans that a search up or down a trace follows."""


SPAN: Final = np.dtype(
    [
        *((name, "u8") for name in ("trace_high", "trace_low", "key", "parent")),
        *((name, "f8") for name in ("start_s", "time_s")),
        *((name, "f4") for name in Schedule._fields),
        ("has_final_weight", "?"),
        *(("weight", "f4"), ("shape", "i4"), ("origin", "i4"), ("failed", "?")),
        *(("has_error_status", "?"), ("partition", "i2"), ("is_partial", "?")),
        ("message_id", "u8"),
    ],
    align=True,
)
"""``key`` and ``parent`` are results of `span_keys`; ``weight`` is the sampling weight,
and ``has_final_weight`` says that no inferred rate applies to it.
Unlike ``has_error_status``, ``failed`` excludes rejections and includes implied failures.
``due_in_s`` and ``retry_in_s`` are the fields of `Schedule`, and ``partition`` and
``message_id`` those of `MessageId`. ``is_partial`` is the mark of `partial_traces`."""

_MAX_DEPTH_BITS: Final = 14
_MAX_WEIGHT: Final = 2**30
"""Beside a larger sampling weight, the requests of all other series would vanish in a sum."""

MAX_TIME_S: Final = 86_400
_SERVER_SALT: Final = np.uint64(0x5851F42D4C957F2D)


class SpanRecord(NamedTuple):
    """A span in memory. `parent_id` is empty for a root, and `links` are trace and span ids."""

    trace_id: bytes
    span_id: bytes
    parent_id: bytes
    start_ns: int
    end_ns: int
    shape: Shape
    origin: Origin
    failed: bool = False
    weight: float = 1
    has_final_weight: bool = False
    links: Sequence[tuple[bytes, bytes]] = ()
    schedule: Schedule = UNSCHEDULED
    message: MessageId = NO_MESSAGE_ID
    is_partial: bool = False


class Spans(NamedTuple):
    """A table of spans in time order, with lookup lists for its integer codes.

    Attributes:
        parents: The index of each span's parent, or its own if there is none.
        links: Pairs of the keys of a span and of the span that it links to.
        cut_steps_s: The starts of the steps in which a sample omits most of a huge trace.
        is_sample: Whether the store has left out some spans of the range that was read.
    """

    rows: Array
    parents: Array
    shapes: Sequence[Shape]
    origins: Sequence[Origin]
    links: Array
    cut_steps_s: Sequence[int] = ()
    is_sample: bool = False

    @classmethod
    def of(cls, records: Iterable[SpanRecord]) -> Self:
        spans = list(records)
        shapes: dict[Shape, int] = {}
        origins: dict[Origin, int] = {}
        rows = np.zeros(len(spans), SPAN)
        traces = id_numbers([span.trace_id for span in spans], 16)
        rows["trace_high"], rows["trace_low"] = traces.T
        rows["key"] = keys_of([(span.trace_id, span.span_id) for span in spans])
        rows["parent"] = keys_of([(span.trace_id, span.parent_id) for span in spans])
        rows["start_s"] = seconds_of(np.array([e.start_ns for e in spans], np.uint64))
        rows["time_s"] = [(span.end_ns - span.start_ns) / NS_PER_S for span in spans]
        rows["has_final_weight"] = [span.has_final_weight for span in spans]
        rows["weight"] = [span.weight for span in spans]
        rows["failed"] = [span.failed for span in spans]
        rows["is_partial"] = [span.is_partial for span in spans]
        rows["due_in_s"] = [span.schedule.due_in_s for span in spans]
        rows["retry_in_s"] = [span.schedule.retry_in_s for span in spans]
        rows["partition"] = [span.message.partition for span in spans]
        rows["message_id"] = [span.message.message_id for span in spans]
        rows["shape"] = [shapes.setdefault(span.shape, len(shapes)) for span in spans]
        rows["origin"] = [origins.setdefault(s.origin, len(origins)) for s in spans]
        owners = np.repeat(rows["key"], [len(span.links) for span in spans])
        linked = keys_of([link for span in spans for link in span.links])
        links = np.column_stack([owners, linked])
        return cls.of_rows(rows, list(shapes), list(origins), links)

    @classmethod
    def of_rows(
        cls,
        rows: Array,
        shapes: Sequence[Shape],
        origins: Sequence[Origin],
        links: Array,
    ) -> Self:
        """Sort rows, keep one copy of each span, and resolve the parents.

        A copy that has failed is preferred, and then one that has finished.
        """
        is_server = np.array([each.kind == Kind.SERVER for each in shapes], bool)
        implies_failure = np.array([each.is_implied_failure for each in shapes], bool)
        has_failed = rows["failed"] | implies_failure[rows["shape"]]
        order = np.lexsort(
            (rows["time_s"] <= 0, ~has_failed, is_server[rows["shape"]], rows["key"])
        )
        key, serves = rows["key"][order], is_server[rows["shape"][order]]
        is_repeated = np.diff(key, prepend=~key[:1]) == 0
        # In Zipkin's model, a server span has the id of its client span.
        is_shared = is_repeated & serves & ~np.roll(serves, 1)
        if is_shared.any():
            rows, shared = rows.copy(), order[is_shared]
            rows["parent"][np.isin(rows["parent"], key[is_shared])] ^= _SERVER_SALT
            rows["parent"][shared] = key[is_shared]
            rows["key"][shared] ^= _SERVER_SALT
        if len(links) and (is_repeated & ~is_shared).any():
            links = _links_of_one_copy(links, key[is_repeated & ~is_shared])
        order = order[~is_repeated | is_shared]
        rows = rows.take(order[np.argsort(rows["start_s"][order], kind="stable")])
        rows["time_s"] = np.clip(rows["time_s"], 0, MAX_TIME_S)
        rows["weight"] = np.minimum(rows["weight"], _MAX_WEIGHT)
        can_fail = np.array([not each.rejection for each in shapes], bool)
        is_implied = implies_failure[rows["shape"]]
        rows["has_error_status"] |= rows["failed"] & ~is_implied
        rows["failed"] |= is_implied
        rows["failed"] &= can_fail[rows["shape"]]
        index = np.arange(len(rows))
        parents = find(rows["key"], rows["parent"])
        parents = np.where(parents < 0, index, parents)
        tops = roots(parents)
        is_cyclic = parents[tops] != tops
        return cls(rows, np.where(is_cyclic, index, parents), shapes, origins, links)

    def column(self, field: str, dtype: type = int) -> Array:
        """Return an array with one field of `Shape`, such as ``kind``, for every span."""
        values: Array = np.fromiter(
            map(attrgetter(field), self.shapes), dtype, len(self.shapes)
        )
        return np.asarray(values[self.rows["shape"]])

    def span_ids(self, at: Array) -> Array:
        """Return the original span ids of the rows at the indexes `at`."""
        rows = self.rows.take(at)
        is_shared = rows["key"] ^ rows["parent"] == _SERVER_SALT
        sent = np.where(is_shared, rows["parent"], rows["key"])
        return span_keys(rows["trace_high"], rows["trace_low"], sent)

    def locate(self, keys: Array, is_server: Array) -> Array:
        """Return the row of the span with each of the `span_keys`, or -1.

        A server span may have the id of its client span, so `is_server` says which one is meant.
        """
        own = self.rows["key"]
        shared = np.where(is_server, find(own, keys ^ _SERVER_SALT), -1)
        return np.where(shared < 0, find(own, keys), shared)

    def start_in(self, starts_ns: range) -> Array:
        """Return a mask of the spans that start in a range."""
        first_s, end_s = seconds_of(
            np.array([starts_ns.start, starts_ns.stop], np.uint64)
        )
        starts_s = self.rows["start_s"]
        return np.asarray((starts_s >= first_s) & (starts_s < end_s))

    def detached(self) -> Self:
        """Turn spans into roots if their parent is very long, or more than `MARGIN_S` away in time.

        The tree then does not depend on which time range was read, as long as it includes that
        margin.
        """
        starts_s, times_s = self.rows["start_s"], self.rows["time_s"]
        delays_s = starts_s - starts_s[self.parents]
        is_consumer = np.array([s.kind == Kind.CONSUMER for s in self.shapes], bool)
        is_distant = (delays_s < -MARGIN_S) | (
            delays_s > times_s[self.parents] + MARGIN_S
        )
        is_cut = is_distant & ~is_consumer[self.rows["shape"]]
        is_cut |= times_s[self.parents] > MAX_REQUEST_S
        index = np.arange(len(is_cut))
        return self._replace(parents=np.where(is_cut, index, self.parents))

    def below(self, span_keys: Array) -> Self:
        """Return the given spans and their descendants."""
        is_top = np.isin(self.rows["key"], span_keys)
        tops = roots(np.where(is_top, np.arange(len(is_top)), self.parents))
        rows = self.rows[is_top[tops]]
        return self.of_rows(rows, self.shapes, self.origins, self.links)


def _links_of_one_copy(links: Array, repeated: Array) -> Array:
    """Drop the links that further copies of some spans have added. A batch may repeat a link."""
    distinct, counts = np.unique(links, axis=0, return_counts=True)
    keys, extra = np.unique(repeated, return_counts=True)
    copies = 1 + np.append(extra, 0)[find(keys, distinct[:, 0])]
    return np.repeat(distinct, -(-counts // copies), axis=0)


def seconds_of(times_ns: Array) -> Array:
    """Convert nanoseconds to seconds, never rounding up into the next second and its time step."""
    latest_s = np.nextafter(times_ns // NS_PER_S + 1.0, 0)
    return np.asarray(np.minimum(times_ns / NS_PER_S, latest_s))


def id_numbers(ids: Sequence[bytes], size_bytes: int) -> Array:
    """Return ids as rows of 64-bit numbers. An empty id is 0."""
    data = b"".join(each.rjust(size_bytes, b"\0")[-size_bytes:] for each in ids)
    return np.frombuffer(data, ">u8").astype(np.uint64).reshape(-1, size_bytes // 8)


def span_keys(
    trace_high: Array, trace_low: Array, span_ids: Array | np.uint64
) -> Array:
    """Combine trace ids and span ids into 64-bit keys that identify spans across traces.

    The function is its own inverse: passing keys as `span_ids` returns the span ids.
    """
    mixed = trace_high * np.uint64(0x9E3779B97F4A7C15) + trace_low
    mixed = (mixed ^ mixed >> np.uint64(31)) * np.uint64(0xBF58476D1CE4E5B9)
    return np.asarray(mixed ^ span_ids)


def keys_of(ids: Sequence[tuple[bytes, bytes]]) -> Array:
    """Return the `span_keys` of pairs of a trace id and a span id."""
    high, low = id_numbers([trace_id for trace_id, _ in ids], 16).T
    return span_keys(high, low, id_numbers([span_id for _, span_id in ids], 8)[:, 0])


def is_root(rows: Array) -> Array:
    """Return a mask of the spans that name no parent."""
    no_parent = span_keys(rows["trace_high"], rows["trace_low"], np.uint64(0))
    return np.asarray(rows["parent"] == no_parent)


def by_start(rows: Array) -> Array:
    return np.asarray(rows.take(np.argsort(rows["start_s"], kind="stable")))


def find(values: Array, wanted: Array) -> Array:
    """Return an index in `values` of each wanted value, or -1."""
    if not (len(values) and len(wanted)):
        return np.full(len(wanted), -1)
    order = np.argsort(values)
    at = order[np.minimum(np.searchsorted(values[order], wanted), len(values) - 1)]
    return np.where(values[at] == wanted, at, -1)


def roots(parents: Array) -> Array:
    """Follow each index to one that is its own parent. In a cycle, it ends anywhere."""
    for _ in range(_MAX_DEPTH_BITS):
        above = parents[parents]
        if np.array_equal(above, parents):
            break
        parents = above
    return parents
