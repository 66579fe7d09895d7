"""State machine test: every span is accounted for exactly once in any order of events."""

import contextlib
import shutil
import tempfile
from collections import deque

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from kit.export.fakes import LOGGER, FakeTarget, destination, encode
from zerostate.telemetry.export import (
    DropReason,
    RetryConfig,
    SpanLedger,
    SpoolConfig,
)
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    Outcome,
    PermanentFailure,
    RetryableFailure,
)
from zerostate.telemetry.export.delivery import DeliveryWorker
from zerostate.testing.clocks import FakeClock
from zerostate.units import NS_PER_S

CAPACITY = 20

outcomes: st.SearchStrategy[Outcome] = st.one_of(
    st.just(ExportSuccess()),
    st.builds(ExportSuccess, st.integers(0, 5)),
    st.just(PermanentFailure("400")),
    st.just(RetryableFailure("503")),
    st.builds(RetryableFailure, st.just("429"), retry_after_s=st.floats(0, 60)),
)


class LedgerMachine(RuleBasedStateMachine):
    """A pipeline without threads, with one spooling and one non-spooling destination."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = tempfile.mkdtemp(prefix="zerostate-test-")
        self.clock = FakeClock()
        self.ledger = SpanLedger()
        self.queue: deque[object] = deque()
        self.ledger.watch(self.queue, CAPACITY)
        self.targets = [FakeTarget(), FakeTarget()]
        self.deliveries = [self._delivery(0), self._delivery(1)]
        self.ended = 0

    def _delivery(self, number: int) -> DeliveryWorker:
        spool = SpoolConfig(directory=self.directory, max_bytes=300)
        config = destination(
            self.targets[number],
            f"d{number}",
            max_pending_bytes=100,
            max_request_bytes=100,
            retry=RetryConfig(initial_s=1, max_s=4, max_elapsed_s=3),
            spool=spool if number else None,
        )
        return DeliveryWorker(
            config,
            self.ledger.account(config.name, "fake_exporter", ("", 0)),
            clock=self.clock,
            logger=LOGGER,
            jitter=lambda: 1.0,
            max_batch_spans=8,
        )

    @rule(count=st.integers(1, 10))
    def end_spans(self, count: int) -> None:
        for _ in range(count):
            self.ledger.started()
            self.ledger.ended()
            self.ended += 1
            if len(self.queue) < CAPACITY:
                self.queue.append(self.ended)
            else:
                self.ledger.dropped_queue_full()

    @rule(count=st.integers(1, 10), bad=st.integers(0, 2))
    def encode_batch(self, count: int, bad: int) -> None:
        spans = self.ledger.take(count)
        bad = min(bad, len(spans))
        if bad:
            self.ledger.not_encoded(bad, DropReason.ENCODING)
        good = spans[bad:]
        if good:
            self.ledger.encoded(len(good))
            for delivery in self.deliveries:
                delivery.offer(encode(good).payload, len(good))

    @rule(which=st.integers(0, 1), script=st.lists(outcomes, max_size=3))
    def script_outcomes(self, which: int, script: list[Outcome]) -> None:
        self.targets[which].outcomes.extend(script)

    @rule(which=st.integers(0, 1))
    def step_delivery(self, which: int) -> None:
        self.deliveries[which].step()

    @rule(which=st.integers(0, 1))
    def flush(self, which: int) -> None:
        self.deliveries[which].skip_backoff()

    @rule(seconds=st.floats(0, 30))
    def advance_clock(self, seconds: float) -> None:
        self.clock.advance(seconds)

    @rule(which=st.integers(0, 1))
    def drain(self, which: int) -> None:
        self.deliveries[which].drain(self.clock.monotonic_ns() + 5 * NS_PER_S)

    @rule(which=st.integers(0, 1))
    def abandon(self, which: int) -> None:
        self.deliveries[which].abandon()

    @invariant()
    def every_span_is_accounted_for(self) -> None:
        snapshot = self.ledger.snapshot()
        assert snapshot.ended == self.ended
        assert snapshot.imbalance() == {}
        for at in snapshot.destinations.values():
            assert min(at.exported, at.queued, at.spooled, at.inflight) >= 0
            assert min(at.dropped.values(), default=0) >= 0
            assert at.pending_bytes <= 100

    def teardown(self) -> None:
        for delivery in self.deliveries:
            with contextlib.suppress(OSError):
                delivery.close()
        shutil.rmtree(self.directory)


LedgerMachine.TestCase.settings = settings(
    max_examples=40, stateful_step_count=30, deadline=None
)
TestLedger = LedgerMachine.TestCase
