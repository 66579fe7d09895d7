"""Per-destination counters of exported, spooled and dropped spans."""

import threading
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping
from typing import final

from zerostate.telemetry.export.batch import Batch, BatchState
from zerostate.telemetry.export.snapshot import (
    DURATION_BOUNDS_S,
    DestinationSnapshot,
    DropReason,
    Histogram,
    RecoveredSnapshot,
)


@final
class DestinationStats:
    """Span counters of one destination.

    Each batch's outcome is recorded exactly once. If the delivery and shutdown threads
    race, the second call returns False and has no effect.
    """

    def __init__(
        self, lock: threading.Lock, component_type: str, server: tuple[str, int]
    ) -> None:
        self._lock = lock
        self.component_type = component_type
        self.server = server
        self.duration_s: Callable[[float, str], None] | None = None
        """Callback that receives the duration and ``error.type`` of each export call."""
        self.is_awaited: Callable[[], bool] = lambda: False
        """Whether the receiver may never start, so that its drops are no fault."""
        self.is_closed = False
        """Whether queued spans count as dropped. Guarded by the ledger's lock."""
        self._clear()

    def _clear(self) -> None:
        self.queued = 0
        """Guarded by the ledger's lock."""
        self._queued_bytes = 0
        self._inflight = 0
        self._exported = 0
        self._spooled = 0
        self._dropped: Counter[str] = Counter()
        self._found = 0
        self._waiting = 0
        self._recovered_exported = 0
        self._recovered_dropped: Counter[str] = Counter()
        self._durations: dict[str, tuple[list[int], list[float]]] = {}

    def after_fork(self, lock: threading.Lock) -> None:
        """Reset the counters in a forked child and adopt its new lock."""
        self._lock = lock
        self._clear()

    def exported(self, batch: Batch, rejected_spans: int = 0) -> bool:
        """Count `batch` as exported, less `rejected_spans`; return False if already counted."""
        with self._lock:
            state = self._settle(batch)
            rejected = min(max(rejected_spans, 0), batch.spans)
            accepted = batch.spans - rejected
            if state is BatchState.SETTLED:
                return False
            if state is BatchState.RECOVERED:
                self._recovered_exported += accepted
            else:
                self._exported += accepted
            self._count_drop(state, DropReason.REJECTED, rejected)
            return True

    def dropped(self, batch: Batch, reason: DropReason) -> bool:
        """Count `batch` as dropped; return False if it was already counted."""
        with self._lock:
            state = self._settle(batch)
            if state is BatchState.SETTLED:
                return False
            self._count_drop(state, reason, batch.spans)
            return True

    def spooled(self, batch: Batch) -> bool:
        """Count `batch` as spooled; return False if it was already counted.

        In that case the spool file is redundant.
        """
        with self._lock:
            if self._settle(batch) is BatchState.SETTLED:
                return False
            self._spooled += batch.spans
            return True

    def spool_dropped(self, state: BatchState, reason: DropReason, spans: int) -> None:
        """Count spooled or recovered spans as dropped."""
        with self._lock:
            self._remove_from_disk_counts(state, spans)
            self._count_drop(state, reason, spans)

    def found(self, spans: int) -> None:
        """Count spans recovered from an earlier process's spool."""
        with self._lock:
            self._found += spans
            self._waiting += spans

    def sending(self, batch: Batch) -> None:
        with self._lock:
            if not batch.inflight and batch.state is not BatchState.SETTLED:
                batch.inflight = True
                self._inflight += batch.spans

    def requeue(self, batch: Batch) -> None:
        """Return a loaded batch to the spool without changing its counts."""
        with self._lock:
            self._clear_inflight(batch)
            batch.state = BatchState.SETTLED

    def add_pending_bytes(self, change: int) -> None:
        with self._lock:
            self._queued_bytes += change

    def record_duration(self, duration_s: float, error_type: str) -> None:
        """Record the duration of an export call. `error_type` is empty on success."""
        with self._lock:
            counts, total = self._durations.setdefault(
                error_type, ([0] * (len(DURATION_BOUNDS_S) + 1), [0.0])
            )
            counts[bisect_left(DURATION_BOUNDS_S, duration_s)] += 1
            total[0] += duration_s
        if self.duration_s is not None:
            self.duration_s(duration_s, error_type)

    def _settle(self, batch: Batch) -> BatchState:
        state = batch.state
        if state is BatchState.QUEUED:
            self.queued -= batch.spans
        else:
            self._remove_from_disk_counts(state, batch.spans)
        self._clear_inflight(batch)
        batch.state = BatchState.SETTLED
        return state

    def _clear_inflight(self, batch: Batch) -> None:
        if batch.inflight:
            batch.inflight = False
            self._inflight -= batch.spans

    def _remove_from_disk_counts(self, state: BatchState, spans: int) -> None:
        if state is BatchState.SPOOLED:
            self._spooled -= spans
        elif state is BatchState.RECOVERED:
            self._waiting -= spans

    def _count_drop(self, state: BatchState, reason: DropReason, spans: int) -> None:
        if spans:
            is_own = state is not BatchState.RECOVERED
            (self._dropped if is_own else self._recovered_dropped)[reason] += spans

    def lost_or_spooled(self) -> int:
        """Return the number of this process's spans that were spooled or dropped.

        The caller must hold the ledger's lock.
        """
        return 0 if self.is_awaited() else self._spooled + self._own_dropped().total()

    def all_dropped(self) -> Counter[str]:
        """Return drops by reason. The caller must hold the ledger's lock."""
        if self.is_awaited():
            return Counter()
        return self._own_dropped() + self._recovered_dropped

    def _own_dropped(self) -> Counter[str]:
        abandoned = self.queued if self.is_closed else 0
        return self._dropped + Counter({DropReason.SHUTDOWN: abandoned})

    def snapshot(
        self, waiting: int, before_export: Mapping[str, int]
    ) -> DestinationSnapshot:
        """Return the counters. The caller must hold the ledger's lock.

        Args:
            waiting: Spans that have not reached the destinations yet.
            before_export: Spans dropped before reaching any destination, by reason.
        """
        return DestinationSnapshot(
            exported=self._exported,
            queued=waiting if self.is_closed else self.queued + waiting,
            spooled=self._spooled,
            dropped=dict(self._own_dropped() + Counter(before_export)),
            recovered=RecoveredSnapshot(
                found=self._found,
                exported=self._recovered_exported,
                waiting=self._waiting,
                dropped=dict(self._recovered_dropped),
            ),
            inflight=self._inflight,
            pending_bytes=self._queued_bytes,
            component_type=self.component_type,
            server_address=self.server[0],
            server_port=self.server[1],
            durations={
                error_type: Histogram(DURATION_BOUNDS_S, tuple(counts), total[0])
                for error_type, (counts, total) in self._durations.items()
            },
        )
