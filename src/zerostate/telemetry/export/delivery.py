"""Per-destination delivery worker with its own queue, thread and retry state."""

import math
from collections import deque
from collections.abc import Callable, Sequence
from logging import Logger
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.telemetry.export.awaited import SEARCH_INTERVAL_S, AwaitedTarget
from zerostate.telemetry.export.batch import (
    Batch,
    ExportSuccess,
    Outcome,
    PermanentFailure,
    RetryableFailure,
    Transport,
)
from zerostate.telemetry.export.destination import DestinationConfig
from zerostate.telemetry.export.destination_stats import DestinationStats
from zerostate.telemetry.export.durations import MAX_WAIT_S
from zerostate.telemetry.export.lost_spans import Loss, LostSpans
from zerostate.telemetry.export.outage import Outage
from zerostate.telemetry.export.overflow import OverflowHandler
from zerostate.telemetry.export.rate_limited_log import RateLimitedLog
from zerostate.telemetry.export.snapshot import DropReason
from zerostate.telemetry.runtime import native
from zerostate.units import NS_PER_S

DRAIN_ATTEMPTS: Final = 3
"""Consecutive failures after which shutdown gives up, so that a process with an
unreachable receiver exits within seconds regardless of its timeout.
"""

DRAIN_WAIT_S: Final = 0.5
"""Maximum backoff during shutdown, unless the receiver requests more.

After an outage the normal backoff would be half a minute.
"""

RETRY_TIMEOUT_S: Final = 300.0
"""Default time after which a batch moves to the spool, or makes way for others in a full
queue. The receiver may be failing because of this very batch.
"""

_ERROR_BACKOFF_S: Final = 5.0
"""Delay after an internal error, to avoid a busy loop."""

_DISK_RETRY_S: Final = 5.0
"""Delay before retrying an unreadable spool."""

_MIN_TIMEOUT_S: Final = 0.001
"""Minimum timeout of an attempt, even after the deadline."""

_INTERRUPTED: Final = RetryableFailure(
    "timeout", "no response before the shutdown timeout expired"
)


