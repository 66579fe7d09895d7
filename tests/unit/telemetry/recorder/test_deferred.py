"""Tests for the sampling of local traces by their outcome."""

import gc
import weakref
from random import Random

import pytest
from opentelemetry.trace import Link, SpanContext, SpanKind, TraceFlags

from kit.outcome_sampling import HIGH_ID, Process, caller, sampled_caller, weight
from zerostate import TelemetryConfig
from zerostate.telemetry.recorder.bits import DISCARDED, SAMPLED
from zerostate.telemetry.recorder.deferred import local_trace, local_traces
from zerostate.telemetry.sampling import budget, durations, parent_based
from zerostate.telemetry.sampling.by_outcome import ByOutcome
from zerostate.telemetry.sampling.otel_state import otel_state, probability_of
from zerostate.telemetry.sampling.restart import RestartState
from zerostate.telemetry.serving.generic_spans import pass_on_identity
from zerostate.telemetry.settings.effective import resolve

_WHOLE = ["GET /", "SELECT"]
_CAPACITY_SPANS = budget.SPANS_PER_S * budget.WINDOW_S


@pytest.fixture
def process():
    return Process()


def _states(process):
    return {span.trace_state.to_header() for span in process.spans}


def test_healthy_unsampled_request_is_counted_as_sampled_out(process):
    process.serve(caller())

    stats = process.ledger.snapshot()
    assert (process.spans, stats.sampled_out, stats.started) == ([], 2, 0)


def test_healthy_sampled_request_keeps_its_probability(process):
    process.serve(sampled_caller())

    stats = process.ledger.snapshot()
    assert (process.names, _states(process)) == (_WHOLE, {"ot=th:e666"})
    assert (stats.started, stats.ended, stats.sampled_out) == (2, 2, 0)


@pytest.mark.parametrize(
    "outcome",
    [{"error": "boom"}, {"status": 503}, {"status": 404}, {"time_s": 1.5}],
    ids=["error", "unmarked_5xx", "rejected", "slow"],
)
@pytest.mark.parametrize(
    ("parent", "state"),
    [(caller(), "ot=th:0,zerostate=partial"), (sampled_caller(), "ot=th:0")],
    ids=["unsampled", "sampled"],
)
def test_request_that_went_wrong_is_kept_whole(process, outcome, parent, state):
    process.serve(caller())  # caches a success

    process.serve(parent, **outcome)

    assert (process.names, _states(process)) == (_WHOLE, {state})
    assert all(span.get_span_context().trace_flags.sampled for span in process.spans)


def test_handled_error_is_kept(process):
    with process.request(caller()) as request:
        process.end(process.start("SELECT", request, SpanKind.CLIENT), "deadlock")

    assert process.names == _WHOLE


def test_kept_work_still_propagates_the_head_decision(process):
    request = process.serve(caller(), error="boom")

    for span in (request, process.start("later", request)):
        ids = span.get_span_context()
        assert (ids.trace_flags.sampled, dict(ids.trace_state)) == (False, {})


def test_certain_trace_is_exported_without_waiting(process):
    request = process.start("GET /", caller(is_sampled=True, ot="th:0"))

    process.end(process.start("SELECT", request))

    assert process.names == ["SELECT"]


def test_work_that_outlives_its_request_can_fail_it(process):
    with process.request(caller()) as request:
        handler = process.start("handler", request)
    assert not process.spans

    process.end(handler, "boom")

    assert process.names == ["GET /", "handler"]


def test_work_that_starts_after_a_dropped_request_is_judged_alone(process):
    request = process.serve(caller())

    process.end(process.start("healthy", request))
    process.end(process.start("failed", request), "boom")

    assert process.names == ["failed"]


def test_discarded_span_and_its_children_are_never_exported(process):
    with process.request(caller(), error="boom") as request:
        hidden = process.start("hidden", request)
        hidden.bits = hidden.bits & ~SAMPLED | DISCARDED
        process.end(process.start("child", hidden), "boom")
        process.end(hidden)

    assert process.names == ["GET /"]


def test_span_that_a_processor_unsamples_is_never_exported(process):
    with process.request(sampled_caller(), error="boom") as request:
        secret = process.start("secret", request)
        secret._context = SpanContext(secret.trace_id, secret.span_id, is_remote=False)
        process.end(secret)

    assert process.names == ["GET /"]


def _learn(process, time_s, count=durations.BATCH_SIZE * 3):
    for _ in range(count):
        process.serve(caller(), time_s=time_s)
    process.spans.clear()


