"""The decisions about a provider's local traces, and the limits of their wait."""

import os
import weakref
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, final

from zerostate.clock import Clock, SystemClock
from zerostate.telemetry.recorder.bits import DEFERRED, ENTRY, WORK
from zerostate.telemetry.recorder.core import RecorderCore
from zerostate.telemetry.recorder.deferred.local_trace import (
    SAMPLED_IN,
    SAMPLED_OUT,
    LocalTrace,
    Verdict,
)
from zerostate.telemetry.recorder.deferred.reasons import Reason
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.telemetry.recorder.span_size import span_bytes
from zerostate.telemetry.runtime import native
from zerostate.telemetry.sampling.budget import Budget
from zerostate.telemetry.sampling.durations import UsualDurations
from zerostate.telemetry.sampling.otel_state import (
    NO_STATE,
    RANDOMNESS_MASK,
    otel_state,
    with_otel_state,
)
from zerostate.telemetry.tracestate import W3CTraceState
from zerostate.trace_analysis.reading.partial_traces import PARTIAL_KEY, PARTIAL_VALUE
from zerostate.units import NS_PER_S

SWEEP_INTERVAL_S: Final = 0.5
"""Short enough that slow work is usually kept before its first heartbeat."""

MAX_WAIT_S: Final = 30
"""Work that still runs after this time counts as slow, because it may yet fail."""

MAX_HELD_BYTES: Final = 32 << 20
"""As much as the export queue may hold. Beyond it, the oldest work counts as slow."""

MAX_PENDING: Final = 20_000
"""The local traces that may wait, which is as many as the registry of open spans holds."""

MAX_FAILED_MESSAGES: Final = 10_000
"""The messages whose retries are awaited, in about 1 MB. Beyond that, all are forgotten."""


@dataclass(slots=True)
class _Wait:
    """What the sweeps have seen of a pending local trace."""

    since_ns: int
    measured_count: int = 0
    size_bytes: int = 0
    is_abandoned: bool = False


