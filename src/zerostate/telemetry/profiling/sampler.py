"""The thread that samples the stacks of slow spans."""

import os
import sys
import threading
import weakref
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from logging import Logger
from random import Random
from time import monotonic, perf_counter, process_time, thread_time, time_ns
from typing import Final, NamedTuple, final

from zerostate.clock import Clock, SystemClock
from zerostate.telemetry.profiling.activities import (
    ROLES,
    Activity,
    activities,
    current_owner,
)
from zerostate.telemetry.profiling.known_frames import recognise
from zerostate.telemetry.profiling.skid import GilWait, corrected
from zerostate.telemetry.profiling.stacks import Samples, Sites
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.bits import DEFERRED, SAMPLED
from zerostate.telemetry.recorder.detail import SpanDetail, SpanEvent
from zerostate.telemetry.recorder.open_spans import OpenSpans
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.runtime import native
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    UNSAMPLED_S,
    encode_profile,
)
from zerostate.units import NS_PER_S

THRESHOLD_S: Final = UNSAMPLED_S
"""Age from which a span is sampled."""

INTERVAL_S: Final = 0.01
"""Minimum of the mean time between samples."""

CPU_BUDGET_RATIO: Final = 0.005
"""Share of one core that sampling may use; the interval grows to meet it."""

IDLE_CPU_BUDGET_RATIO: Final = 0.03
"""The budget while the program itself hardly computes, so that samples delay nothing."""

_IDLE_LOAD_RATIO: Final = 0.1

_QUIET_S: Final = 0.2
"""Time without a new span after which the sampler may rest; waking it costs that span a little."""

REST_RATIO: Final = 0.01
"""Interval between samples, as a share of the time for which the program has only waited."""

MAX_REST_S: Final = 1.0

BURST_S: Final = 0.1
"""Unused CPU budget that is saved, so that a short program or an occasional slow span
gets the few hundred samples that make its shares accurate.
"""

_USUAL_MAX_COST_S: Final = 0.002

_BUSY_TICKS: Final = 8
"""Samples for which the latest interrupted computation counts as still being repeated."""

MAX_PROFILES: Final = 4096
"""Spans that hold samples at a time, including ended ones that await export."""

_LATE_S: Final = 0.02
"""Lateness that proves a wait for the GIL; the timers of Windows tick every 16 ms."""

_STALLED_COUNT: Final = 6

_MIN_DELAY_S: Final = 0.001

_BUSY_RATIO: Final = 0.02
"""CPU share below which a thread is not the one for which the sampler waited."""

_THRESHOLD_NS: Final = round(THRESHOLD_S * NS_PER_S)
_HAS_THREAD_CLOCKS: Final = sys.platform == "linux"