@pytest.mark.parametrize(
    ("usual_s", "time_s", "is_kept"),
    [(0.01, 0.05, False), (0.01, 0.07, True), (3, 5.9, False), (3, 6.1, True)],
)
def test_slowness_depends_on_the_operation(process, usual_s, time_s, is_kept):
    _learn(process, usual_s)

    process.serve(caller(), time_s=time_s)

    assert bool(process.spans) == is_kept


def test_slowdown_is_kept_for_minutes_and_then_becomes_usual(process):
    for _ in range(25):
        _learn(process, 0.01, durations.BATCH_SIZE)
        process.clock.advance(31)

    for _ in range(600):
        process.serve(caller(), time_s=1, queries=0)

    assert 300 < len(process.spans) < 480


def test_fast_failures_do_not_make_the_recovery_slow(process):
    for _ in range(100):
        process.serve(caller(), time_s=0.001, error="refused")
    process.spans.clear()

    process.serve(caller(), time_s=0.3)

    assert not process.spans


def test_hanging_request_is_kept_while_it_runs_and_stays_whole(process):
    with process.request(caller()) as request:
        process.end(process.start("before", request))
        process.wait(0.9)
        assert not (process.spans)
        assert not (request.is_kept())

        process.wait(0.2)
        assert (process.names, request.is_kept()) == (["before"], True)
        process.end(process.start("after", request))

    assert process.names == ["GET /", "after", "before"]


def test_jobs_inside_kept_work_are_decided_separately(process):
    worker = process.start("worker", caller())
    process.wait(2)

    process.end(process.start("process", worker, SpanKind.CONSUMER))

    assert not process.spans


def test_usually_long_work_waits_only_up_to_the_limit(process):
    _learn(process, 100)
    with process.request(caller()) as request:
        process.end(process.start("SELECT", request))
        process.wait(local_traces.MAX_WAIT_S - 1)
        assert not process.spans

        process.wait(1)
        assert process.names == ["SELECT"]


def test_abandoned_span_does_not_hold_up_its_request(process):
    with process.request(sampled_caller()) as request:
        process.start("never ended", request)

    process.wait(5)

    assert (process.names, _states(process)) == (["GET /"], {"ot=th:e666"})


def test_endless_loop_does_not_wait_in_memory(process, monkeypatch):
    monkeypatch.setattr(local_trace, "MAX_HELD_SPANS", 10)
    request = process.start("GET /", caller())

    for _ in range(11):
        process.end(process.start("SELECT", request))

    assert (len(process.spans), request.local_trace.held) == (11, [])


def test_oldest_work_is_decided_when_memory_is_full(process, monkeypatch):
    monkeypatch.setattr(local_traces, "MAX_HELD_BYTES", 25_000)
    requests = [process.start("GET /", caller()) for _ in range(3)]
    for number, request in enumerate(requests):
        span = process.start(str(number), request, attributes={"text": "x" * 10_000})
        process.end(span)

    process.traces.sweep()

    assert process.names == ["0"]


def test_flush_keeps_running_work_and_its_later_failure(process):
    with process.request(caller()) as request:
        background = process.start("background", request)

    process.provider.force_flush()
    assert process.names == ["GET /"]

    process.end(background, "boom")
    assert list(map(weight, process.spans)) == [1, 1]


def test_request_that_the_registry_has_evicted_keeps_its_failure(process):
    with process.request(caller(), error="boom"):
        process.provider.open_spans.owners.clear()
        process.wait(0.1)

    assert process.names == ["GET /"]


@pytest.mark.parametrize(
    ("kind", "attributes"),
    [
        (SpanKind.CLIENT, {}),
        (SpanKind.INTERNAL, {"http.request.method": "GET", "http.route": "/"}),
    ],
)
def test_cached_success_does_not_hide_a_similar_failure(kind, attributes):
    process, status = Process(rate=1e-12), {"http.response.status_code": 503}

    process.end(process.start("step", attributes=status))
    process.end(process.start("request", None, kind, attributes=status | attributes))

    assert process.names == ["request"]


def test_span_that_replaces_another_takes_over_its_head_decision(process):
    for _ in range(100):
        withdrawn, span = process.start("generic"), process.start("GET /")
        pass_on_identity(withdrawn, span)
        process.end(span)

        assert span.get_span_context() == withdrawn.get_span_context()
        assert (span in process.spans) == withdrawn.is_kept()


def test_forked_child_neither_repeats_nor_loses_spans(process):
    request = process.start("GET /", sampled_caller())
    process.end(process.start("of parent", request))

    process.traces.forget_inherited()
    process.end(process.start("of child", request))
    process.end(request)

    assert process.names == ["GET /", "of child"]


