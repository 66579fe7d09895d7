"""Requests that fail, hang or stay away, and errors that only logs show."""

from itertools import pairwise
from statistics import median

from kit.stack.figures.scenario import (
    Scenario,
    arrivals,
    during,
    end_s,
    have_failed,
    lasted,
    length_s,
    start_s,
    time_s,
    times,
    varied,
    were_slow,
)
from kit.stack.figures.statements import expect
from kit.stack.reasons import call, failing, logged, thrown
from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind

NO_RESPONSE = {"http.request.method": "GET", "url.full": "http://backend/item"}

_ERROR = 17


def _slow_and_failing(random, slow, failed, slow_s=0.15):
    spans, requests = Recording(), []
    for at_s, is_slow in arrivals(random, range(500), slow):
        own_s = varied(random, slow_s if is_slow else 0.01)
        failure = failing(int(at_s) in failed)
        requests.append(spans.add("web GET", at_s, own_s, **failure))
    return spans, requests


def failures_after_delays(random):
    slow, failed = range(200, 280), range(280, 330)
    spans, requests = _slow_and_failing(random, slow, failed, slow_s=1.5)
    failures = during(requests, failed)
    slow_s = start_s(failures[0]) - start_s(during(requests, slow)[0])
    lead = lasted("failing", failures, slow_s=slow_s)
    others = len(during(requests, slow))
    return Scenario(spans, [lead, have_failed(len(failures), others=others)])


def failures_amid_delays(random):
    slow, failed = range(200, 400), range(250, 290)
    spans, requests = _slow_and_failing(random, slow, failed)
    failures = during(requests, failed)
    slow_s = length_s(during(requests, slow))
    lead = lasted("failing", failures, slow_s=slow_s, is_amid=True)
    others = len(during(requests, slow)) - len(failures)
    return Scenario(spans, [lead, have_failed(len(failures), others=others)])


def delays_between_failures(random):
    first, slow, last = range(160, 200), range(200, 360), range(360, 400)
    spans, requests = _slow_and_failing(random, slow, {*first, *last}, slow_s=3)
    delayed = during(requests, slow)
    slow_until_s = max(map(end_s, delayed))
    failing_s = end_s(during(requests, last)[-1]) - slow_until_s
    succeeded = [each for each in requests if not each.status.message]
    return Scenario(
        spans,
        [
            lasted(
                "slow",
                delayed,
                before_s=start_s(delayed[0]) - start_s(during(requests, first)[0]),
                then=expect("then_failing", length_s=failing_s),
            ),
            expect("slow_own_work", **times(succeeded, fault=slow)),
            have_failed(len(first) + len(last), slow=len(slow)),
        ],
    )


def two_exceptions(random):
    spans, failed = Recording(), []
    for at_s, is_failing in arrivals(random):
        if is_failing:
            events = [thrown("KeyError" if int(at_s) % 4 else "OSError", "gone")]
            failed.append(spans.add("web GET", at_s, error="boom", events=events))
        else:
            spans.add("web GET", at_s)
    others = len(failed) // 4
    proof = expect("of_failed", hits=len(failed) - others, size=len(failed))
    return Scenario(
        spans,
        [
            expect("second_exception", proof=proof, hits=others),
            lasted("failing", failed),
            have_failed(len(failed)),
        ],
    )


def slowdown_with_some_failures(random):
    slow = range(200, 280)
    spans, requests = _slow_and_failing(random, slow, range(220, 240), slow_s=4)
    affected = during(requests, slow)
    failed = [each for each in affected if each.status.message]
    succeeded = [each for each in requests if not each.status.message]
    return Scenario(
        spans,
        [
            lasted("slow", affected),
            expect("slow_own_work", **times(succeeded, fault=slow)),
            have_failed(len(failed), slow=len(affected) - len(failed)),
        ],
    )


def rejections(random):
    spans = Recording()
    requests = [
        spans.add("web GET", at_s, facts=http(401 if is_rejected else 200))
        for at_s, is_rejected in arrivals(random)
    ]
    rejected = during(requests)
    return Scenario(
        spans,
        [
            lasted("rejecting requests", rejected),
            expect("rejection", error="HTTP 401"),
            expect(
                "harm",
                is_passive=True,
                count=len(rejected),
                noun="request",
                state="rejected",
            ),
        ],
    )


def timeouts(random):
    spans, calls = Recording(), []
    for at_s, is_lost in arrivals(random):
        wait_s = varied(random, 5 if is_lost else 0.01)
        failure = failing(is_lost, "timeout")
        top = spans.add("web GET", at_s, wait_s + 0.002, **failure)
        calls.append(call(spans, top, "web GET", wait_s, facts=NO_RESPONSE, **failure))
        if not is_lost:
            spans.add("api GET", at_s + 0.002, 0.005, parent=calls[-1])
    lost = during(calls)
    return Scenario(
        spans,
        [
            lasted("unresponsive", lost),
            expect("timeout", time_s=median(map(time_s, lost))),
            have_failed(len(lost)),
        ],
    )


