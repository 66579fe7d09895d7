"""Slowdowns of each signal, and the waits of messages."""

from statistics import median

from kit.stack.figures.scenario import (
    Scenario,
    arrivals,
    before,
    during,
    end_s,
    lasted,
    start_s,
    time_s,
    times,
    varied,
    were_slow,
)
from kit.stack.figures.statements import Between, expect
from kit.stack.reasons import call
from kit.stack.recording import JOBS, MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind


def _slow_call(random, name, facts):
    """Return a recording whose requests make one call, and those calls."""
    spans, calls = Recording(), []
    for at_s, is_slow in arrivals(random):
        call_s = varied(random, 0.4 if is_slow else 0.004)
        top = spans.add("web GET", at_s, call_s + 0.01)
        calls.append(call(spans, top, name, call_s, facts=facts))
    return spans, calls


def slow_statement(random):
    spans, calls = _slow_call(random, "web UPDATE", MYSQL)
    slow = during(calls)
    symptom = expect("slow_step", step="UPDATE stock SET n = ?", **times(calls))
    return Scenario(spans, [lasted("slow", slow), symptom, were_slow(len(slow))])


def slow_handshake(random):
    spans, calls = _slow_call(random, "web connect", {"db.system": "mysql"})
    slow = during(calls)
    symptom = expect("slow_connection", **times(calls))
    return Scenario(spans, [lasted("slow", slow), symptom, were_slow(len(slow))])


def slow_network(random):
    spans, calls, served_s = Recording(), [], {}
    for at_s, is_slow in arrivals(random):
        transit_s = varied(random, 0.4 if is_slow else 0.004)
        top = spans.add("web GET", at_s, transit_s + 0.06)
        sent = call(spans, top, "web GET", transit_s + 0.05, facts=http(200))
        served = spans.add("api GET", at_s + transit_s / 2, 0.05, parent=sent)
        served_s[sent.span_id] = time_s(served)
        calls.append(sent)
    slow = during(calls)
    transit = times(calls, lambda each: time_s(each) - served_s[each.span_id])
    symptom = expect("slow_transit", **transit)
    return Scenario(spans, [lasted("slow", slow), symptom, were_slow(len(slow))])


def slightly_slower_dependencies(random):
    """No single delay is abnormal, so only whole requests show the slowdown."""
    spans, requests = Recording(), []
    for at_s, is_slow in arrivals(random):
        call_s = varied(random, 0.013 if is_slow else 0.001)
        top = spans.add("web GET", at_s, 10 * call_s + 0.002)
        for n, host in enumerate("abcdefghij"):
            facts = http(200) | {"url.full": f"http://{host}/"}
            call(spans, top, "web GET", call_s, delay_s=n * call_s, facts=facts)
        requests.append(top)
    slow = during(requests)
    symptom = expect("slow_request", **times(requests))
    return Scenario(spans, [lasted("slow", slow), symptom, were_slow(len(slow))])


def slowdown_of_almost_a_second(random):
    spans = Recording()
    requests = [
        spans.add("web GET", at_s, 0.9998 if is_slow else 0.0009998)
        for at_s, is_slow in arrivals(random)
    ]
    slow = during(requests)
    symptom = expect("slow_own_work", **times(requests))
    return Scenario(spans, [lasted("slow", slow), symptom, were_slow(len(slow))])


def slowdown_under_tail_sampling(random):
    """The sampler keeps the longer requests, and one in 8 of the others."""
    spans, kept, represented = Recording(), [], []
    for at_s, is_slow in arrivals(random):
        is_long = int(at_s) % 3 > 0
        own_s = varied(random, 0.4 if is_slow else 0.01) * (1.5 if is_long else 1)
        weight = 1 if is_long else 8
        kept.append(spans.add("web GET", at_s, own_s, weight=weight))
        represented += kept[-1:] * weight
    slow = during(represented)
    return Scenario(
        spans,
        [
            lasted("slow", slow),
            expect("slow_own_work", **times(represented)),
            were_slow(len(slow), is_estimate=True),
        ],
    )


