"""Faults whose reason is in attributes, exceptions, stack samples, logs or metrics."""

from statistics import mean

from kit.stack.figures.scenario import (
    Scenario,
    arrivals,
    before,
    during,
    have_failed,
    lasted,
    start_s,
    time_s,
    times,
    varied,
    were_slow,
)
from kit.stack.figures.statements import expect
from kit.stack.reasons import FAULT, failing, logged, metric, thrown
from kit.stack.recording import Recording
from zerostate.stack.otlp import Event
from zerostate.trace_analysis.timing import profiles

_PROCESS = {"container.id": "c", "telemetry.sdk.language": "python"}
_FRAME = profiles.Frame("view", "app.py", 7, is_application=True, source="work()")


def _slowdown(random, fields_of=lambda _own_s: {}):
    """Return a scenario that lacks a reason, and its requests."""
    spans, requests = Recording(_PROCESS), []
    for at_s, is_slow in arrivals(random):
        own_s = varied(random, 2 if is_slow else 0.3)
        requests.append(spans.add("web GET", at_s, own_s, **fields_of(own_s)))
    slow = during(requests)
    symptom = expect("slow_own_work", **times(requests))
    summary = [lasted("slow", slow), symptom, were_slow(len(slow))]
    return Scenario(spans, summary), requests


def _with_reasons(scenario, *reasons, **signals):
    return scenario._replace(summary=[*scenario.summary, *reasons], **signals)


def large_carts(random):
    """A few slow requests have a small cart, and a few healthy ones a large one."""
    spans, requests, sizes = Recording(), [], {}
    fault = range(100, 161)
    for at_s, is_fault in arrivals(random, fault=fault):
        second = int(at_s)
        is_large = (second % 2 == 0) != (second in (110, 120, 131))
        size = random.randrange(500, 2_000) if is_large else random.randrange(1, 9)
        size = 5_000 if second == 131 else size
        own_s = varied(random, 0.8 if is_fault and second % 2 == 0 else 0.01)
        requests.append(spans.add("web GET", at_s, own_s, facts={"cart.items": size}))
        sizes[requests[-1].span_id] = size
    slow, others = during(requests, fault[::2]), during(requests, fault[1::2])
    limit = min(sizes[e.span_id] for e in slow if sizes[e.span_id] >= 500)
    counts = expect(
        "contrast",
        hits=sum(sizes[each.span_id] >= limit for each in slow),
        size=len(slow),
        other_hits=sum(sizes[each.span_id] >= limit for each in others),
        others=len(others),
    )
    return Scenario(
        spans,
        [
            expect("reason", claim=f"cart.items ≥ {limit}", proof=counts),
            lasted("slow", slow),
            expect("slow_own_work", **times(requests, fault=fault[::2])),
            were_slow(len(slow)),
        ],
    )


def sampled_exceptions(random):
    spans, failed, weight = Recording(), [], 4
    for at_s, is_failing in arrivals(random):
        has_thrown = is_failing and int(at_s) % 6 > 0
        events = [thrown("KeyError", "badge")] * has_thrown
        fields = {"events": events, "weight": weight} | failing(is_failing)
        failed += [spans.add("web GET", at_s, **fields)] * is_failing
    proof = expect(
        "of_failed",
        hits=sum(bool(each.events) for each in failed),
        size=len(failed),
        noun="requests",
        is_sampled=True,
    )
    count = have_failed(len(failed) * weight, is_estimate=True)
    return Scenario(spans, [proof, lasted("failing", failed), count])


def slower_line(random):
    def line_s(own_s):
        # Constant while healthy, because only a sample of those requests is read.
        return own_s - 0.15 if own_s > 1 else 0.12

    def profiled(own_s):
        stacks = {(_FRAME,): profiles.Times(round(line_s(own_s) * 10**9))}
        values = profiles.encode_profile(profiles.Profile(stacks, 10, has_cpu=False))
        event = Event(name=profiles.PROFILE_EVENT, attributes=tuple(values.items()))
        return {"events": [event]}

    scenario, requests = _slowdown(random, profiled)
    now_s, usual_s = (
        mean(line_s(time_s(each)) for each in select(requests))
        for select in (during, before)
    )
    proof = expect("line_time", time_s=now_s, usual_s=usual_s)
    claim = expect("line", location="app.py:7 in view", source="work()")
    return _with_reasons(scenario, expect("reason", claim=claim, proof=proof))