def test_dropped_request_leaves_no_reference_cycle(process):
    gc.disable()
    try:
        reference = weakref.ref(process.serve(caller()))
        assert reference() is None
    finally:
        gc.enable()


def test_flood_of_rejections_leaves_failures_exact(process):
    for _ in range(3):
        process.serve(caller(), status=404, queries=_CAPACITY_SPANS // 3 + 100)
    process.spans.clear()

    process.serve(caller(), status=404)
    process.serve(caller(), error="boom", name="GET /pay", queries=0)

    assert [(each.name, weight(each)) for each in process.spans] == [("GET /pay", 1)]


def test_flood_of_hangs_leaves_their_failures_exact(process):
    for _ in range(3):
        process.serve(caller(), time_s=1.1, queries=_CAPACITY_SPANS // 2 - 1)
    process.spans.clear()

    with process.request(caller(), error="timeout"):
        process.wait(1.1)

    assert list(map(weight, process.spans)) == [1]


def _job(process, link):
    return process.start("process", None, SpanKind.CONSUMER, links=[Link(link)])


def test_job_is_sampled_with_its_sender(process):
    senders = [process.start("send").get_span_context() for _ in range(200)]

    jobs = [_job(process, each).get_span_context() for each in senders]

    sampled = [each.trace_flags.sampled for each in senders]
    assert [each.trace_flags.sampled for each in jobs] == sampled
    assert any(sampled)


def _foreign_senders(rate):
    """Return contexts as a proxy's sampler gives them: by other bits, and without a threshold."""
    random = Random(7)
    flags = (TraceFlags(random.random() < rate) for _ in range(2_000))
    return [SpanContext(random.getrandbits(128), 1, True, each) for each in flags]


@pytest.mark.parametrize("rate", [0.02, 0.1, 1])
def test_job_follows_the_sender_of_another_sdk_and_stands_for_the_others(rate):
    process = Process(rate=0.1)
    senders = _foreign_senders(rate)
    sampled = [at for at, each in enumerate(senders) if each.trace_flags.sampled]

    jobs = [_job(process, each).get_span_context() for each in senders]

    later = {at: jobs[at] for at in range(sampled[0] + 1, len(jobs))}
    kept = {at: each for at, each in later.items() if each.trace_flags.sampled}
    assert list(kept) == sampled[1:]
    states = [otel_state(each.trace_state) for each in kept.values()]
    total = sum(1 / probability_of(each.threshold) for each in states)
    assert total == pytest.approx(sampled[-1] - sampled[0], rel=0.001)
    assert all(each.randomness >= each.threshold for each in states)


def test_first_job_of_a_process_is_sampled_at_its_own_rate():
    sender = SpanContext(HIGH_ID, 1, True, TraceFlags(1))

    job = _job(Process(rate=0.25), sender).get_span_context()

    assert probability_of(otel_state(job.trace_state).threshold) == 0.25


@pytest.mark.parametrize("time_s", [0, 2])
def test_successful_retry_of_a_failed_job_is_kept(time_s):
    process = Process(rate=1e-12)
    sent, other = (process.start("send").get_span_context() for _ in range(2))

    attempt = _job(process, sent)
    process.wait(time_s)
    process.end(attempt, "boom")
    process.end(_job(process, other))
    process.end(_job(process, sent))

    assert [each.status.is_ok for each in process.spans] == [False, True]


def test_link_of_a_stranger_cannot_force_sampling():
    process = Process(rate=1e-9)
    link = SpanContext(HIGH_ID, 1, True, TraceFlags(0), RestartState())  # the API

    assert not _job(process, link).get_span_context().trace_flags.sampled


_RATIO = {
    "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
    "OTEL_TRACES_SAMPLER_ARG": "0.1",
}


@pytest.mark.parametrize(
    ("options", "environ", "is_by_outcome"),
    [
        ({"sampling_rate": 0.1}, {}, True),
        ({}, _RATIO, True),
        ({}, _RATIO | {"OTEL_TRACES_SAMPLER": "traceidratio"}, True),
        ({}, _RATIO | {"ZEROSTATE_SAMPLE_BY_OUTCOME": "false"}, False),
        ({}, _RATIO | {"OTEL_TRACES_SAMPLER_ARG": "0"}, False),
        ({"sampling_rate": 0}, {}, False),
        ({"sampling_rate": 1}, {}, False),
        ({"sampler": parent_based(0.1)}, {}, False),
    ],
)
def test_only_a_rate_samples_by_outcome(options, environ, is_by_outcome):
    sampler = resolve(TelemetryConfig(**options), environ).sampler

    assert isinstance(sampler, ByOutcome) == is_by_outcome