def worsening_slowdown(random):
    """It outlasts the spans that explain it, so its count comes from the summaries."""
    spans, requests = Recording(), []
    first, worse = range(600, 1_800), range(1_800, 2_400)
    for at_s, _ in arrivals(random, range(0, 2_400, 10)):
        # Constant, because the text does not say which minutes it describes.
        own_s = 1.3 if int(at_s) in worse else 0.42 if int(at_s) in first else 0.01
        requests.append(spans.add("web GET", at_s, own_s))
    latest = during(requests, worse)
    slow = during(requests, first) + latest
    return Scenario(
        spans,
        [
            lasted("slow", slow, is_ongoing=True),
            expect("slow_own_work", **times(requests, fault=first)),
            expect("at_first", recent_s=median(map(time_s, latest))),
            were_slow(len(slow)),
        ],
        now_s=2_400,
    )


def exhausted_pool(random):
    """Reports take all connections of a pool in turns, and the other requests wait."""
    spans, items, waits, size = Recording(), [], [], 4
    connect = {"name": "web connect", "facts": {"db.system": "mysql"}}
    for at_s, is_slow in arrivals(random):
        wait_s = varied(random, 0.5 if is_slow else 0.002)
        top = spans.add("web GET /item", at_s, wait_s + 0.01)
        items.append(top)
        waits.append(call(spans, top, time_s=wait_s, **connect))
        call(spans, top, "web UPDATE", 0.005, delay_s=wait_s + 0.002, facts=MYSQL)
    reports = [
        spans.add("web GET /report", first_s + slot / 10, 9.9)
        for first_s in range(99, 139, 10)
        for slot in range(size)
    ]
    for each in reports:
        call(spans, each, time_s=0.002, **connect)
    peak = max(
        sum(start_s(other) <= start_s(each) < end_s(other) for other in reports)
        for each in reports
    )
    slow = during(waits)
    holders = expect("pool_holders", count=peak, operation="GET /report", is_peak=True)
    share = sum(map(time_s, reports)) / sum(map(time_s, reports + during(items)))
    return Scenario(
        spans,
        [
            expect("route_time", count=len(reports), share=share, usual=0),
            lasted("exhausted", slow),
            holders,
            were_slow(len(slow)),
        ],
    )


def backlog(random):
    """One consumer falls behind while the messages come four times as often."""
    spans, sent, waits_s, free_s = Recording(), [], {}, 0
    burst = range(100, 130)
    for second in range(300):
        rate = 4 if second in burst else 1
        for n in range(rate):
            at_s = second + n / rate
            top = spans.add("web POST", at_s)
            fields = {"parent": top, "kind": SpanKind.PRODUCER, "facts": JOBS}
            message = spans.add("web send", at_s, 0.001, **fields)
            begin_s = max(free_s, end_s(message) + 0.01)
            fields = {"parent": message, "kind": SpanKind.CONSUMER}
            job = spans.add("worker job", begin_s, varied(random, 0.45), **fields)
            free_s = end_s(job)
            waits_s[message.span_id] = start_s(job) - end_s(message)
            sent.append(message)

    def wait_s(message):
        return waits_s[message.span_id]

    usual_s = median(map(wait_s, before(sent, burst)))
    delayed = [each for each in sent if wait_s(each) >= usual_s + 1]
    # Detection rounds that limit up to the next buckets of its histogram.
    certain = [each for each in sent if wait_s(each) >= usual_s + 1.5]
    shortest_s, longest_s = (
        end_s(each[-1]) + wait_s(each[-1]) - end_s(each[0])
        for each in (certain, delayed)
    )
    # The typical wait omits those below a tenth of the long ones.
    major = [each for each in sent if wait_s(each) >= max(waits_s.values()) / 10]
    medians_s = (median(map(wait_s, each)) for each in (delayed, major))
    return Scenario(
        spans,
        [
            expect("lead", state="backed up", length_s=Between(shortest_s, longest_s)),
            expect("backlog", time_s=max(waits_s.values())),
            expect(
                "harm",
                is_passive=True,
                count=len(delayed),
                noun="message",
                state="delayed",
            ),
        ],
        details=[
            expect(
                "slow_queue_wait",
                time_s=Between(*medians_s),
                usual_s=usual_s,
                has_usual=True,
            )
        ],
    )


SCENARIOS = (
    slow_statement,
    slow_handshake,
    slow_network,
    slightly_slower_dependencies,
    slowdown_of_almost_a_second,
    slowdown_under_tail_sampling,
    worsening_slowdown,
    exhausted_pool,
    backlog,
)
