"""Periodic reporting of the spans that stay open for more than a few seconds."""

import os
import weakref
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from logging import Logger
from typing import TYPE_CHECKING, Final, final

from opentelemetry.context import _SUPPRESS_INSTRUMENTATION_KEY, attach, set_value
from opentelemetry.trace import Span, TracerProvider

from zerostate.clock import Clock, SystemClock
from zerostate.telemetry.export import DestinationConfig
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.bits import DEFERRED
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.open_span_copy import abridge, copy_open_span
from zerostate.telemetry.recorder.open_spans import OpenSpans
from zerostate.telemetry.recorder.redaction import Redactor
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.recorder.wire import delimited, key_values
from zerostate.telemetry.running_spans.heartbeats import (
    HeartbeatSender,
    encode_heartbeat,
)
from zerostate.telemetry.runtime import native
from zerostate.telemetry.sanitising import Sanitiser
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from opentelemetry.util.types import AnyValue

    from zerostate.telemetry.profiling import StackSampler

FIRST_HEARTBEAT_S: Final = 2
"""Age at which a span is first reported."""

INTERVAL_S: Final = 5
"""Time between the heartbeats of a span."""

SCAN_INTERVAL_S: Final = 1.0

MAX_REPORTED_SPANS: Final = 1000
"""Spans reported at a time, oldest first. Bounds the cost in a server with many
long-lived connections."""

MAX_HEARTBEAT_BYTES: Final = 64 * 1024
"""Encoded size above which a span is reported with only its short attributes."""

MAX_FORWARDED: Final = 256
"""Heartbeats of other processes that may await the next scan; the oldest are dropped."""


@final
class RunningSpanReporter:
    """Reporter that scans a provider's open spans on a daemon thread.

    The thread starts with the first span, also in a forked child, and sleeps while none is open.

    Args:
        destinations: Logs destinations.
        is_forced: Report to receivers that are not ZeroState stacks, too.
        stack_sampler: Adds its samples to each report.
    """

    def __init__(
        self,
        provider: RecorderProvider,
        destinations: Sequence[DestinationConfig],
        sanitiser: Sanitiser | None,
        logger: Logger,
        *,
        is_forced: bool = False,
        clock: Clock | None = None,
        stack_sampler: "StackSampler | None" = None,
    ) -> None:
        self._stack_sampler = stack_sampler
        self._provider = provider
        self._sanitiser = sanitiser
        self._logger = logger
        self._once = OnceLogger(logger)
        self._clock = clock or SystemClock()
        self._senders = [
            HeartbeatSender(
                destination,
                self._log_resource,
                self._clock,
                logger,
                is_forced=is_forced,
            )
            for destination in destinations
        ]
        self._is_shut_down = False
        self._reset()
        provider.open_spans.on_first_span = self._start
        _REPORTERS[provider.open_spans] = weakref.ref(self)

    def _reset(self) -> None:
        self._stop: native.Event | None = None
        self._has_work = native.Event()
        self._scanning = native.new_lock()
        self._encoder: SpanEncoder | None = None
        self._forwarded: deque[bytes] = deque(maxlen=MAX_FORWARDED)
        self._announced: deque[RecordedSpan] = deque(maxlen=MAX_REPORTED_SPANS)
        self._reported: dict[int, tuple[RecordedSpan, int]] = {}
        """Each reported span and the monotonic time of its next heartbeat, by `id`."""

    def _start(self) -> None:
        self._has_work.set()
        if self._stop is not None or self._is_shut_down:
            return
        stop = self._stop = native.Event()
        try:
            native.Thread(_run, native.waking_ref(self, self._has_work), stop)
        except RuntimeError as error:  # thread limit or interpreter shutdown
            self._logger.warning("telemetry: cannot report running spans: %s", error)

    def next_work(self) -> native.Event:
        """Return an event that is set once a scan may find anything."""
        self._has_work.clear()
        open_spans = self._provider.open_spans
        open_spans.expect_span()
        if open_spans.owners or self._reported or self._forwarded or self._is_shut_down:
            self._has_work.set()
        return self._has_work

    def scan(self) -> None:
        """Send the heartbeats that are due, and a stop event for each ended span."""
        try:
            with self._scanning:
                self._scan()
        except Exception as exc:  # noqa: BLE001  # thread entry point; logged
            self._once.failed(exc, "scan", "telemetry: cannot report running spans")

    def _scan(self) -> None:
        open_spans = self._provider.open_spans
        open_spans.prune(also_held=self._reported.keys())
        now_ns, monotonic_ns = self._clock.wall_ns(), self._clock.monotonic_ns()
        spans = [self._announced.popleft() for _ in range(len(self._announced))]
        spans = [span for span in spans if span.end_time is None]
        spans += _sampled(open_spans, now_ns - FIRST_HEARTBEAT_S * NS_PER_S)
        if not (spans or self._reported or self._forwarded):
            return
        senders = [sender for sender in self._senders if sender.is_enabled()]
        records = [self._forwarded.popleft() for _ in range(len(self._forwarded))]
        if not senders:
            return
        previous, self._reported = self._reported, {}
        for span in spans[:MAX_REPORTED_SPANS]:
            _, due_ns = previous.pop(id(span), (span, 0))
            if due_ns <= monotonic_ns:
                records += self._heartbeat(span, now_ns)
                due_ns = monotonic_ns + INTERVAL_S * NS_PER_S
            self._reported[id(span)] = span, due_ns
        for span, due_ns in previous.values():
            if span.end_time is not None:
                records += self._heartbeat(span, now_ns)
            elif span in open_spans.owners:
                self._reported[id(span)] = span, due_ns
        if records:
            for sender in senders:
                sender.send(records)

    def _heartbeat(self, span: RecordedSpan, now_ns: int) -> list[bytes]:
        if self._encoder is None:
            self._encoder = SpanEncoder(
                self._provider.resource_attributes,
                sanitise=self._sanitiser,
                logger=self._logger,
                count_truncated=lambda _: None,  # counted when the span ends
            )
        is_ended = span.end_time is not None
        copy = copy_open_span(span, now_ns)
        if span.bits & DEFERRED:
            copy = span.local_trace.as_exported(copy)
        if self._stack_sampler is not None:
            self._stack_sampler.annotate_copy(copy, is_running=not is_ended)
        traces = self._encoder.encode([copy]).payload
        if len(traces) > MAX_HEARTBEAT_BYTES:
            abridge(copy)
            traces = self._encoder.encode([copy]).payload
        if not traces:
            return []
        return [encode_heartbeat(traces, now_ns, INTERVAL_S, is_ended=is_ended)]

    def _log_resource(self) -> bytes:
        # The heartbeat's body has the complete resource.
        name = self._provider.resource_attributes.get("service.name")
        resource: Mapping[str, AnyValue] = Redactor(self._sanitiser).attributes(
            {"service.name": name}
        )
        return delimited(b"\x0a", key_values(b"\x0a", resource))

    def forward(self, traces: bytes, interval_s: float) -> None:
        self._forwarded.append(
            encode_heartbeat(traces, self._clock.wall_ns(), interval_s)
        )
        self._start()

    def announce(self, span: RecordedSpan) -> None:
        self._announced.append(span)
        # The periodic scan may be a second away, and a probe may block the caller.
        with suppress(RuntimeError):  # thread limit: the periodic scan reports the span
            native.Thread(_scan_once, self)

    def shutdown(self, timeout_s: float) -> None:
        """Send the pending stop events and stop. Spans that are still open expire."""
        self._is_shut_down = True
        if self._stop is not None:
            self._stop.set()
        self._has_work.set()
        # Skipped during a scan, which may be blocked in a probe.
        if self._scanning.acquire(blocking=False):
            try:
                now_ns = self._clock.wall_ns()
                ended = [
                    s for s, _ in self._reported.values() if s.end_time is not None
                ]
                self._reported = {}
                records = [r for span in ended for r in self._heartbeat(span, now_ns)]
                for sender in self._senders:
                    sender.send(records)
            finally:
                self._scanning.release()
        for sender in self._senders:
            sender.shutdown(timeout_s / len(self._senders))