def retried_timeouts(random):
    spans, failed = Recording(), []
    for at_s, is_lost in arrivals(random):
        failure = failing(is_lost, "timeout")
        wait_s, attempts = (2, 3) if is_lost else (0.01, 1)
        top = spans.add("web GET", at_s, attempts * wait_s + 0.002, **failure)
        for number in range(attempts):
            fields = {"facts": NO_RESPONSE, "delay_s": number * wait_s} | failure
            sent = call(spans, top, "web GET", wait_s, **fields)
        spans.add("api GET", at_s + 0.002, 0.005, parent=sent, is_exported=not is_lost)
        failed += [top] * is_lost
    timeout = expect("timeout", time_s=6, calls=3)
    return Scenario(
        spans, [lasted("unresponsive", failed), timeout, have_failed(len(failed))]
    )


def retried_queries(random):
    spans, attempts, queries = Recording(), [], []
    for at_s, is_retried in arrivals(random):
        count = random.choice((3, 4, 4, 4, 8)) if is_retried else 1
        top = spans.add("web GET", at_s, count * 0.05 + 0.002)
        for n in range(count):
            fields = {"facts": MYSQL} | failing(n < count - 1, "deadlock")
            queries.append(call(spans, top, "web q", 0.05, delay_s=n * 0.05, **fields))
        attempts += [count] * is_retried
    return Scenario(
        spans,
        [
            lasted("slow", during(queries)),
            expect("retried", calls=median(attempts), usual=1),
            were_slow(len(attempts)),
        ],
    )


def hanging_requests(random):
    """Only the inner spans of a request that never ends are exported."""
    spans, hanging = Recording(), []
    for at_s, is_fault in arrivals(random, range(0, 1_200, 2), range(600, 900)):
        is_hanging = is_fault and int(at_s) % 10 > 0
        top = spans.add("web GET", at_s, is_exported=not is_hanging)
        for delay_s in (0.001, 0.004):
            spans.add(
                "web load", at_s + delay_s, 0.002, parent=top, kind=SpanKind.INTERNAL
            )
        hanging += [top] * is_hanging
    summary = [
        lasted("hanging", hanging),
        expect("harm", noun="request", state="did not end", count=len(hanging)),
    ]
    return Scenario(spans, summary)


def logged_errors(random):
    spans = Recording().serve("web GET", range(400))
    times_s = [at_s for at_s, _ in arrivals(random, range(200, 218))]
    thrown_s = times_s[:4] + times_s[7:]
    exception = thrown("OSError", "no space").attributes
    plain_s = [each for each in times_s if each not in thrown_s]
    logs = [
        logged("cannot save", thrown_s, severity=_ERROR, facts=exception),
        logged("cannot save", plain_s, severity=_ERROR),
    ]
    return Scenario(
        spans,
        [
            expect("lead", state="logging errors", length_s=times_s[-1] - times_s[0]),
            expect(
                "harm",
                is_passive=True,
                count=len(times_s),
                noun="record",
                state="logged",
            ),
            expect("of_records", hits=len(thrown_s), size=len(times_s)),
        ],
        logs=logs,
    )


def stopped_job(random):
    spans = Recording().serve("web GET", range(0, 1_500, 5))
    runs = [
        spans.add("cron sweep", at_s, kind=SpanKind.INTERNAL)
        for at_s, _ in arrivals(random, [*range(0, 900, 45), *range(1_260, 1_500, 45)])
    ]
    gaps_s = [start_s(later) - start_s(each) for each, later in pairwise(runs)]
    return Scenario(
        spans,
        [
            expect("lead", state="silent", length_s=max(gaps_s)),
            # The period is stated in whole seconds.
            expect("no_runs", period_s=round(median(gaps_s))),
        ],
        now_s=1_500,
    )


def lost_traffic(random):
    loss = range(7_200, 9_000)
    seconds = [*range(0, loss.start, 4), *loss[::25], *range(loss.stop, 9_900, 4)]
    spans = Recording()
    requests = [spans.add("web GET", at_s) for at_s, _ in arrivals(random, seconds)]

    def per_minute(period):
        return 60 * len(during(requests, period)) / len(period)

    return Scenario(
        spans,
        [
            expect("lead", state="missing most of its traffic", length_s=len(loss)),
            expect(
                "traffic_loss",
                usual=per_minute(range(loss.start)),
                rate=per_minute(loss),
            ),
        ],
        now_s=9_900,
    )


SCENARIOS = (
    failures_after_delays,
    failures_amid_delays,
    slowdown_with_some_failures,
    delays_between_failures,
    two_exceptions,
    rejections,
    timeouts,
    retried_timeouts,
    retried_queries,
    hanging_requests,
    logged_errors,
    stopped_job,
    lost_traffic,
)
