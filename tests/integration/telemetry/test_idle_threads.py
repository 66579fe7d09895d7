"""The library's threads sleep while there is no span, and the next span wakes them."""

import gc
import logging
import queue
import sys

import pytest

from kit.export.bench import pipeline_to
from kit.export.fakes import FakeTarget, FakeTransport, Limits, destination, put_all
from zerostate.telemetry.export import SpanLedger
from zerostate.telemetry.export.drop_report import REPORT_EVERY_S
from zerostate.telemetry.profiling import StackSampler, sampler
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.running_spans import running
from zerostate.telemetry.runtime import native
from zerostate.telemetry.sampling import AlwaysOn

LOGGER = logging.getLogger("test.idle")
TIMEOUT_S = 30


@pytest.fixture
def sleepers(monkeypatch):
    """Return a queue that receives each new thread when it starts a long, effective wait."""
    found, wait = queue.SimpleQueue(), native.Event.wait
    earlier = set(native.running_threads())

    def recording(event, timeout_s=None):
        is_delivery = sys._getframe(1).f_code.co_qualname == "DeliveryWorker.run"
        if timeout_s in {None, REPORT_EVERY_S} and not (is_delivery or event.is_set()):
            for thread in set(native.running_threads()) - earlier:
                if thread.ident == native.get_ident():
                    found.put(thread)
        return wait(event, timeout_s)

    monkeypatch.setattr(native.Event, "wait", recording)
    return found


def test_idle_encoder_sleeps_and_exports_the_next_span(sleepers, monkeypatch):
    sent, send = queue.SimpleQueue(), FakeTransport.send
    monkeypatch.setattr(FakeTransport, "send", lambda *a: sent.put(a[1]) or send(*a))
    with pipeline_to(FakeTarget(), limits=Limits(delay_s=0.001)) as (pipeline, ledger):
        for span in range(3):
            put_all(pipeline, ledger, [span])
            assert int(sent.get(timeout=TIMEOUT_S)) == span
            sleepers.get(timeout=TIMEOUT_S)


def test_span_that_ends_while_the_encoder_falls_asleep_is_exported(monkeypatch):
    sent, send, clear = queue.SimpleQueue(), FakeTransport.send, native.Event.clear
    late_spans = [1]

    def clear_after_a_span(event):
        if late_spans and sys._getframe(1).f_code.co_name == "_wait_for_work":
            put_all(pipeline, ledger, [late_spans.pop()])
        clear(event)

    monkeypatch.setattr(FakeTransport, "send", lambda *a: sent.put(a[1]) or send(*a))
    monkeypatch.setattr(native.Event, "clear", clear_after_a_span)
    with pipeline_to(FakeTarget(), limits=Limits(delay_s=0.001)) as (pipeline, ledger):
        pipeline._start()

        assert int(sent.get(timeout=TIMEOUT_S)) == 1


def new_provider():
    return RecorderProvider(
        resource={},
        sampler=AlwaysOn(),
        sink=None,
        ledger=SpanLedger(),
        limits=SpanLimits(),
    )


def start_sampler(provider):
    stacks = StackSampler(LOGGER)
    stacks.watch(provider.open_spans)
    return stacks


def start_reporter(provider):
    destinations = [destination(FakeTarget())]
    return running.RunningSpanReporter(provider, destinations, None, LOGGER)


@pytest.mark.parametrize("is_shut_down", [True, False])
@pytest.mark.parametrize("start", [start_sampler, start_reporter])
def test_thread_sleeps_between_spans_and_ends_with_its_owner(
    start, is_shut_down, sleepers, monkeypatch
):
    monkeypatch.setattr(running, "SCAN_INTERVAL_S", 0.001)
    monkeypatch.setattr(sampler, "_QUIET_S", 0.001)
    monkeypatch.setattr(sampler, "THRESHOLD_S", 0.001)
    provider = new_provider()
    owner = start(provider)
    for _ in range(2):
        provider.get_tracer("tests").start_span("request").end()
        thread = sleepers.get(timeout=TIMEOUT_S)

    if is_shut_down:
        owner.shutdown(*([1] if start is start_reporter else []))
    else:
        del owner, provider
        gc.collect()

    assert thread.join(TIMEOUT_S)


def test_reporter_stays_awake_for_a_span_that_is_too_young_to_report(monkeypatch):
    monkeypatch.setattr(running, "SCAN_INTERVAL_S", 3600)  # the test scans instead
    provider = new_provider()
    reporter = start_reporter(provider)

    with provider.get_tracer("tests").start_span("job"):
        assert reporter.next_work().is_set()
    assert not reporter.next_work().is_set()
    reporter.shutdown(1)