def forward_heartbeat(
    provider: TracerProvider, payload: bytes, interval_s: float = INTERVAL_S
) -> None:
    """Report another process's running spans to the destinations of `provider`.

    Never blocks. Does nothing unless `provider` reports its own running spans.

    Args:
        payload: A serialised ``TracesData``, which is sent unchanged. Each span ends at
            the time of its snapshot.
        interval_s: Time until the next report of the same spans.
    """
    open_spans = getattr(provider, "open_spans", None)
    if isinstance(open_spans, OpenSpans):
        reference = _REPORTERS.get(open_spans)
        if reference is not None and (reporter := reference()) is not None:
            reporter.forward(payload, interval_s)


def announce_span(span: Span) -> None:
    """Send the first heartbeat of an open span now, instead of at `FIRST_HEARTBEAT_S`.

    Never blocks. Does nothing unless the span's provider reports its running spans.
    """
    if isinstance(span, RecordedSpan) and span.is_kept():
        for open_spans, reference in list(_REPORTERS.items()):
            if span in open_spans.owners and (reporter := reference()) is not None:
                reporter.announce(span)


def _sampled(open_spans: OpenSpans, started_by_ns: int) -> list[RecordedSpan]:
    return [
        span
        for span in open_spans.spans()
        if span.start_time <= started_by_ns and span.is_kept() and span.end_time is None
    ]


def _scan_once(reporter: RunningSpanReporter) -> None:
    attach(set_value(_SUPPRESS_INSTRUMENTATION_KEY, True))
    reporter.scan()


def _run(reference: "weakref.ref[RunningSpanReporter]", stop: native.Event) -> None:
    attach(set_value(_SUPPRESS_INSTRUMENTATION_KEY, True))
    while not stop.wait(SCAN_INTERVAL_S) and (reporter := reference()) is not None:
        reporter.scan()
        has_work = reporter.next_work()
        del reporter  # so that an unused provider can be collected
        has_work.wait()


_REPORTERS: Final[
    "weakref.WeakKeyDictionary[OpenSpans, weakref.ref[RunningSpanReporter]]"
] = weakref.WeakKeyDictionary()


def _after_fork_in_child() -> None:
    for reference in list(_REPORTERS.values()):
        if (reporter := reference()) is not None:
            reporter._reset()  # noqa: SLF001  # the same module


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