@final
class StackSampler:
    """Sampler that charges elapsed time to the stacks of slow spans.

    A stack counts for the current span of its thread or task, and for that span's open
    ancestors. Concurrent stacks of one span share the time equally.
    """

    def __init__(self, logger: Logger, clock: Clock | None = None) -> None:
        self._once = OnceLogger(logger)
        self._clock = clock or SystemClock()
        self._open_spans = OpenSpans()
        self._is_shut_down = False
        self._reset()
        _SAMPLERS.add(self)

    def _reset(self) -> None:
        self._stop: native.Event | None = None
        self._has_started = native.Event()
        self._active_ns = self._clock.monotonic_ns()
        # By span id: a reference would keep `OpenSpans.prune` from removing the span.
        self._samples: dict[int, Samples] = {}
        self._tick = self._busy_tick = 0
        self._sampled_ns = self._cpu_read_ns = self._clock.monotonic_ns()
        self._cpu_ns: Mapping[int, int] = {}

    def watch(self, open_spans: OpenSpans, *, starts_thread: bool = True) -> None:
        """Sample `open_spans`, on a thread that starts with the first span of a process."""
        recognise(*ROLES)
        self._open_spans = open_spans
        open_spans.current_owner = current_owner
        previous = open_spans.on_first_span

        def on_first_span() -> None:
            if previous is not None:
                previous()
            self._start()

        if starts_thread:
            open_spans.on_first_span = on_first_span

    def _start(self) -> None:
        self._has_started.set()
        if self._stop is not None or self._is_shut_down:
            return
        stop = self._stop = native.Event()
        try:
            reference = native.waking_ref(self, self._has_started)
            native.Thread(_run, reference, stop, self._has_started)
        except RuntimeError as error:  # thread limit or interpreter shutdown
            self._once.warn("start", "telemetry: cannot sample stacks: %s", error)

    def shutdown(self) -> None:
        self._is_shut_down = True
        if self._stop is not None:
            self._stop.set()
        self._has_started.set()

    def rest_s(self, *, is_idle: bool) -> float | None:
        """Return the time to add before the next sample, unless a span starts; None is forever.

        Args:
            is_idle: Whether the program has hardly computed since the previous sample.
        """
        now_ns, open_spans = self._clock.monotonic_ns(), self._open_spans
        if self._has_started.is_set() or (open_spans.owners and not is_idle):
            self._has_started.clear()
            self._active_ns = now_ns
        open_spans.expect_span()
        quiet_s = (now_ns - self._active_ns) / NS_PER_S
        if self._is_shut_down or quiet_s < _QUIET_S:
            return 0.0
        if not open_spans.owners:
            return None
        return min(MAX_REST_S, max(0.0, quiet_s * REST_RATIO - INTERVAL_S))

    def sample(self, *, wait: GilWait = GilWait.NONE, deferred_s: float = 0.0) -> float:
        """Take one sample, and return the seconds until the next is due.

        Args:
            wait: How this thread obtained the GIL after the sample was due.
            deferred_s: The latest part of the elapsed time, left to the next sample.
        """
        if reason := _unsupported_runtime():
            self._once.warn("runtime", "telemetry: stacks are not sampled %s", reason)
            self.shutdown()
            return THRESHOLD_S
        try:
            return self._sample(round(deferred_s * NS_PER_S), wait)
        except Exception as exc:  # noqa: BLE001  # thread entry point; logged
            self._once.failed(exc, "sample", "telemetry: cannot sample stacks")
            return THRESHOLD_S

    def _sample(self, deferred_ns: int, wait: GilWait) -> float:
        now_ns = self._clock.monotonic_ns()
        elapsed_ns = max(0, now_ns - deferred_ns - self._sampled_ns)
        self._sampled_ns += elapsed_ns
        owners = self._open_spans.owners.copy()
        spans = {
            span.span_id: span for span in owners if span.bits & (SAMPLED | DEFERRED)
        }
        if not spans:
            return THRESHOLD_S
        cpu_before_ns, self._cpu_ns = self._cpu_ns, _thread_cpu_ns()
        cpu_window_ns, self._cpu_read_ns = max(1, now_ns - self._cpu_read_ns), now_ns
        slow_since_ns = self._clock.wall_ns() - _THRESHOLD_NS
        oldest_ns: int = min(span.start_time for span in spans.values())
        if oldest_ns >= slow_since_ns:
            return min(THRESHOLD_S, (oldest_ns - slow_since_ns) / NS_PER_S) + INTERVAL_S
        self._tick += 1
        running = list(activities(owners.values(), owners))
        cpu_ratios = {
            key: min(1.0, max(0, used_ns - cpu_before_ns.get(key, 0)) / cpu_window_ns)
            for key, used_ns in self._cpu_ns.items()
        }
        estimates = _estimates(running, cpu_ratios, wait)
        is_any_interrupted = any(each.is_interrupted for each in estimates.values())
        if wait is GilWait.FORCED and not is_any_interrupted:
            # An event loop releases and retakes the GIL, which looks like a request.
            wait = GilWait.RELEASED
        for span, group in _by_slow_span(running, spans, slow_since_ns).items():
            samples = self._samples_of(span.span_id, spans)
            if samples is None:
                continue
            share_ns = min(elapsed_ns, slow_since_ns - span.start_time) // len(group)
            for activity in group:
                stacks, cpu_ratio, is_interrupted = estimates[id(activity)]
                if is_interrupted:
                    samples.busy = stacks
                    samples.busy_tick = self._busy_tick = self._tick
                elif self._was_busy(samples, activity, wait) and len(group) == 1:
                    stacks, cpu_ratio = samples.busy, 1.0
                wall_ns = share_ns // len(stacks)
                for sites in stacks:
                    samples.add(sites, wall_ns, round(wall_ns * cpu_ratio))
            samples.count += 1
            samples.latest, samples.latest_tick = group[0].sites, self._tick
        return INTERVAL_S

    def _was_busy(self, samples: Samples, activity: Activity, wait: GilWait) -> bool:
        """Return whether the sample was due near the end of the span's usual computation.

        Python asks for the GIL only after 5 ms, so a loop that computes and then waits
        is seen waiting if the sample was due in the last 5 ms of the computation.
        """
        return (
            samples.alternates_with_busy(activity.sites, self._tick)
            and wait is GilWait.RELEASED
            and self._tick - _BUSY_TICKS <= samples.busy_tick == self._busy_tick
        )

    def _samples_of(
        self, span_id: int, open_spans: Mapping[int, RecordedSpan]
    ) -> Samples | None:
        samples = self._samples.get(span_id)
        if samples is None and len(self._samples) >= MAX_PROFILES:
            # The samples of a span that was dropped before export are never collected.
            ended = [key for key in self._samples.copy() if key not in open_spans]
            for key in ended[: MAX_PROFILES // 4]:
                self._samples.pop(key, None)
        if samples is None and len(self._samples) < MAX_PROFILES:
            samples = self._samples[span_id] = Samples()
        return samples

    def annotate_ended(self, spans: Iterable[object]) -> None:
        """Move the samples of each ended span into an event of that span."""
        if self._samples:
            for span in spans:
                if type(span) is RecordedSpan and (
                    samples := self._samples.pop(span.span_id, None)
                ):
                    self._annotate(span, samples, with_current=False)

    def annotate_copy(self, copy: RecordedSpan, *, is_running: bool) -> None:
        """Add the samples so far to the copy of an open span."""
        if samples := self._samples.get(copy.span_id):
            is_fresh = samples.latest_tick >= self._tick - 1
            self._annotate(copy, samples, with_current=is_running and is_fresh)

    def _annotate(
        self, span: RecordedSpan, samples: Samples, *, with_current: bool
    ) -> None:
        try:
            profile = samples.profile(
                has_cpu=_HAS_THREAD_CLOCKS, with_current=with_current
            )
            attributes = encode_profile(profile)
        except Exception as exc:  # noqa: BLE001  # must not lose the span; logged
            self._once.failed(exc, "encode", "telemetry: cannot encode stack samples")
            return
        detail = span.detail = span.detail or SpanDetail()
        end_ns = span.end_time or time_ns()
        detail.events.append(SpanEvent(PROFILE_EVENT, end_ns, dict(attributes), 0))


class _Estimate(NamedTuple):
    stacks: list[Sites]
    cpu_ratio: float
    is_interrupted: bool


def _estimates(
    running: Sequence[Activity], cpu_ratios: Mapping[int, float], wait: GilWait
) -> dict[int, _Estimate]:
    """Return the estimate of each activity by its `id`."""
    threads = {activity.thread_id for activity in running} - {None}
    estimates = {}
    for activity in running:
        cpu_ratio = cpu_ratios.get(activity.thread_id or 0, 0.0)
        is_busy = cpu_ratio > _BUSY_RATIO if cpu_ratios else len(threads) == 1
        own_wait = wait if is_busy and activity.thread_id is not None else GilWait.NONE
        stacks = corrected(activity.sites, activity.frames, own_wait)
        # An event loop itself has rank 0; its running task is a separate activity.
        is_interrupted = own_wait >= GilWait.FORCED and activity.rank > 0
        estimates[id(activity)] = _Estimate(stacks, cpu_ratio, is_interrupted)
    return estimates


def _by_slow_span(
    running: Iterable[Activity], spans: Mapping[int, RecordedSpan], slow_since_ns: int
) -> dict[RecordedSpan, list[Activity]]:
    """Return the activities of the highest rank within each slow span."""
    groups: dict[RecordedSpan, list[Activity]] = {}
    for activity in running:
        span = spans.get(activity.span.span_id)
        while span is not None:
            if span.start_time < slow_since_ns:
                group = groups.get(span)
                if group is None or activity.rank > group[0].rank:
                    groups[span] = [activity]
                elif activity.rank == group[0].rank:
                    group.append(activity)
            span = spans.get(span.parent_id)
    return groups


def _thread_cpu_ns() -> dict[int, int]:
    times: dict[int, int] = {}
    if sys.platform == "linux":
        from time import clock_gettime_ns  # noqa: PLC0415  # not on Windows

        for thread in list(threading._active.values()):  # type: ignore[attr-defined]  # noqa: SLF001  # `enumerate` takes a lock, which a fork could inherit
            # Linux's clock id for a thread. `pthread_getcpuclockid` can crash if the
            # thread has exited, whereas this fails with EINVAL.
            with suppress(OSError, TypeError):
                times[thread.ident] = clock_gettime_ns(~thread.native_id << 3 | 6)
    return times


def _blocking_count() -> int:
    """Return how often this thread has blocked, or 0 if the system does not count it."""
    count = 0
    if sys.platform == "linux":
        import resource  # noqa: PLC0415  # not on Windows

        count = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
    return count


def _gil_wait(blocked: int | None, late_s: float) -> GilWait:
    if blocked is None:
        return GilWait.STALLED if late_s > _LATE_S else GilWait.NONE
    # The sampler blocks for the timer, for the GIL, and again after each request for it.
    # Unlike lateness, this count does not depend on the machine's load.
    if blocked >= _STALLED_COUNT:
        return GilWait.STALLED
    return GilWait(min(max(0, blocked - 1), GilWait.FORCED))


def _unsupported_runtime() -> str:
    if library := native.green_library():
        return f"under {library.__name__}"
    if not getattr(sys, "_is_gil_enabled", lambda: True)():
        return "without the GIL"
    return ""


@final
class CpuBudget:
    """Token bucket that limits the sampler's CPU time to `CPU_BUDGET_RATIO`."""

    def __init__(self) -> None:
        self._credit_s = BURST_S
        self._cost_s = 0.0

    def delay_s(
        self, cost_s: float, wanted_s: float, *, is_idle: bool = False
    ) -> float:
        """Charge the cost of a sample, and return the time until the next."""
        # Limited, so that a garbage collection on this thread causes no long gap.
        self._cost_s = min(cost_s, max(_USUAL_MAX_COST_S, 4 * self._cost_s))
        self._credit_s -= self._cost_s
        ratio = IDLE_CPU_BUDGET_RATIO if is_idle else CPU_BUDGET_RATIO
        # Even saved budget is not spent faster than in an idle program.
        least_s = max(wanted_s, self._cost_s / IDLE_CPU_BUDGET_RATIO)
        delay_s = max(least_s, -self._credit_s / ratio)
        self._credit_s = min(BURST_S, self._credit_s + delay_s * ratio)
        return delay_s

    def refill(self, rested_s: float) -> None:
        self._credit_s = min(BURST_S, self._credit_s + rested_s * IDLE_CPU_BUDGET_RATIO)


def _run(
    reference: "weakref.ref[StackSampler]",
    stop: native.Event,
    has_started: native.Event,
) -> None:
    budget, jitter = CpuBudget(), Random()  # noqa: S311  # not a secret
    delay_s, period_s = 0.0, INTERVAL_S
    clocks_s = monotonic(), process_time(), thread_time()
    while True:
        due_s, count = monotonic() + delay_s, _blocking_count()
        if stop.wait(delay_s) or (sampler := reference()) is None:
            return
        late_s = max(0.0, monotonic() - due_s)
        wait = _gil_wait(_blocking_count() - count if count else None, late_s)
        # The schedule continues through a long wait. Restarting it afterwards would tie
        # the samples to the rhythm of the program.
        deferred_s = late_s % period_s
        started_s = perf_counter()
        wanted_s = sampler.sample(wait=wait, deferred_s=deferred_s)
        before_s, clocks_s = clocks_s, (monotonic(), process_time(), thread_time())
        wall_s, cpu_s, own_s = (a - b for a, b in zip(clocks_s, before_s, strict=True))
        if os.name == "nt":
            # Windows counts CPU time in ticks of 16 ms, and so misses most samples.
            own_s = perf_counter() - started_s
        # Without a wait, the first interval is too short to tell.
        is_idle = delay_s > 0 and cpu_s - own_s < wall_s * _IDLE_LOAD_RATIO
        period_s = budget.delay_s(own_s, wanted_s, is_idle=is_idle)
        delay_s = max(_MIN_DELAY_S, period_s * jitter.uniform(0.5, 1.5) - deferred_s)
        rest_s = sampler.rest_s(is_idle=is_idle)
        del sampler  # so that an unused provider can be collected
        if rest_s != 0:
            has_started.wait(rest_s)
            budget.refill(monotonic() - clocks_s[0])


_SAMPLERS: Final["weakref.WeakSet[StackSampler]"] = weakref.WeakSet()


def _after_fork_in_child() -> None:
    for sampler in list(_SAMPLERS):
        sampler._reset()  # noqa: SLF001  # the same module


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