@final
class DeliveryWorker:
    """Worker that sends encoded batches to one destination in FIFO order.

    `offer`, `skip_backoff`, `drain`, `abandon` and `wait_for` are called from other threads. The
    worker thread calls `step` in a loop; tests may call it directly.
    """

    def __init__(
        self,
        config: DestinationConfig,
        account: DestinationStats,
        *,
        clock: Clock,
        logger: Logger,
        jitter: Callable[[], float],
        max_batch_spans: int = 1,
        items: str = "spans",
        encode_losses: Callable[[Sequence[Loss]], bytes] | None = None,
    ) -> None:
        """Open the transport and the spool.

        Pending batches are merged up to `max_batch_spans`. `items` names the payload in
        logs. With `encode_losses`, the receiver is told which traces have lost spans.

        Raises:
            ConfigError: The transport or spool cannot be opened.
        """
        self._config = config
        self._account = account
        self._clock = clock
        self._logger = logger
        self._limited_log = RateLimitedLog(logger, clock)
        self._jitter = jitter
        self._items = items
        self._encode_losses = encode_losses
        self._max_batch_spans = max_batch_spans
        url = getattr(config.target, "url", "")  # a file or custom target has none
        self._url_suffix = f" at {url.partition('?')[0]}" if url else ""
        target = config.target
        self._awaited = target.receiver if isinstance(target, AwaitedTarget) else None
        self._transport = None if self._awaited else target.open()
        if awaited := self._awaited:
            account.is_awaited = lambda: not awaited.url
        self._overflow = OverflowHandler(config, account, self._limited_log)
        self._outage = Outage()
        self._reset()

    def _reset(self) -> None:
        self._lock = native.new_lock()
        self._changed = native.Notifier()
        self._woken = native.Event()
        self._pending: deque[Batch] = deque()
        self._pending_bytes = 0
        self._has_overflowed = False
        self.lost = LostSpans()
        self._current: Batch | None = None
        self._offered = self._settled = 0
        self._failures = 0
        self._not_before_ns = 0
        self._is_throttled = False
        self._is_backoff_skipped = False
        self._is_spool_next = False
        self._drain_until_ns: int | None = None
        self._drain_failures = 0
        self._drain_attempts = DRAIN_ATTEMPTS
        self._is_sending = self._is_closed = False
        self.is_stopped = False

    @property
    def name(self) -> str:
        return self._config.name

    @property
    def has_spool(self) -> bool:
        return self._config.spool is not None

    @property
    def has_backlog(self) -> bool:
        """Whether an earlier process left batches on disk."""
        return self._overflow.has_entries

    @property
    def is_empty(self) -> bool:
        """Whether the in-memory queue is empty."""
        with self._lock:
            return self._current is None and not self._pending

    def offer(self, payload: bytes, spans: int) -> None:
        """Enqueue a batch that the ledger already counts as queued.

        Never blocks on the network. If memory is full, the batch is spooled or dropped.
        """
        size = len(payload)
        with self._lock:
            self._offered += 1
            batch = Batch(payload, spans, self._offered)
            if self.is_stopped:
                self._account.dropped(batch, DropReason.SHUTDOWN)
                return
            fits = self._pending_bytes + size <= self._config.max_pending_bytes
            if fits:
                self._pending.append(batch)
                self._add_pending_bytes(size)
                self._wake()
                return
            self._has_overflowed = True
            self._publish()
        self._save_or_drop(batch, DropReason.BYTES_FULL)

    def _save_or_drop(self, batch: Batch, reason: DropReason) -> None:
        if not self._overflow.save_or_drop(batch, reason):
            self._note_lost(batch)

    def _note_lost(self, batch: Batch) -> None:
        if self._encode_losses is not None:
            self.lost.note_request(batch.payload)

    def _report_losses(self) -> None:
        """Queue the markers of lost spans, even beyond the limit. They count as no spans."""
        if self._encode_losses is None or not (losses := self.lost.take()):
            return
        payload = self._encode_losses(losses)
        with self._lock:
            if not self.is_stopped:
                self._offered += 1
                self._pending.append(Batch(payload, 0, self._offered))
                self._add_pending_bytes(len(payload))

    def _add_pending_bytes(self, change_bytes: int) -> None:
        self._pending_bytes += change_bytes
        self._account.add_pending_bytes(change_bytes)

    def _wake(self) -> None:
        self._woken.set()
        self._publish()

    def _publish(self) -> None:
        """Update what `wait_for` reads; a signal handler may interrupt it, so it cannot lock."""
        oldest = self._current
        if oldest is None or oldest.entry is not None:
            oldest = self._pending[0] if self._pending else None
        self._settled = self._offered if oldest is None else oldest.number - 1
        self._changed.notify_all()

    def run(self) -> None:
        while not self.is_stopped:
            try:
                wait_s = self.step()
            except Exception:  # thread entry point: never crash the application
                self._logger.exception("telemetry: %s: export failed", self.name)
                wait_s = _ERROR_BACKOFF_S
                if self._current is not None:
                    self._drop(self._current, DropReason.INTERNAL)
            if wait_s != 0 and not self.is_stopped:
                self._woken.wait(wait_s)
            self._woken.clear()

    def step(self) -> float | None:
        """Perform one unit of work.

        Returns:
            Seconds until the next step is due, or None to wait for a new batch.
        """
        batch = self._next_batch()
        if batch is None:
            return self._idle()
        if self._awaited and not self._awaited.search():
            return self._pause(
                SEARCH_INTERVAL_S, is_last=self._drain_until_ns is not None
            )
        wait_s = self._wait_s()
        if wait_s > 0:
            until_ns = self._drain_until_ns
            is_last = until_ns is not None and self._not_before_ns >= until_ns
            return self._pause(wait_s, is_last=is_last)
        self._is_backoff_skipped = False
        with self._lock:
            if self.is_stopped:
                return 0
            self._is_sending = True
        try:
            outcome = self._attempt(batch)
        finally:
            with self._lock:
                self._is_sending = False
                is_closed, is_abandoned = self._is_closed, self.is_stopped
            if is_closed:
                self._close_transport()
        # An aborted attempt fails with an error that is not its cause.
        if isinstance(outcome, ExportSuccess) or not is_abandoned:
            self._settle(batch, outcome)
        return 0

    def _pause(self, wait_s: float, *, is_last: bool) -> float:
        """Return `wait_s`, or give up if no attempt can follow before the shutdown."""
        if not is_last:
            return wait_s
        self.abandon()
        return 0

    def _next_batch(self) -> Batch | None:
        with self._lock:
            if self._current is not None or self.is_stopped:
                return self._current
            is_draining = self._drain_until_ns is not None
            if is_draining or not self._is_spool_next:
                self._merge_pending()
            if self._has_current() or is_draining:
                return self._current
        return self._next_from_spool()

    def _next_from_spool(self) -> Batch | None:
        loaded = self._overflow.load()
        with self._lock:
            self._is_spool_next = False
            if loaded is None:
                self._merge_pending()
            elif self.is_stopped:
                self._overflow.keep(loaded)
            else:
                self._current = loaded
            return self._current

    def _merge_pending(self) -> None:
        """Merge the next pending batches into the current batch.

        Without merging, a receiver whose latency exceeds the batch interval would never
        catch up. Concatenated protobuf requests form a valid request.
        """
        if not self._pending:
            return
        first = self._pending.popleft()
        payloads, spans, size = [first.payload], first.spans, len(first.payload)
        while self._pending:
            following = self._pending[0]
            size += len(following.payload)
            is_full = spans + following.spans > self._max_batch_spans
            if is_full or size > self._config.max_request_bytes:
                break
            spans += following.spans
            payloads.append(self._pending.popleft().payload)
        self._current = Batch(b"".join(payloads), spans, first.number)

    def _has_current(self) -> bool:
        return self._current is not None

    def _idle(self) -> float | None:
        if self._drain_until_ns is not None:
            self._overflow.drop_missing_batches()  # keep the final counts accurate
        with self._lock:
            if self._drain_until_ns is not None and not self._pending:
                self.is_stopped = True
            self._publish()
        return _DISK_RETRY_S if self._overflow.has_entries else None

    def _wait_s(self) -> float:
        if self._is_backoff_skipped and not self._is_throttled:
            return 0
        return (self._not_before_ns - self._clock.monotonic_ns()) / NS_PER_S

    def _open(self) -> Transport | None:
        if self._transport is None:
            try:
                self._transport = self._config.target.open()
            except ConfigError as error:
                self._limited_log.warning(
                    "config", "telemetry: %s: %s", self.name, error
                )
        return self._transport

    def _attempt(self, batch: Batch) -> Outcome:
        started_ns = self._clock.monotonic_ns()
        if batch.first_attempt_ns is None:
            batch.first_attempt_ns = started_ns
        transport = self._open()
        if transport is None:
            return RetryableFailure("config")
        self._account.sending(batch)
        try:
            if batch.body is None:
                batch.body = transport.prepare(batch.payload)
        except ValueError as error:
            return PermanentFailure("encoding", str(error))
        self._outage.start_attempt(started_ns)
        outcome = transport.send(batch.body, self._timeout_s())
        ended_ns = self._clock.monotonic_ns()
        self._outage.end_attempt(
            ended_ns, is_failed=isinstance(outcome, RetryableFailure)
        )
        elapsed_s = (ended_ns - started_ns) / NS_PER_S
        error_type = "" if isinstance(outcome, ExportSuccess) else outcome.error_type
        self._account.record_duration(elapsed_s, error_type)
        return outcome

    def _timeout_s(self) -> float:
        until_ns = self._drain_until_ns
        timeout_s = min(self._config.timeout_s, MAX_WAIT_S)
        if until_ns is None:
            return timeout_s
        remaining_s = (until_ns - self._clock.monotonic_ns()) / NS_PER_S
        return min(timeout_s, max(remaining_s, _MIN_TIMEOUT_S))

    def _settle(self, batch: Batch, outcome: Outcome) -> None:
        if isinstance(outcome, RetryableFailure):
            self._schedule_retry(batch, outcome)
            return
        if isinstance(outcome, PermanentFailure):
            self._report_failure(outcome)
            self._drop(batch, DropReason.REFUSED)
            self._note_lost(batch)
            return
        if self._failures:
            self._logger.info(
                "telemetry: %s: export of %s resumed", self.name, self._items
            )
        if outcome.message:
            self._limited_log.warning(
                "partial", "telemetry: %s: %s", self.name, outcome.message
            )
        self._failures = self._drain_failures = 0
        self._not_before_ns = 0
        self._is_spool_next = batch.entry is None
        if self._account.exported(batch, outcome.rejected_spans):
            self._overflow.done(batch)
        self._has_overflowed = False
        self._report_losses()
        self._release(batch)

    def _drop(self, batch: Batch, reason: DropReason) -> None:
        if self._account.dropped(batch, reason):
            self._overflow.done(batch)
        self._release(batch)

    def _schedule_retry(self, batch: Batch, outcome: RetryableFailure) -> None:
        self._report_failure(outcome)
        self._failures += 1
        retry_after_s = outcome.retry_after_s
        wait_s = self._config.retry.wait_s(self._failures, self._jitter())
        if self._drain_until_ns is not None:
            wait_s = min(wait_s, DRAIN_WAIT_S)
        if retry_after_s is not None:
            wait_s = max(wait_s, retry_after_s)
        now_ns = self._clock.monotonic_ns()
        with self._lock:
            self._not_before_ns = now_ns + round(wait_s * NS_PER_S)
            self._is_throttled = retry_after_s is not None
            self._publish()
        if self._drain_until_ns is not None:
            self._drain_failures += 1
            if self._drain_failures >= self._drain_attempts:
                self.abandon()
            return
        first_ns = now_ns if batch.first_attempt_ns is None else batch.first_attempt_ns
        elapsed_s = (self._not_before_ns - first_ns) / NS_PER_S
        # Spooled batches stay on disk and are retried indefinitely.
        if batch.entry is None and elapsed_s > self._max_elapsed_s():
            self._has_overflowed = False
            self._save_or_drop(batch, DropReason.GAVE_UP)
            self._release(batch)

    def _max_elapsed_s(self) -> float:
        if (configured_s := self._config.retry.max_elapsed_s) is not None:
            return configured_s
        return RETRY_TIMEOUT_S if self.has_spool or self._has_overflowed else math.inf

    def _report_failure(self, outcome: RetryableFailure | PermanentFailure) -> None:
        if self._failures == 0:
            self._limited_log.warning(
                outcome.error_type,
                "telemetry: %s%s: failed to export %s: %s",
                self.name,
                self._url_suffix,
                self._items,
                outcome.message or outcome.error_type,
            )

    def _release(self, batch: Batch) -> None:
        with self._lock:
            if self._current is batch:
                self._current = None
                if batch.entry is None:
                    self._add_pending_bytes(-len(batch.payload))
            self._publish()

    def mark(self) -> int:
        """Return the sequence number of the latest batch, for `wait_for`."""
        return self._offered

    def skip_backoff(self) -> None:
        """Skip the current backoff, unless the receiver requested it."""
        with self._lock:
            self._is_backoff_skipped = True
            self._wake()

    def wait_for(self, mark: int, timeout_s: float) -> bool:
        """Wait until all batches up to `mark` are exported, spooled or dropped.

        Returns False on timeout, immediately if the next attempt is due after it.
        """
        until_ns = self._clock.monotonic_ns() + round(timeout_s * NS_PER_S)
        self._changed.yield_until(
            lambda: self._is_past(mark) or self._not_before_ns > until_ns, timeout_s
        )
        return self._is_past(mark)

    def _is_past(self, mark: int) -> bool:
        return self.is_stopped or self._settled >= mark or self._account.is_awaited()

    def drain(self, until_ns: int) -> int:
        """Send the batches in memory by the monotonic deadline `until_ns`, then stop.

        Returns:
            The deadline, which is earlier in a forked child during a known outage.
        """
        until_ns = self._outage.limit_deadline_ns(until_ns, self._clock.monotonic_ns())
        self._drain_attempts = 1 if self._outage.is_known else DRAIN_ATTEMPTS
        with self._lock:
            self._drain_until_ns = until_ns
            self._drain_failures = 0
            self._is_backoff_skipped = True
            self._wake()
        return until_ns

    def abandon(self) -> None:
        """Stop immediately, spooling or dropping the batches in memory.

        An attempt in flight is aborted. Its outcome is unknown, so it counts as
        undelivered.
        """
        with self._lock:
            is_interrupting = self._is_sending and not self.is_stopped
            self.is_stopped = True
            remaining = [self._current] if self._current is not None else []
            remaining += self._pending
            self._pending.clear()
            self._current = None
            self._add_pending_bytes(-self._pending_bytes)
            self._wake()
        for batch in remaining:
            if batch.entry is None:
                self._overflow.save_or_drop(batch, DropReason.SHUTDOWN)
            else:
                self._overflow.keep(batch)
        self._outage.end_attempt(self._clock.monotonic_ns(), is_failed=True)
        transport = self._transport
        if transport is not None:
            transport.abort()
        if is_interrupting:
            self._report_failure(_INTERRUPTED)

    def close(self) -> None:
        """Release the connection and the spool after `is_stopped` has become true.

        An attempt in flight closes the connection when it returns. Until then it uses the
        descriptor's number, which the program's next file would otherwise get.
        """
        with self._lock:
            self._is_closed = True
            is_sending = self._is_sending
        if not is_sending:
            self._close_transport()
        self._overflow.close()

    def _close_transport(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def after_fork(self) -> None:
        """Reset in a forked child; pending batches remain the parent's responsibility."""
        if self._transport is not None:
            self._transport.detach_after_fork()
            self._transport = None
        self._overflow.after_fork()
        self._outage.after_fork()
        self._reset()