def new_warnings(random):
    """Most warnings are written by slow requests, and a few came earlier."""
    scenario, requests = _slowdown(random)
    slow = during(requests)
    traces = {start_s(each): each.trace_id for each in slow[:33]}
    untraced_s, earlier_s = [105.5, 115.5, 125.5], [20, 60]
    logs = [
        logged("queue is full", traces, traces=traces),
        logged("queue is full", untraced_s + earlier_s),
    ]
    records = expect(
        "records",
        count=len(traces) + len(untraced_s),
        hits=len(traces),
        usual=len(earlier_s),
    )
    return _with_reasons(scenario, records, logs=logs)


def logged_exceptions(random):
    spans = Recording()
    requests = [
        spans.add("web GET", at_s, **failing(is_failing, ""))
        for at_s, is_failing in arrivals(random)
    ]
    failed = during(requests)
    traces = {start_s(each): each.trace_id for each in failed[:31]}
    untraced_s, earlier_s = [105.5, 115.5], [20, 40, 60]
    facts = thrown("OSError", "no space").attributes
    logs = [
        logged("request failed", traces, traces=traces, facts=facts),
        logged("request failed", untraced_s + earlier_s, facts=facts),
    ]
    records = expect(
        "records",
        count=len(traces) + len(untraced_s),
        hits=len(traces),
        usual=len(earlier_s),
    )
    summary = [records, lasted("failing", failed), have_failed(len(failed))]
    return Scenario(spans, summary, logs=logs)


def _level(unit, usual, raised):
    return expect(
        "level", value=expect(unit, value=raised), usual=expect(unit, value=usual)
    )


def saturated_cpu_and_memory(random):
    cores = varied(random, 0.1), random.uniform(0.85, 0.99)
    size_bytes = varied(random, 2e8), varied(random, 1.5e9)
    metrics = [
        metric("process.cpu.time", *cores, kind="counter", unit="s"),
        metric("process.memory.usage", *size_bytes),
    ]
    reasons = _level("in_cores", *cores), _level("in_bytes", *size_bytes)
    return _with_reasons(_slowdown(random)[0], *reasons, metrics=metrics)


def blocked_event_loop_and_threads(random):
    delays_s = varied(random, 0.02), varied(random, 0.7)
    threads = random.randrange(10, 30), random.randrange(1_000, 2_000)
    metrics = [
        metric("nodejs.eventloop.delay.p99", *(1e3 * e for e in delays_s), unit="ms"),
        metric("process.thread.count", *threads),
    ]
    reasons = _level("in_seconds", *delays_s), _level("in_count", *threads)
    return _with_reasons(_slowdown(random)[0], *reasons, metrics=metrics)


def full_pool_and_restarts(random):
    used, size = (random.randrange(2, 9), 30), 30
    restarts = 3, random.randrange(5, 9)
    container = {"container.id": _PROCESS["container.id"]}
    metrics = [
        metric("db.client.connection.count", *used, facts={"state": "used"}),
        metric("db.client.connection.max", size),
        metric(
            "k8s.container.restarts",
            *restarts,
            resource=container,
            fault_s=range(FAULT.start + 10, 200),
        ),
    ]
    reasons = (
        _level("in_share", *(each / size for each in used)),
        expect(
            "increase", metric="k8s.container.restarts", count=restarts[1] - restarts[0]
        ),
    )
    return _with_reasons(_slowdown(random)[0], *reasons, metrics=metrics)


SCENARIOS = (
    large_carts,
    sampled_exceptions,
    slower_line,
    new_warnings,
    logged_exceptions,
    saturated_cpu_and_memory,
    blocked_event_loop_and_threads,
    full_pool_and_restarts,
)
