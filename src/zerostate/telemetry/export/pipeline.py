"""Export pipeline: queues ended spans, encodes them and fans out to destinations."""

import atexit
import os
import sys
import weakref
from collections import deque
from collections.abc import Callable, Sequence
from logging import Logger
from typing import Any, Final, Generic, TypeVar, cast, final

from zerostate.clock import Clock, SystemClock
from zerostate.errors import ConfigError
from zerostate.telemetry.export import exit_hooks
from zerostate.telemetry.export.batch import BatchLimits, Encoded
from zerostate.telemetry.export.burst import UNMEASURED_ITEMS, BurstBudget
from zerostate.telemetry.export.delivery import DeliveryWorker
from zerostate.telemetry.export.destination import DestinationConfig
from zerostate.telemetry.export.drop_report import REPORT_EVERY_S, DropReporter
from zerostate.telemetry.export.durations import (
    MAX_WAIT_S,
    is_positive_seconds,
    is_seconds,
    wait_s,
)
from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.export.lost_spans import LossFormat
from zerostate.telemetry.export.retry import random_ratio
from zerostate.telemetry.export.snapshot import DropReason
from zerostate.telemetry.export.suppression import run_suppressed
from zerostate.telemetry.runtime import deferred_logs, native
from zerostate.units import NS_PER_S

DEFAULT_TIMEOUT_S: Final = 30.0

DEFAULT_EXIT_TIMEOUT_S: Final = 5.0
"""Maximum time that exporting may delay process exit."""

_SPOOL_TIME_RATIO: Final = 0.2
"""Fraction of the shutdown timeout reserved for writing to the spool."""

_MAX_SPOOL_S: Final = 1.0
"""Upper limit of the time reserved for the spool."""

_NEVER: Final = 1 << 62
"""Sentinel queue length that is never reached."""

SpanT = TypeVar("SpanT")


