"""The bounded in-memory table of running and abandoned spans."""

from collections import OrderedDict
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final, final

from cachetools import FIFOCache

from zerostate.clock import Clock, SystemClock
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.otlp.running_reports import SpanKey
from zerostate.stack.store import StoredSpan, traces_of
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.units import NS_PER_S

MAX_SPANS: Final = 10_000
MAX_BYTES: Final = 32 << 20
"""Capacity of the table in encoded bytes, which is also the size of its file."""

MAX_SPAN_BYTES: Final = 256 << 10

MAX_FINISHED_KEYS: Final = 50_000
"""Finished spans that are remembered, so that a late report cannot revive them."""

MISSED_HEARTBEATS: Final = 3
"""Number of missed heartbeats after which a span is abandoned."""

UNCONFIRMED_NS: Final = 3600 * NS_PER_S
"""Time after which a span without heartbeats is abandoned: nothing proves that it runs."""

_FIRST_CHECK_NS: Final = 6 * NS_PER_S
"""Delay before the store is searched for a span without heartbeats."""

_LATE_NS: Final = 3 * NS_PER_S // 2
"""Lateness of a heartbeat at which the store is searched for the finished span."""


@dataclass(slots=True)
class SpanReport:
    """The latest report of a span. Times other than `elapsed_ns` are the stack's."""

    key: SpanKey
    payload: bytes
    """``TracesData`` with only this span; a fraction of the decoded span's size."""
    service: str
    elapsed_ns: int
    """Age of the span at the time of the report, by the sender's clock."""
    interval_ns: int
    """Heartbeat interval; 0 if the span is reported only once."""
    seen_ns: int
    deadline_ns: int = 0
    """Time at which the span is abandoned."""
    check_ns: int = 0
    """Time of the next search for the finished span in the store."""
    is_ended: bool = False

    @property
    def timeout_ns(self) -> int:
        return self.interval_ns * MISSED_HEARTBEATS or UNCONFIRMED_NS

    def state(self, now_ns: int) -> SpanState:
        if self.is_ended:
            return SpanState.ENDED
        return SpanState.RUNNING if now_ns < self.deadline_ns else SpanState.ABANDONED

    def duration_ns(self, now_ns: int) -> int:
        """Return the elapsed time, extrapolated from the report while the span runs."""
        if self.state(now_ns) is not SpanState.RUNNING:
            return self.elapsed_ns
        return self.elapsed_ns + min(max(0, now_ns - self.seen_ns), self.timeout_ns)

    def row(self, now_ns: int) -> StoredSpan:
        """Decode the span, with its state as an attribute and its current duration."""
        [trace] = traces_of(decode_protobuf(self.payload).batch)
        [row] = trace.spans
        attributes = [
            pair for pair in row.span.attributes if pair[0] != STATE_ATTRIBUTE
        ]
        span = replace(
            row.span,
            end_ns=min(row.span.start_ns + self.duration_ns(now_ns), (1 << 64) - 1),
            attributes=(*attributes, (STATE_ATTRIBUTE, self.state(now_ns).value)),
        )
        return replace(row, span=span)


@final
class RunningSpans:
    """Unfinished spans by trace. Must be used from a single event loop.

    When the table is full, spans that are no longer running are evicted, least recently
    reported first. If there are none, the new span is dropped and counted in `dropped`.
    """

    def __init__(
        self, clock: Clock | None = None, deleted: Container[bytes] = ()
    ) -> None:
        """Create an empty table that ignores reports of the `deleted` traces."""
        self.deleted: Final = deleted
        self.clock: Final = clock or SystemClock()
        self.dropped = 0
        self.revision = 0
        """Incremented whenever a span is added, ended or removed."""
        self._entries: OrderedDict[SpanKey, SpanReport] = OrderedDict()
        self._traces: dict[bytes, dict[bytes, SpanReport]] = {}
        self._finished = FIFOCache[SpanKey, None](MAX_FINISHED_KEYS)
        self._bytes = 0
        self._next_eviction_ns = 0

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[SpanReport]:
        """Iterate over a copy of the table, least recently reported first."""
        return iter(list(self._entries.values()))

    def of_trace(self, trace_id: bytes) -> list[SpanReport]:
        return list(self._traces.get(trace_id, {}).values())

    def trace_ids(self) -> Iterable[bytes]:
        return self._traces.keys()

    def report(self, entry: SpanReport) -> None:
        """Insert or refresh a span, unless a later state is already known."""
        if entry.key[0] in self.deleted:
            return
        known = self._entries.get(entry.key)
        if entry.key in self._finished or (
            known
            and not entry.is_ended
            and (known.is_ended or known.elapsed_ns > entry.elapsed_ns)
        ):
            return
        if not self._make_space(entry, known):
            self.dropped += 1
            if known is None:
                return
            # Keep the earlier content: the report still proves that the span runs.
            entry.payload = known.payload
        entry.deadline_ns = entry.deadline_ns or entry.seen_ns + entry.timeout_ns
        delay_ns = (
            entry.interval_ns + _LATE_NS if entry.interval_ns else _FIRST_CHECK_NS
        )
        entry.check_ns = entry.seen_ns + delay_ns
        self._discard(entry.key)
        self.revision += known is None or entry.is_ended
        self._entries[entry.key] = entry
        self._traces.setdefault(entry.key[0], {})[entry.key[1]] = entry
        self._bytes += len(entry.payload)

    def end(self, key: SpanKey) -> None:
        """Record a stop event for a known span."""
        if (entry := self._entries.get(key)) and not entry.is_ended:
            entry.is_ended, entry.seen_ns = True, self.clock.wall_ns()
            self.revision += 1

    def finish(self, keys: Iterable[SpanKey]) -> None:
        """Remove spans that have been exported, and ignore their later reports."""
        for key in keys:
            self.remove(key)
            self._finished[key] = None

    def remove(self, key: SpanKey) -> None:
        self.revision += self._discard(key)

    def _discard(self, key: SpanKey) -> bool:
        entry = self._entries.pop(key, None)
        if entry is None:
            return False
        self._bytes -= len(entry.payload)
        trace = self._traces[key[0]]
        del trace[key[1]]
        if not trace:
            del self._traces[key[0]]
        return True

    def _make_space(self, entry: SpanReport, known: SpanReport | None) -> bool:
        """Return whether `entry` fits in place of `known`, evicting others if necessary."""

        def fits() -> bool:
            growth = len(entry.payload) - (len(known.payload) if known else 0)
            has_slot = known is not None or len(self) < MAX_SPANS
            return has_slot and self._bytes + growth <= MAX_BYTES

        if len(entry.payload) > MAX_SPAN_BYTES:
            return False
        now_ns = self.clock.wall_ns()
        # Scan at most once a second, and evict a tenth, so that a flood stays linear.
        if not fits() and now_ns >= self._next_eviction_ns:
            self._next_eviction_ns = now_ns + NS_PER_S
            stopped = [
                other
                for other in self
                if other is not known and other.state(now_ns) is not SpanState.RUNNING
            ]
            stopped.sort(key=lambda other: not other.is_ended)
            for other in stopped[: len(self) // 10 + 1]:
                self.remove(other.key)
        return fits()
