"""Properties of sampling by outcome: unbiased totals, exact failures and bounded exports."""

import math
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from opentelemetry import trace
from opentelemetry.trace import SpanKind

from kit.outcome_sampling import Process, caller, weight
from zerostate.telemetry.recorder import tracer
from zerostate.telemetry.sampling import budget
from zerostate.trace_analysis.reading.requests import (
    AnalysedSpan,
    Outcome,
    TraceRequests,
)
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import SpanFacts
from zerostate.trace_analysis.reading.timed_spans import TimedSpan


def _seeded(monkeypatch, seed):
    rng = random.Random(seed)
    monkeypatch.setattr(tracer, "random_bits", rng.getrandbits)
    return rng


def _assert_estimates(spans, count):
    """Allow four standard errors of the Horvitz-Thompson estimate."""
    weights = list(map(weight, spans))
    error = math.sqrt(sum(each * (each - 1) for each in weights))
    assert sum(weights) == pytest.approx(count, abs=4 * error + 1e-6)


def _failed(process):
    return [each for each in process.spans if not each.status.is_ok]


@pytest.mark.parametrize("seed", range(3))
def test_totals_are_unbiased_and_failures_exact_in_each_service(monkeypatch, seed):
    rng, front = _seeded(monkeypatch, seed), Process()
    back, failures = Process(clock=front.clock), {"front": 0, "back": 0}
    for _ in range(3_000):
        error = "boom" if rng.random() < 0.1 else None
        own_error = error or ("bug" if rng.random() < 0.1 else None)
        with front.request(error=own_error) as request:
            sent = trace.NonRecordingSpan(request.get_span_context())
            time_s = rng.choice([0.01] * 30 + [2])
            back.serve(sent, error=error, time_s=time_s)
        failures["front"] += bool(own_error)
        failures["back"] += bool(error)

    for name, process in (("front", front), ("back", back)):
        assert list(map(weight, _failed(process))) == [1] * failures[name]
        _assert_estimates((e for e in process.spans if e.name == "GET /"), 3_000)
    _assert_estimates((e for e in back.spans if e.name == "SELECT"), 3_000)


@pytest.mark.parametrize("head", ["own", "other SDK"])
def test_outage_is_estimated_within_the_budget(monkeypatch, head):
    monkeypatch.setattr(budget, "_CAPACITY_SPANS", 1_000)  # 100 spans per second
    rng, process, count = _seeded(monkeypatch, 1), Process(), 20_000
    for _ in range(count):
        trace_id = rng.getrandbits(128)
        parent = caller(trace_id, is_sampled=trace_id % 2**64 < 2**64 / 10)
        parent = None if head == "own" else parent
        process.serve(parent, error="refused", time_s=0.002, queries=0)

    _assert_estimates(process.spans, count)
    # The sample, 40 seconds of the budget, and the burst while demand builds up.
    assert len(process.spans) <= count / 10 + 4_000 + 2_000


def test_healthy_traffic_with_a_long_tail_exports_less_than_a_fifth(monkeypatch):
    rng, process = _seeded(monkeypatch, 2), Process()

    for _ in range(5_000):
        process.serve(
            time_s=rng.lognormvariate(-3, 1), name=f"GET /{rng.choice('abc')}"
        )

    assert 0.1 < len(process.spans) / 10_000 < 0.2


_ATTRIBUTES = st.fixed_dictionaries(
    {},
    optional={
        "http.request.method": st.just("GET"),
        "http.route": st.just("/"),
        "http.response.status_code": st.sampled_from([0, 200, 404, 429, 499, 503]),
        "rpc.system": st.sampled_from(["grpc", "jsonrpc"]),
        "rpc.grpc.status_code": st.sampled_from([0, 1, 3, 14]),
        "error.type": st.just("ValueError"),
        "error": st.booleans(),
        "graphql.operation.type": st.just("query"),
    },
)
_SPANS = st.tuples(st.sampled_from(SpanKind), _ATTRIBUTES, st.sampled_from([None, "x"]))


@settings(max_examples=300)
@given(st.lists(_SPANS, min_size=1, max_size=3))
def test_work_that_the_stack_calls_failed_or_rejected_is_kept(chain):
    process, spans, analysed = Process(rate=1e-12), [], []
    for number, (kind, attributes, error) in enumerate(chain, 1):
        parent = spans[-1] if spans else None
        spans.append(process.start("work", parent, kind, attributes=attributes))
        timed = TimedSpan(
            number,
            number - 1 or None,
            0,
            0,
            clock="shop",
            is_client=kind is SpanKind.CLIENT,
            is_consumer=kind is SpanKind.CONSUMER,
        )
        facts = SpanFacts("work", Kind[kind.name], attributes, error, "tests")
        analysed.append(AnalysedSpan.of(timed, "shop", facts))
    for span, (_, _, error) in reversed(list(zip(spans, chain, strict=True))):
        process.end(span, error)

    outcomes = {each.outcome for each in TraceRequests(analysed).by_entry.values()}

    assert outcomes == {Outcome.SUCCEEDED} or len(process.spans) == len(chain)