@final
class LocalTraces:
    """Decides each local trace when it ends, or earlier if it is slow or has failed.

    Work is kept if its trace's randomness reaches a threshold: that of the head sampler,
    or that of the budget for its reason if that is lower. Neither depends on the randomness,
    so the recorded probability is exact. A daemon thread sweeps the running work.
    """

    def __init__(self, core: RecorderCore, clock: Clock | None = None) -> None:
        self._core = core
        self._clock = clock or SystemClock()
        self._durations = UsualDurations()
        self._budgets = {reason: Budget(self._clock) for reason in Reason}
        self._failed_senders: set[int] = set()
        self._pending: dict[LocalTrace, bool] = {}
        self._reset()
        _INSTANCES.add(self)

    def _reset(self) -> None:
        self._waits: dict[LocalTrace, _Wait] = {}
        self._is_idle = True
        self._has_thread = False
        self._has_work = native.Event()

    def of(self, span: RecordedSpan, parent: LocalTrace | None) -> LocalTrace:
        """Return the local trace of a new span, given its parent's if that has been decided.

        Work that was kept while it ran stays whole, as long as the budget lasts.
        """
        verdict = None if parent is None else parent.verdict
        if parent and verdict and verdict.reason:
            budget = self._budgets[verdict.reason]
            if not span.bits & WORK and budget.has_room(1):
                budget.offer(1)
                return parent
        local = LocalTrace(self, span)
        if local.sender_id in self._failed_senders:
            local.note(Reason.ERROR)
        self._pending[local] = True
        if self._is_idle:
            self._wake()
        return local

    def on_end(self, local: LocalTrace) -> None:
        self.decide(local, self.conclude(local))

    def conclude(self, local: LocalTrace) -> Reason:
        """Return the reason to keep work whose spans have all ended, and learn its duration."""
        if local.sender_id and local.reason is Reason.FAILED:
            self._expect_retry(local.sender_id)
        # Errors are often fast, and would make the recovered operation look slow.
        if local.reason or not local.has_entry_ended:
            return self.reason(local, local.end_ns)
        usual = self._durations.of(local.name + local.variant)
        is_slow = local.end_ns - local.start_ns > usual.limit_ns
        usual.observe(local.start_ns, local.end_ns)
        if local.variant:
            # This limit applies to running work until its variant is known.
            self._durations.of(local.name).observe(local.start_ns, local.end_ns)
        return Reason.SLOW if is_slow else local.reason

    def decide(self, local: LocalTrace, reason: Reason) -> None:
        """Give a verdict for at least `reason`, unless another thread does or has."""
        if not self._pending.pop(local, False):
            return
        verdict = local.verdict = self.verdict(local, reason)
        local.release(verdict)

    def verdict(self, local: LocalTrace, reason: Reason) -> Verdict:
        """Return the fate of `local` for at least `reason`, and charge its budget."""
        if not (reason or local.reason):
            return SAMPLED_IN if local.is_sampled else SAMPLED_OUT
        reason = max(reason, local.reason)
        threshold = self._budgets[reason].offer(len(local.held) or 1)
        head = otel_state(local.trace_state) if local.trace_state else NO_STATE
        randomness = head.randomness
        if randomness is None:
            randomness = local.trace_id & RANDOMNESS_MASK
        state = local.trace_state
        if local.is_sampled:
            # Without a threshold, another SDK has sampled it, and it stands only for itself.
            threshold = min(threshold, head.threshold or 0)
        elif randomness >= threshold:
            state = W3CTraceState(checked={PARTIAL_KEY: PARTIAL_VALUE, **(state or {})})
        else:
            return SAMPLED_OUT
        state = with_otel_state(state, head._replace(threshold=threshold))
        certain = Reason.NONE if threshold else reason
        return Verdict(is_kept=True, reason=certain, trace_state=state)

    def _expect_retry(self, sender_id: int) -> None:
        """Keep the next deliveries of a message, without which its job would seem to have failed."""
        if len(self._failed_senders) >= MAX_FAILED_MESSAGES:
            self._failed_senders = set()
        self._failed_senders.add(sender_id)

    def reason(self, local: LocalTrace, until_ns: int) -> Reason:
        """Return the reason to keep work that has run until the given time."""
        limit_ns = self._durations.of(local.name + local.variant).limit_ns
        if until_ns - local.start_ns > limit_ns:
            return max(local.reason, Reason.SLOW)
        return local.reason

    def sweep(self) -> None:
        """Decide the running work that has a reason to be kept, or that can wait no longer."""
        running = self._running()
        now_ns, monotonic_ns = self._clock.wall_ns(), self._clock.monotonic_ns()
        waits = self._waits = {
            local: self._waits.get(local) or _Wait(monotonic_ns)
            for local in self._pending.copy()
        }
        held_bytes = 0
        for position, (local, wait) in enumerate(reversed(waits.items())):
            # A span leaves the registry just before it is added, so one sweep proves nothing.
            if wait.is_abandoned and local not in running:
                # A full registry also omits spans that are still running.
                reason = self.reason(local, local.end_ns)
                self.decide(local, reason if local.has_entry_ended else Reason.SLOW)
                continue
            wait.is_abandoned = local not in running
            held_bytes += _measured_bytes(local, wait)
            is_overdue = monotonic_ns - wait.since_ns >= MAX_WAIT_S * NS_PER_S
            if is_overdue or held_bytes > MAX_HELD_BYTES or position >= MAX_PENDING:
                self.decide(local, Reason.SLOW)
            elif not wait.is_abandoned:
                self._keep_if_certain(local, self.reason(local, now_ns))

    def _keep_if_certain(self, local: LocalTrace, reason: Reason) -> None:
        # Otherwise it waits, because a later failure would have another budget.
        if reason and self._budgets[reason].has_room(len(local.held) + 1):
            self.decide(local, reason)

    def _running(self) -> set[LocalTrace]:
        """Return the local traces with a span that can still end, and update their names."""
        open_spans = self._core.open_spans
        open_spans.prune()
        running = set()
        for span in open_spans.spans():
            if span.bits & DEFERRED:
                running.add(local := span.local_trace)
                if span.bits & ENTRY:
                    local.name = span.name
        return running

    def flush(self) -> None:
        """Decide all work now. It counts as slow, because it may yet fail."""
        for local in self._pending.copy():
            self.decide(local, Reason.SLOW)

    def _wake(self) -> None:
        self._is_idle = False
        self._has_work.set()
        if not self._has_thread:
            self._has_thread = True
            # At the thread limit, work is still decided when it ends or grows too large.
            with suppress(RuntimeError):
                native.Thread(_run, native.waking_ref(self, self._has_work))

    def sweep_safely(self) -> native.Event:
        """Sweep, and return an event that is set once another sweep may find anything."""
        try:
            self.sweep()
        except Exception as exc:  # noqa: BLE001  # thread entry point; logged
            self._core.once.failed(
                exc, "sweep", "telemetry: cannot sample running work"
            )
        self._has_work.clear()
        self._is_idle = True
        if self._pending:
            self._wake()
        else:
            self._waits = {}
        return self._has_work

    def forget_inherited(self) -> None:
        """Leave the pending work to the parent of this forked process."""
        for local in self._pending:
            local.held.clear()
            local.verdict = SAMPLED_IN if local.is_sampled else SAMPLED_OUT
        self._pending.clear()
        self._reset()


def _measured_bytes(local: LocalTrace, wait: _Wait) -> int:
    added = local.held[wait.measured_count :]
    wait.measured_count += len(added)
    wait.size_bytes += sum(map(span_bytes, added))
    return wait.size_bytes


def _run(reference: "weakref.ref[LocalTraces]") -> None:
    never = native.Event()
    while not never.wait(SWEEP_INTERVAL_S) and (traces := reference()) is not None:
        has_work = traces.sweep_safely()
        del traces  # so that an unused provider can be collected
        has_work.wait()


_INSTANCES: Final["weakref.WeakSet[LocalTraces]"] = weakref.WeakSet()


def _after_fork_in_child() -> None:
    for traces in list(_INSTANCES):
        traces.forget_inherited()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
