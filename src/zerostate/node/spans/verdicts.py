"""Sampling by outcome for tasks, whose spans wait until their requester has decided.

The rules and budgets are the library's. The decisions are made on the event loop instead
of the library's thread, because they release the spans to `OwnExport` and the journal.
"""

from collections.abc import Callable
from time import time_ns
from typing import Final, final

import trio

from zerostate.node.spans import limits
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.bits import DEFERRED
from zerostate.telemetry.recorder.deferred.local_trace import LocalTrace
from zerostate.telemetry.recorder.deferred.local_traces import (
    MAX_HELD_BYTES,
    MAX_WAIT_S,
    SWEEP_INTERVAL_S,
    LocalTraces,
)
from zerostate.telemetry.recorder.deferred.reasons import Reason
from zerostate.trace_analysis.reading.partial_traces import PARTIAL_KEY

SETTLE_S: Final = 2.0
"""Time for which a sampled task awaits its members' last reports, which may change its weight."""

SPAN_BYTES: Final = 1_024
"""Estimated memory of one of this peer's spans."""


@final
class HeldWork:
    """The spans that share one verdict: a requester's task, or a member's part in one.

    Args:
        is_task: Whether this peer is the requester. All later spans then follow the
            verdict, and an unsampled task waits for late reasons.
        is_whole: Whether no other process has dropped a part of the trace.
        reason: A reason that is known in advance.

    Attributes:
        local: Set by the first span.
    """

    local: LocalTrace

    def __init__(
        self,
        verdicts: "Verdicts",
        *,
        is_task: bool = False,
        is_whole: bool = False,
        reason: Reason = Reason.NONE,
    ) -> None:
        self.verdicts: Final = verdicts
        self.is_task: Final = is_task
        self.is_whole: Final = is_whole
        self._first_reason: Final = reason
        self._is_empty = True
        self.started_s: Final = trio.current_time()
        self.ended_s: float | None = None
        self.on_keep: Final[list[Callable[[], None]]] = []
        self.returned_bytes = 0

    def of(self, span: RecordedSpan, parent: LocalTrace | None) -> LocalTrace:  # noqa: ARG002  # a protocol
        """Return the local trace of a new span; see `LocalTraces.of`."""
        if self._is_empty:
            self._is_empty = False
            self.local = LocalTrace(self, span)
            self.local.note(self._first_reason)
            self.verdicts.add(self)
            return self.local
        verdict = self.local.verdict
        if self.is_task or verdict is None or verdict.reason:
            return self.local
        return HeldWork(self.verdicts).of(span, None)

    def on_end(self, _local: LocalTrace) -> None:
        self.verdicts.on_end(self)

    def decide(self, _local: LocalTrace, reason: Reason) -> None:
        self.verdicts.decide(self, reason)

    def when_kept(self, callback: Callable[[], None], size_bytes: int = 0) -> None:
        """Call `callback`, which holds `size_bytes`, once the work is kept, or never."""
        if self.local.verdict is None:
            self.on_keep.append(callback)
            self.returned_bytes += size_bytes
        elif self.local.verdict.is_kept:
            callback()


def work_of(span: object) -> HeldWork | None:
    """Return the work whose verdict `span` follows, unless the library decides it."""
    if isinstance(span, RecordedSpan) and span.bits & DEFERRED:
        owner = span.local_trace.owner
        return owner if isinstance(owner, HeldWork) else None
    return None


@final
class Verdicts:
    """Decides held work. A peer that does not sample by outcome follows the sampled flag."""

    def __init__(self, provider: RecorderProvider) -> None:
        self._provider: Final = provider
        self._is_by_outcome: Final = provider.local_traces is not None
        core = provider.get_tracer(__name__).core
        self._rules: Final = provider.local_traces or LocalTraces(core)
        self._pending: Final[dict[HeldWork, None]] = {}
        self._has_work = trio.Event()
        self._is_closed = False

    def add(self, work: HeldWork) -> None:
        self._pending[work] = None
        self._has_work.set()

    def on_end(self, work: HeldWork) -> None:
        """Decide work whose spans have all ended, unless a reason may still arrive."""
        local = work.local
        if work.is_task and local.verdict and local.verdict.reason:
            # It was kept while it ran, so its root would wait for the next batch.
            local.release(local.verdict)
            self._provider.force_flush(0)
        # Later spans, such as those of a deferred payment, do not make a task slow.
        if work.ended_s is None:
            work.ended_s = trio.current_time()
            local.note(self._rules.conclude(local))
        if local.reason or self._is_closed or not work.is_task:
            self.decide(work)

    def review(self, work: HeldWork) -> None:
        """Decide work now if it has had an error, or is already slow."""
        reason = work.local.reason
        if work.ended_s is None:
            # Slowness is not noted, or the duration of such tasks would never be learned.
            reason = self._rules.reason(work.local, time_ns())
        if reason:
            self.decide(work, reason)

    def decide(self, work: HeldWork, reason: Reason = Reason.NONE) -> None:
        """Give a verdict for at least `reason`, unless there is one."""
        if work in self._pending:
            if not self._is_by_outcome:
                reason = work.local.reason = Reason.NONE
            self._release(work, reason)

    def interrupt(self, work: HeldWork) -> None:
        """Keep the rest of running work, because its requester stops and will resume it."""
        verdict = work.local.verdict
        if verdict is None or not verdict.reason:
            self._release(work, Reason.FAILED)

    def _release(self, work: HeldWork, reason: Reason) -> None:
        self._pending.pop(work, None)
        verdict = self._rules.verdict(work.local, reason)
        if work.is_whole and (state := verdict.trace_state) and PARTIAL_KEY in state:
            verdict = verdict._replace(trace_state=state.delete(PARTIAL_KEY))
        work.local.verdict = verdict
        work.local.release(verdict)
        for callback in work.on_keep if verdict.is_kept else ():
            callback()
        work.on_keep.clear()
        if work.is_task and verdict.reason:
            # Its requester is about to follow the link to this trace.
            self._provider.force_flush(0)

    def sweep(self) -> None:
        """Decide the work that has a reason to be kept, or that can wait no longer."""
        now_s, held_bytes = trio.current_time(), 0
        for work in reversed(list(self._pending)):
            self.review(work)
            local = work.local
            held_bytes += len(local.held) * SPAN_BYTES + work.returned_bytes
            is_full = held_bytes > MAX_HELD_BYTES
            if work.ended_s is None:
                if is_full or now_s - work.started_s >= MAX_WAIT_S:
                    self.decide(work, Reason.SLOW)
                continue
            wait_s = SETTLE_S if local.is_sampled else limits.LINGER_S
            if is_full or now_s - work.ended_s >= wait_s:
                self.decide(work)

    async def run(self) -> None:
        while True:
            await self._has_work.wait()
            await trio.sleep(SWEEP_INTERVAL_S)
            self.sweep()
            if not self._pending:
                self._has_work = trio.Event()

    def close(self) -> None:
        """Decide the tasks, because this peer is stopping."""
        self._is_closed = True
        for work in list(self._pending):
            if work.is_task and not work.local.has_entry_ended:
                self.interrupt(work)
            elif work.is_task:
                self.decide(work)
