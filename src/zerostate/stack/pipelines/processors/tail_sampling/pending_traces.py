"""Index of the traces that await a sampling decision, with aggregates and spool locations."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise, repeat
from typing import Final, final

import numpy as np

from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.processors.tail_sampling.policies import TraceAggregates

_INITIAL_CAPACITY: Final = 1024
_ID_BYTES: Final = 16
_MAX_TIMESTAMP_NS: Final = 2**64 - 1

NO_ROW: Final = -1
"""Row number of a trace that is not pending."""


@dataclass(frozen=True, slots=True, eq=False)
class SpoolLocations:
    """Locations of traces in the spool: one entry per run of a trace's spans in a request.

    Attributes:
        requests: Request ids, ascending.
        traces: Trace ids, one byte per column.
        span_counts: Number of spans in the run.
        request_spans: Total number of spans in the request.
    """

    requests: Numbers
    traces: Numbers
    span_counts: Numbers
    request_spans: Numbers

    def __len__(self) -> int:
        return len(self.requests)

    def after(self, request: int) -> "SpoolLocations":
        """Return the entries with a request id above `request`."""
        later = slice(int(self.requests.searchsorted(request, "right")), None)
        return SpoolLocations(
            self.requests[later],
            self.traces[later],
            self.span_counts[later],
            self.request_spans[later],
        )

    def by_request(self) -> Iterator[tuple[int, set[bytes] | None]]:
        """Yield ``(request id, trace ids)``; the trace ids are None if the whole request is included."""
        is_run_start = np.diff(self.requests, prepend=NO_ROW) != 0
        firsts = is_run_start.nonzero()[0]
        if not len(firsts):
            return
        counts = np.add.reduceat(self.span_counts, firsts)
        is_complete = (counts == self.request_spans[firsts]).tolist()
        starts = [*firsts.tolist(), len(self)]
        for (start, end), complete in zip(pairwise(starts), is_complete, strict=True):
            traces = None if complete else set(ids_as_bytes(self.traces[start:end]))
            yield int(self.requests[start]), traces


@final
class PendingTraces:
    """Columnar table with one row per pending trace. Not thread-safe."""

    def __init__(self, predicate_count: int) -> None:
        self._rows: dict[bytes, int] = {}
        self._free: list[int] = []
        self.ids = np.zeros((0, _ID_BYTES), np.uint8)
        self.arrival_ns = np.zeros(0, np.int64)
        self.due_ns = np.zeros(0, np.int64)
        """Deadline for the decision."""
        self.is_kept = np.zeros(0, bool)
        """Whether the trace must be kept: it has late spans or is linked to a kept trace."""
        self._is_held = np.zeros(0, bool)
        self._first_start_ns = np.zeros(0, np.uint64)
        self._last_end_ns = np.zeros(0, np.uint64)
        self._span_count = np.zeros(0, np.int64)
        self._size_bytes = np.zeros(0, np.int64)
        self._matches = np.zeros((0, predicate_count), bool)
        self._locations = np.zeros((4, 0), np.int64)
        """Per run of spans: trace row, request id, run length and the request's span count."""
        self._new_locations: list[Numbers] = []

    def __len__(self) -> int:
        return len(self._rows)

    @property
    def span_count(self) -> int:
        return int(self._span_count[self._is_held].sum())

    def span_count_of(self, rows: Numbers) -> int:
        return int(self._span_count[rows].sum())

    def row(self, trace_id: bytes) -> int:
        return self._rows.get(trace_id, NO_ROW)

    def add(
        self,
        columns: Columns,
        requests: Numbers,
        matches: Iterable[Numbers],
        admit: Callable[[list[bytes]], list[bytes]],
        *,
        now_ns: int,
        due_ns: int,
    ) -> Numbers:
        """Add spans to their traces.

        Args:
            columns: The spans.
            requests: The request id of each span, ascending.
            matches: For each span predicate, whether each span matches.
            admit: Given trace ids that are not pending, returns those to track.
            now_ns: The current time.
            due_ns: The decision deadline for new traces.

        Returns:
            The trace row of each span, or `NO_ROW`.
        """
        spans = Spans(*columns.spans)
        halves = [columns.values(spans.trace_id + offset, "<u8") for offset in (0, 8)]
        starts = np.ones(len(columns), bool)
        # The spans of a trace are usually adjacent, so process runs.
        starts[1:] = np.logical_or.reduce(
            [column[1:] != column[:-1] for column in (*halves, requests)]
        )
        firsts = starts.nonzero()[0]
        ids = columns.values(spans.trace_id[firsts], "V16").tolist()
        if new := [
            trace_id for trace_id in dict.fromkeys(ids) if trace_id not in self._rows
        ]:
            self._insert(admit(new), now_ns, due_ns)
        lookups = map(self._rows.get, ids, repeat(NO_ROW))
        run_rows = np.fromiter(lookups, np.int64, len(ids))
        is_held = run_rows != NO_ROW
        counts = np.diff(firsts, append=len(columns))
        run_requests = requests[firsts]
        request_spans = requests.searchsorted(
            run_requests, "right"
        ) - requests.searchsorted(run_requests)
        self._new_locations.append(
            np.stack([run_rows, run_requests, counts, request_spans])[:, is_held]
        )
        targets = run_rows[is_held]
        sizes = spans.stop - spans.begin
        for total, reducer, values in (
            (self._first_start_ns, np.minimum, columns.starts()),
            (self._last_end_ns, np.maximum, columns.ends()),
            (self._size_bytes, np.add, sizes),
        ):
            # Reduce each run first, because `ufunc.at` is slow per element.
            reducer.at(total, targets, reducer.reduceat(values, firsts)[is_held])
        np.add.at(self._span_count, targets, counts[is_held])
        rows: Numbers = np.repeat(run_rows, counts)
        for index, mask in enumerate(matches):
            matching_rows = rows[mask]
            self._matches[matching_rows[matching_rows != NO_ROW], index] = True
        return rows

    def due(self, now_ns: int, max_pending: int) -> Numbers:
        """Return the rows that are due for a decision, in arrival order.

        If more than `max_pending` traces are pending, the oldest are due early.
        """
        rows = self._is_held.nonzero()[0]
        rows = rows[self.arrival_ns[rows].argsort(kind="stable")]
        is_due = self.due_ns[rows] <= now_ns
        is_due[: max(0, len(rows) - max_pending)] = True
        due_rows: Numbers = rows[is_due]
        return due_rows

    def traces(self, rows: Numbers) -> TraceAggregates:
        return TraceAggregates(
            self.ids[rows],
            self._first_start_ns[rows],
            self._last_end_ns[rows],
            self._span_count[rows],
            self._size_bytes[rows],
            self._matches[rows],
            np.zeros(len(rows), bool),
        )

    def spool_locations(self, rows: Numbers) -> SpoolLocations:
        is_wanted = np.zeros(len(self.ids), bool)
        is_wanted[rows] = True
        locations = self._all_locations()
        locations = locations[:, is_wanted[locations[0]]]
        locations = locations[:, locations[1].argsort(kind="stable")]
        return SpoolLocations(locations[1], self.ids[locations[0]], *locations[2:])

    def remove(self, rows: Numbers) -> None:
        is_gone = np.zeros(len(self.ids), bool)
        is_gone[rows] = True
        locations = self._all_locations()
        self._locations = locations[:, ~is_gone[locations[0]]]
        self._is_held[rows] = False
        for trace_id in ids_as_bytes(self.ids[rows]):
            del self._rows[trace_id]
        self._free += rows.tolist()

    def first_request(self) -> int | None:
        """Return the lowest request id that contains a pending span."""
        locations = self._all_locations()[1]
        return int(locations.min()) if len(locations) else None

    def _all_locations(self) -> Numbers:
        if self._new_locations:
            self._locations = np.concatenate(
                [self._locations, *self._new_locations], axis=1
            )
            self._new_locations = []
        return self._locations

    def _insert(self, ids: list[bytes], now_ns: int, due_ns: int) -> None:
        while len(self._free) < len(ids):
            self._grow()
        rows = [self._free.pop() for _ in ids]
        self._rows.update(zip(ids, rows, strict=True))
        new = np.array(rows, np.int64)
        self.ids[new] = np.frombuffer(b"".join(ids), np.uint8).reshape(-1, _ID_BYTES)
        self.arrival_ns[new], self.due_ns[new] = now_ns, due_ns
        self._is_held[new], self.is_kept[new] = True, False
        self._first_start_ns[new], self._last_end_ns[new] = _MAX_TIMESTAMP_NS, 0
        self._span_count[new] = self._size_bytes[new] = 0
        self._matches[new] = False

    def _grow(self) -> None:
        capacity = len(self.ids)
        growth = max(capacity, _INITIAL_CAPACITY)
        for name, column in list(vars(self).items()):
            if isinstance(column, np.ndarray) and name != "_locations":
                new = np.zeros((growth, *column.shape[1:]), column.dtype)
                setattr(self, name, np.concatenate([column, new]))
        self._free += range(capacity + growth - 1, capacity - 1, -1)


def ids_as_bytes(ids: Numbers) -> list[bytes]:
    raw_ids: list[bytes] = np.ascontiguousarray(ids).view("V16").ravel().tolist()
    return raw_ids