@final
class ExportPipeline(Generic[SpanT]):
    """Batching pipeline that encodes spans once and delivers them to every destination.

    Uses one daemon thread for encoding and one per destination, all started by the first
    span. `put` may be called from any thread, a signal handler or a finaliser. After a fork
    the child starts with an empty queue and new threads.
    """

    def __init__(
        self,
        encode: Callable[[Sequence[SpanT]], Encoded],
        destinations: Sequence[DestinationConfig],
        batch: BatchLimits,
        ledger: SpanLedger,
        logger: Logger,
        *,
        exit_timeout_s: float = DEFAULT_EXIT_TIMEOUT_S,
        clock: Clock | None = None,
        jitter: Callable[[], float] = random_ratio,
        size_of: Callable[[SpanT], int] = sys.getsizeof,
        losses: LossFormat | None = None,
    ) -> None:
        """Open the destinations.

        Args:
            encode: Called on the encoder thread with at most one batch of spans.
            destinations: One or more destinations with unique names.
            ledger: Span counters; call its ``ended`` before each `put`.
            logger: Receives the pipeline's diagnostics.
            exit_timeout_s: Maximum time that exporting may delay process exit.
            clock: Clock for backoff and deadlines.
            jitter: Source of backoff jitter, from 0 to 1.
            size_of: Estimates the memory of a span, if `batch` has no limit in spans.
            losses: Lets the destinations mark the traces that have lost spans.

        Raises:
            ConfigError: A setting is invalid or a destination cannot be opened.
        """
        if not destinations:
            raise ConfigError("destinations: must not be empty")
        names = [config.name for config in destinations]
        if len(set(names)) < len(names):
            raise ConfigError(f"destinations: duplicate name in {names}")
        if not is_positive_seconds(batch.delay_s):
            raise ConfigError(f"batch.delay_s: must be > 0, got {batch.delay_s}")
        if not is_seconds(exit_timeout_s):
            raise ConfigError(f"exit_timeout_s: must be >= 0, got {exit_timeout_s}")
        self.before_shutdown: Callable[[], None] | None = None
        """Lets a producer put the spans that it still holds, however the process ends."""
        self._encode = encode
        self._clock = clock or SystemClock()
        self._ledger = ledger
        self._logger = logger
        self._exit_timeout_s = wait_s(exit_timeout_s, DEFAULT_EXIT_TIMEOUT_S)
        self._max_batch = batch.max_batch_spans
        self._delay_s = min(batch.delay_s, MAX_WAIT_S)
        self._max_request_bytes = min(c.max_request_bytes for c in destinations)
        self._queue: deque[SpanT] = deque()
        self._capacity = batch.max_queue_spans or max(UNMEASURED_ITEMS, self._max_batch)
        self._size_of, self._losses = size_of, losses
        self._max_burst_bytes = 0
        if batch.max_queue_spans is None:
            self._max_burst_bytes = max(c.max_pending_bytes for c in destinations)
        ledger.watch(cast("deque[object]", self._queue), self._capacity)
        self._deliveries = [
            DeliveryWorker(
                config,
                ledger.account(
                    config.name, config.target.component_type, config.target.server
                ),
                clock=self._clock,
                logger=logger,
                jitter=jitter,
                max_batch_spans=batch.max_batch_spans,
                items=ledger.items,
                encode_losses=losses.encode if losses else None,
            )
            for config in destinations
        ]
        self._report = DropReporter(ledger, self._clock, logger)
        self._shutdown_lock = native.new_lock()
        self._is_shut_down = self._is_drained = False
        self._is_flushed = True
        self._reset()
        _PIPELINES.add(self)
        deferred_logs.install()
        self._at_exit = _exit_hook(weakref.ref(self))
        atexit.register(self._at_exit)
        if any(delivery.has_backlog for delivery in self._deliveries):
            self._start()

    def _reset(self) -> None:
        self._threads: list[native.Thread] = []
        self._burst = BurstBudget(self._size_of, self._max_burst_bytes)
        self._has_any_thread = False
        self._starting = native.new_lock()
        self._woken, self._has_work = native.Event(), native.Event()
        self._flushed = native.Notifier()
        self._flush_tickets: set[object] = set()
        self._is_closing = False
        # Queue length at which `put` wakes the encoder: 0 while it is idle, then a full
        # batch, and disabled until the encoder has taken that batch.
        self._wake_threshold = 0

    def put(self, span: SpanT) -> None:
        """Enqueue an ended span, or count it as dropped. Never raises or blocks.

        The queue may exceed its capacity by one span per concurrent caller.
        """
        queue = self._queue
        length = len(queue)
        if length < self._capacity:
            queue.append(span)
            if length >= self._wake_threshold:
                self._wake_encoder(length + 1)
        else:
            self._put_beyond_capacity(span)

    def _put_beyond_capacity(self, span: SpanT) -> None:
        if self._is_shut_down:
            self._ledger.dropped_after_shutdown()
            return
        if self._burst.admit(span):
            self._queue.append(span)
        else:
            self._ledger.dropped_queue_full()
            self._note_lost(span)
        if not self._threads:
            self._start()

    def _note_lost(self, span: SpanT) -> None:
        if self._losses and (place := self._losses.place_of(span)):
            for delivery in self._deliveries:
                delivery.lost.note(place)

    def _wake_encoder(self, length: int) -> None:
        if not self._threads:
            self._start()
        deferred_logs.write_pending()
        if length >= self._max_batch:
            self._wake_threshold = _NEVER
            self._wake()
        elif not self._has_work.is_set():
            self._has_work.set()

    def _wake(self) -> None:
        self._woken.set()
        self._has_work.set()

    def _start(self) -> None:
        if not self._starting.acquire(blocking=False):
            return
        try:
            if self._threads or self._is_shut_down:
                return
            self._wake_threshold = self._max_batch - 1
            threads = []
            for work in self._run, *(delivery.run for delivery in self._deliveries):
                threads.append(native.Thread(run_suppressed, work))
                self._has_any_thread = True
            self._threads = threads
            exit_hooks.register_in_worker(self._at_exit)
        except RuntimeError as error:  # thread limit or interpreter shutdown
            self._logger.warning("telemetry: cannot start exporting: %s", error)
        finally:
            self._starting.release()

    def _run(self) -> None:
        is_running = True
        while is_running:
            try:
                was_woken = self._woken.wait(self._delay_s)
                self._woken.clear()
                # Read before the cycle, so that a later shutdown request gets another
                # cycle.
                is_running = not self._is_closing
                was_empty = not self._queue
                self._cycle(is_due=not was_woken or not is_running)
                if is_running and was_empty:
                    self._wait_for_work()
            except Exception:  # thread entry point: never crash the application
                self._logger.exception("telemetry: encoding failed")

    def _wait_for_work(self) -> None:
        """Sleep until the next span, unless a delivery may yet have drops to report."""
        self._has_work.clear()
        self._wake_threshold = 0
        # Checked only now, because `put` has either seen the threshold or queued before.
        is_busy = self._queue or self._woken.is_set()
        if not is_busy and all(delivery.is_empty for delivery in self._deliveries):
            self._report.report()
            self._has_work.wait(REPORT_EVERY_S)  # a report may have been postponed
        if not deferred_logs.PENDING:
            self._wake_threshold = self._max_batch - 1

    def _cycle(self, *, is_due: bool) -> None:
        tickets = self._flush_tickets.copy()
        self._wake_threshold = self._max_batch - 1
        queue = self._queue
        remaining = len(queue) if is_due or tickets else 0
        while remaining > 0 or len(queue) >= self._max_batch:
            taken = self._export_batch()
            if not taken:
                break
            remaining -= taken
        self._flush_tickets.difference_update(tickets)
        self._flushed.notify_all()
        self._report.report()
        if deferred_logs.PENDING:
            self._wake_threshold = 0

    def _export_batch(self) -> int:
        spans = cast("list[SpanT]", self._ledger.take(self._max_batch))
        self._burst.keep_newest(len(self._queue) - self._capacity)
        if spans:
            self._export(spans)
        return len(spans)

    def _export(self, spans: Sequence[SpanT]) -> None:
        truncated_values = self._ledger.truncated_values
        try:
            payload, skipped = self._encode(spans)
        except Exception:  # caller-supplied encoder; counted as drops
            self._logger.exception("telemetry: failed to encode %d spans", len(spans))
            self._ledger.not_encoded(len(spans), DropReason.ENCODING)
            return
        if len(payload) > self._max_request_bytes:
            # The halves are encoded again, so undo the truncation count.
            self._ledger.truncated_values = truncated_values
            self._export_halves(spans)
            return
        if skipped:
            self._ledger.not_encoded(skipped, DropReason.ENCODING)
        encoded = len(spans) - skipped
        if encoded > 0:
            self._ledger.encoded(encoded)
            for delivery in self._deliveries:
                delivery.offer(payload, encoded)

    def _export_halves(self, spans: Sequence[SpanT]) -> None:
        middle = len(spans) // 2
        if middle == 0:
            self._ledger.not_encoded(1, DropReason.TOO_LARGE)
            self._note_lost(spans[0])
            return
        self._export(spans[:middle])
        self._export(spans[middle:])

    def force_flush(self, timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Export all spans that have ended so far.

        Respects the backoff after a failure: returns immediately if the next attempt is due
        after `timeout_s`. Never raises. Waits at most `MAX_WAIT_S`, or
        `DEFAULT_TIMEOUT_S` if `timeout_s` is not a number.

        Returns:
            True if every destination accepted all spans within `timeout_s`; False if any are
            still pending, or were spooled or dropped in the meantime.
        """
        if self._is_shut_down:
            return self._is_flushed
        if not self._threads:
            return not self._queue
        until_ns = self._deadline_ns(wait_s(timeout_s, DEFAULT_TIMEOUT_S))
        lost = self._ledger.lost_or_spooled()
        if not self._flush_queue(until_ns):
            return False
        return self._flush_deliveries(until_ns) and (
            self._ledger.lost_or_spooled() == lost
        )

    def _flush_queue(self, until_ns: int) -> bool:
        ticket = object()
        self._flush_tickets.add(ticket)
        self._wake()
        return self._flushed.yield_until(
            lambda: ticket not in self._flush_tickets, self._remaining_s(until_ns)
        )

    def _flush_deliveries(self, until_ns: int) -> bool:
        marks = [(delivery, delivery.mark()) for delivery in self._deliveries]
        # Wait for every destination, even after one has failed.
        done = [
            delivery.wait_for(mark, self._remaining_s(until_ns))
            for delivery, mark in marks
        ]
        return all(done)

    def _remaining_s(self, until_ns: int) -> float:
        return max((until_ns - self._clock.monotonic_ns()) / NS_PER_S, 0.0)

    def _deadline_ns(self, timeout_s: float) -> int:
        return self._clock.monotonic_ns() + round(timeout_s * NS_PER_S)

    def shutdown(self, timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Export the remaining spans and stop. Idempotent and thread-safe.

        An unreachable receiver is retried a few times rather than for all of `timeout_s`.
        Undelivered spans are spooled or counted as dropped, and later spans are dropped.
        `timeout_s` is interpreted as in `force_flush`.

        Returns:
            True if every destination accepted all spans within `timeout_s`.
        """
        if self.before_shutdown is not None:
            self.before_shutdown()
        with self._shutdown_lock:
            if self._is_shut_down:
                return self._is_flushed
            self._is_shut_down = True
            self._is_flushed = False
        self._capacity = 0
        atexit.unregister(self._at_exit)
        lost = self._ledger.lost_or_spooled()
        total_s = wait_s(timeout_s, DEFAULT_TIMEOUT_S)
        is_done = self._drain(self._deadline_ns(total_s), total_s)
        self._is_drained = True
        self._ledger.close()
        deferred_logs.write_pending()
        self._report.report(is_last=True)
        self._is_flushed = is_done and self._ledger.lost_or_spooled() == lost
        return self._is_flushed

    def _drain(self, until_ns: int, timeout_s: float) -> bool:
        reserved_s = 0.0
        if any(delivery.has_spool for delivery in self._deliveries):
            reserved_s = min(timeout_s * _SPOOL_TIME_RATIO, _MAX_SPOOL_S)
        drain_ns = until_ns - round(reserved_s * NS_PER_S)
        is_encoded = not self._queue
        if self._threads:
            encoder, *deliverers = self._threads
            self._is_closing = True
            for delivery in self._deliveries:
                delivery.skip_backoff()
            self._wake()
            is_encoded = encoder.join(self._remaining_s(drain_ns))
            deadlines_ns = [delivery.drain(drain_ns) for delivery in self._deliveries]
            for thread, deadline_ns in zip(deliverers, deadlines_ns, strict=True):
                thread.join(self._remaining_s(deadline_ns))
        elif self._queue and not (self._starting.locked() or self._has_any_thread):
            run_suppressed(lambda: self._drain_without_threads(drain_ns))
            is_encoded = not self._queue
        is_sent = all(delivery.is_empty for delivery in self._deliveries)
        self._abandon(until_ns)
        return is_encoded and is_sent

    def _drain_without_threads(self, until_ns: int) -> None:
        """Export on this thread, because Python 3.12 starts no others at exit.

        Only the transports enforce the deadline, so DNS or a custom exporter can exceed it.
        """
        self._cycle(is_due=True)
        for delivery in self._deliveries:
            delivery.drain(until_ns)
            delivery.run()

    def _abandon(self, until_ns: int) -> None:
        """Force the remaining deliveries to stop by the deadline."""
        running = [delivery for delivery in self._deliveries if not delivery.is_stopped]
        if any(d.has_spool and not d.is_empty for d in running):
            # Disk writes can hang, so use a separate thread to honour the deadline.
            try:
                thread = native.Thread(_abandon_all, running)
            except RuntimeError:  # interpreter shutdown
                _abandon_all(running)
            else:
                if not thread.join(self._remaining_s(until_ns)):
                    return
        else:
            _abandon_all(running)
        for delivery in self._deliveries:
            delivery.close()

    def _after_fork(self) -> None:
        self._ledger.after_fork()
        for delivery in self._deliveries:
            delivery.after_fork()
        self._report.after_fork()
        self._shutdown_lock = native.new_lock()
        self._reset()

    def exit(self) -> None:
        """Shut down before the process ends, or complete a shutdown that a signal interrupted."""
        timeout_s = self._exit_timeout_s
        if self._is_shut_down and not self._is_drained:
            self._drain(self._deadline_ns(timeout_s), timeout_s)
        self.shutdown(timeout_s)


def _abandon_all(deliveries: Sequence[DeliveryWorker]) -> None:
    for delivery in deliveries:
        delivery.abandon()


def _exit_hook(pipeline: "weakref.ref[ExportPipeline[SpanT]]") -> Callable[[], None]:
    def on_exit() -> None:
        if (alive := pipeline()) is not None:
            alive.exit()

    return on_exit


_PIPELINES: Final["weakref.WeakSet[ExportPipeline[Any]]"] = weakref.WeakSet()


def all_pipelines() -> list[ExportPipeline[Any]]:
    return list(_PIPELINES)


def _after_fork_in_child() -> None:
    for pipeline in list(_PIPELINES):
        pipeline._after_fork()  # noqa: SLF001  # the same module


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
