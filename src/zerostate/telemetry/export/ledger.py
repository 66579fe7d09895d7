"""Exact accounting of every span's outcome."""

from collections import Counter, deque
from collections.abc import Iterator, Mapping
from itertools import repeat, starmap
from typing import TYPE_CHECKING, final

from zerostate.telemetry.export import metrics
from zerostate.telemetry.export.atomic_counter import AtomicCounter
from zerostate.telemetry.export.destination_stats import DestinationStats
from zerostate.telemetry.export.metrics import MetricPoint
from zerostate.telemetry.export.snapshot import DropReason, LedgerSnapshot
from zerostate.telemetry.runtime import native

if TYPE_CHECKING:
    from opentelemetry.metrics import MeterProvider


@final
class SpanLedger:
    """Counters that track spans from start to their outcome at each destination.

    `started`, `ended` and `sampled_out` are called on application threads: they are
    lock-free, create no Python frame, and may be stored as bound callables. All other
    methods take a lock briefly and are meant for background threads and readers.

    Args:
        items: Name of the counted items in log messages.
    """

    def __init__(self, items: str = "spans") -> None:
        self.items = items
        self._started = AtomicCounter()
        self._ended = AtomicCounter()
        self._sampled_out = AtomicCounter()
        self._discarded = AtomicCounter()
        self._lock_free_drops: dict[str, AtomicCounter] = {
            DropReason.QUEUE_FULL: AtomicCounter(),
            DropReason.SHUTDOWN: AtomicCounter(),
            DropReason.NOT_SAMPLED: AtomicCounter(),
        }
        self.started = self._started.add
        """Call when a recording span starts."""
        self.ended = self._ended.add
        """Call when a recording span has ended, just before it is passed to the sink."""
        self.sampled_out = self._sampled_out.add
        """Call for a span that is not recorded."""
        self.discarded = self._discarded.add
        """Call after `ended` for a span that is deliberately discarded."""
        self.dropped_queue_full = self._lock_free_drops[DropReason.QUEUE_FULL].add
        """Call when an ended span is dropped because the queue is full."""
        self.dropped_after_shutdown = self._lock_free_drops[DropReason.SHUTDOWN].add
        """Call when an ended span is dropped because the pipeline has shut down."""
        self.truncated_values = 0
        """Number of truncated values. Written by the encoder thread."""
        self.lock = native.new_lock()
        self._dropped: Counter[str] = Counter()
        self._accounts: dict[str, DestinationStats] = {}
        self._queue: deque[object] = deque()
        self._capacity = 0
        self._is_closed = False
        self._encoding = 0

    def truncated(self, values: int) -> None:
        self.truncated_values += values

    def watch(self, queue: "deque[object]", capacity: int) -> None:
        """Register the pipeline's `queue` of pending spans and its `capacity`."""
        with self.lock:
            self._queue = queue
            self._capacity = capacity

    def account(
        self, name: str, component_type: str, server: tuple[str, int]
    ) -> DestinationStats:
        """Create the counters for destination `name`; raise `ValueError` if it exists."""
        with self.lock:
            if name in self._accounts:
                raise ValueError(f"duplicate destination name {name!r}")
            account = DestinationStats(self.lock, component_type, server)
            self._accounts[name] = account
            return account

    def dropped(self, reason: DropReason, spans: int = 1) -> None:
        """Count ended spans that are dropped before reaching any destination.

        Lock-free for the reasons that can occur on application threads, because a finaliser
        may end a span on a thread that already holds the lock.
        """
        if tally := self._lock_free_drops.get(reason):
            for _ in range(spans):
                tally.add()
            return
        with self.lock:
            self._dropped[reason] += spans

    def take(self, max_spans: int) -> list[object]:
        """Dequeue up to `max_spans` spans for encoding."""
        with self.lock:
            queue = self._queue
            count = min(max_spans, len(queue))
            # Hot path: a comprehension would take twice as long.
            spans = list(starmap(queue.popleft, repeat((), count)))
            self._encoding += len(spans)
            return spans

    def encoded(self, spans: int) -> None:
        """Count `spans` as encoded and queued at every destination."""
        with self.lock:
            self._encoding -= spans
            for account in self._accounts.values():
                account.queued += spans

    def not_encoded(self, spans: int, reason: DropReason) -> None:
        """Count `spans` held by the encoder as dropped."""
        with self.lock:
            self._encoding -= spans
            self._dropped[reason] += spans

    def close(self) -> None:
        """Count undelivered spans, and any that arrive later, as dropped at shutdown.

        A thread that passed the capacity check before shutdown may still enqueue its span.
        One that missed the deadline may still hold spans, which count as dropped unless it
        exports or spools them after all.
        """
        with self.lock:
            self._is_closed = True
            self._drop_queued()
            for account in self._accounts.values():
                account.is_closed = True

    def _drop_queued(self) -> None:
        while self._queue:
            self._queue.popleft()
            self._dropped[DropReason.SHUTDOWN] += 1

    def snapshot(self) -> LedgerSnapshot:
        with self.lock:
            if self._is_closed:
                self._drop_queued()
            before_export = self._before_export()
            waiting = len(self._queue)
            encoding = 0 if self._is_closed else self._encoding
            # Read `ended` before `started`, so that concurrent updates cannot make
            # `live` negative.
            discarded = self._discarded.value()
            ended = self._ended.value() - discarded
            started = self._started.value() - discarded
            return LedgerSnapshot(
                started=started,
                live=started - ended,
                ended=ended,
                sampled_out=self._sampled_out.value(),
                discarded=discarded,
                queue_spans=waiting,
                queue_capacity=self._capacity,
                encoding=encoding,
                truncated_values=self.truncated_values,
                destinations={
                    name: account.snapshot(waiting + encoding, before_export)
                    for name, account in self._accounts.items()
                },
            )

    def _before_export(self) -> Counter[str]:
        total = Counter(self._dropped)
        for reason, tally in self._lock_free_drops.items():
            if spans := tally.value():
                total[reason] += spans
        if self._is_closed and self._encoding:
            total[DropReason.SHUTDOWN] += self._encoding
        return total

    def drops(self) -> Mapping[tuple[str, str], int]:
        """Return drop counts by (destination, reason), including recovered spans.

        The destination is "" for spans that were dropped before they reached one.
        """
        with self.lock:
            drops = {("", r): n for r, n in self._before_export().items()}
            for name, account in self._accounts.items():
                for reason, spans in account.all_dropped().items():
                    drops[name, reason] = spans
            return drops

    def lost_or_spooled(self) -> int:
        """Return the number of spooled or dropped spans across all destinations."""
        with self.lock:
            lost = self._before_export().total()
            return lost + sum(a.lost_or_spooled() for a in self._accounts.values())

    def metrics(self) -> Iterator[MetricPoint]:
        """Yield the ledger as OpenTelemetry's ``otel.sdk.*`` metrics."""
        snapshot = self.snapshot()
        with self.lock:
            before_export = self._before_export()
        return metrics.metric_points(snapshot, before_export)

    def observe(self, provider: "MeterProvider") -> None:
        """Register the ledger's metrics with `provider`."""
        histogram = metrics.observe(provider, self.metrics)
        with self.lock:
            for name, account in self._accounts.items():
                account.duration_s = metrics.recorder(
                    histogram, name, account.component_type, account.server
                )

    def after_fork(self) -> None:
        """Reset the counters in a forked child.

        Spans that were open during the fork count as started, since they may end in the
        child. Destinations stay registered.
        """
        self.lock = native.new_lock()
        live = self._started.value() - self._ended.value()
        self._started.reset(live)
        self._discarded.reset()
        for tally in (self._ended, self._sampled_out, *self._lock_free_drops.values()):
            tally.reset()
        self.truncated_values = 0
        self._dropped.clear()
        self._queue.clear()
        self._encoding = 0
        for account in self._accounts.values():
            account.after_fork(self.lock)
