"""Faults whose reason is in the pattern of their calls, or in the requests that add load."""

from statistics import mean, median

from kit.stack.figures.outages import NO_RESPONSE
from kit.stack.figures.scenario import (
    Scenario,
    arrivals,
    before,
    during,
    end_s,
    have_failed,
    lasted,
    start_s,
    time_s,
    times,
    varied,
    were_slow,
)
from kit.stack.figures.statements import expect
from kit.stack.reasons import FAULT, call, failing
from kit.stack.recording import JOBS, MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_REDIS = {"db.system": "redis", "db.statement": "GET item"}
_ALTER = MYSQL | {"db.statement": "ALTER TABLE stock ADD note text"}


def blocking_migration(random, weight=1):
    """Some queries give up waiting, and so do not end with the migration."""
    spans, queries = Recording(), []
    migration = spans.query("admin migrate", 99.5, varied(random, 1) + 45, facts=_ALTER)
    # The times that a summary states omit delays below a tenth of the long ones.
    for at_s, is_blocked in arrivals(random, [*range(140), *range(147, 200)]):
        wait_s = end_s(migration) - at_s if is_blocked else varied(random, 0.01)
        is_impatient = int(at_s) in FAULT[3:30:8]
        wait_s *= 0.5 if is_impatient else 1
        queries.append(spans.query("web GET", at_s, wait_s, weight=weight))
    slow, is_sampled = during(queries), weight > 1
    released = expect(
        "released_calls",
        time_s=time_s(migration),
        hits=sum(abs(end_s(each) - end_s(migration)) < 0.01 for each in slow),
        size=len(slow),
        is_sampled=is_sampled,
    )
    return Scenario(
        spans,
        [
            released,
            lasted("blocked", slow),
            expect("slow_step", **times(queries)),
            were_slow(len(slow) * weight, is_estimate=is_sampled),
        ],
    )


def sampled_blocking_migration(random):
    return blocking_migration(random, weight=4)


def cache_misses(random, weight=1):
    spans, requests, queries = Recording(), [], []
    for at_s, is_cold in arrivals(random, range(-100, 200)):
        is_miss = int(at_s) % 10 != 5 if is_cold else int(at_s) % 5 == 0
        query_s = varied(random, 0.8 if is_cold else 0.01) * is_miss
        top = spans.add("web GET", at_s, query_s + 0.005, weight=weight)
        call(spans, top, "web GET", 0.001, facts=_REDIS)
        if is_miss:
            queries.append(
                call(spans, top, "web q", query_s, delay_s=0.003, facts=MYSQL)
            )
        requests.append(top)
    slow, is_sampled = during(queries), weight > 1
    # The database may take a while to slow down, so the last minute is no baseline.
    baseline_end_s = start_s(during(requests)[0]) - 60
    misses = expect(
        "misses",
        hits=len(slow),
        size=len(during(requests)),
        other_hits=sum(start_s(each) <= baseline_end_s for each in queries),
        others=sum(start_s(each) <= baseline_end_s for each in requests),
        is_sampled=is_sampled,
    )
    return Scenario(
        spans,
        [
            misses,
            lasted("slow", slow),
            expect("slow_step", **times(queries)),
            were_slow(len(slow) * weight, is_estimate=is_sampled),
        ],
    )


def sampled_cache_misses(random):
    return cache_misses(random, weight=4)


def unresolved_names(random, weight=1):
    """Each request tries two addresses, and each of them twice."""
    spans, requests, failed = Recording(), [], []
    for at_s, is_failing in arrivals(random):
        failure = failing(is_failing, "getaddrinfo ENOTFOUND")
        top = spans.add("web GET", at_s, 0.05, weight=weight, **failure)
        hosts = ["pay", "tax"] * (2 if is_failing else 1)
        for n, host in enumerate(hosts):
            fields = {"facts": NO_RESPONSE | {"url.full": f"http://{host}/"}} | failure
            sent = call(spans, top, "web GET", delay_s=n * 0.01, **fields)
            failed += [sent] * is_failing
        requests.append(top)
    count, is_sampled = len(during(requests)), weight > 1
    addresses = {dict(each.attributes)["url.full"] for each in failed}
    return Scenario(
        spans,
        [
            expect("unresolved", count=len(addresses)),
            expect("in_requests", count=count, is_sampled=is_sampled),
            lasted("failing", failed),
            have_failed(count * weight, is_estimate=is_sampled),
        ],
    )


def sampled_unresolved_names(random):
    return unresolved_names(random, weight=4)


def retry_storm(random):
    spans, attempts, served = Recording(), [], []
    for at_s, is_slow in arrivals(random):
        own_s = varied(random, 0.1 if is_slow else 0.01)
        count = random.choice((2, 3, 3, 3, 4)) if is_slow else 1
        top = spans.add("web GET", at_s, count * (own_s + 0.002) + 0.002)
        for n in range(count):
            delay_s = n * (own_s + 0.002)
            fields = {"facts": NO_RESPONSE} | failing(n < count - 1, "timeout")
            sent = call(spans, top, "web GET", own_s, delay_s=delay_s, **fields)
            served.append(spans.add("api GET", start_s(sent), own_s, parent=sent))
        attempts += [count] * is_slow
    return Scenario(
        spans,
        [
            expect("calls_per_request", calls=mean(attempts), usual=1),
            lasted("slow under more load", during(served)),
            expect("slow_own_work", **times(served)),
            were_slow(len(attempts)),
        ],
    )


def poison_message(random):
    spans, failed, poisoned = Recording(), [], 0
    for at_s, is_failing in arrivals(random):
        is_poison = is_failing and int(at_s) % 7 > 0
        facts = JOBS | {"messaging.message.id": "bad" if is_poison else f"m{at_s}"}
        fields = {"kind": SpanKind.CONSUMER, "facts": facts} | failing(is_failing)
        failed += [spans.add("worker process", at_s, **fields)] * is_failing
        poisoned += is_poison
    return Scenario(
        spans,
        [
            expect("of_failed", hits=poisoned, size=len(failed), noun="deliveries"),
            lasted("failing", failed),
            have_failed(len(failed) - poisoned + 1, "job"),
        ],
    )


def unanswered_path(random):
    spans, lost, paths = Recording(), [], []
    for at_s, is_lost in arrivals(random, range(500), range(300, 400, 5)):
        path = "/export" if is_lost and int(at_s) % 25 else "/home"
        fields = {"time_s": 30, "error": "timeout"} if is_lost else {}
        top = spans.add("proxy GET", at_s, facts={"url.path": path}, **fields)
        sent = call(spans, top, "proxy GET", facts=NO_RESPONSE, delay_s=0, **fields)
        spans.add(f"web GET {path}", at_s, 0.005, parent=sent, is_exported=not is_lost)
        lost += [sent] * is_lost
        paths += [path] * is_lost
    return Scenario(
        spans,
        [
            expect("of_unanswered", hits=paths.count("/export"), size=len(lost)),
            lasted("hanging", lost),
            expect("timeout", time_s=median(map(time_s, lost))),
            have_failed(len(lost)),
        ],
    )


def _victims(random, spans, fault, slow_s):
    return [
        spans.add(
            "web GET /item",
            at_s,
            varied(random, slow_s if is_slow else 0.01),
            facts={"client": "browser"},
        )
        for at_s, is_slow in arrivals(random, range(400), fault)
    ]


def _total_s(spans):
    return sum(map(time_s, spans))


def expensive_route(random):
    """Exports were always long, and now come often enough to slow the other route."""
    spans, fault = Recording(), range(300, 360)
    items = _victims(random, spans, fault, slow_s=0.4)
    exports = [
        spans.add("web GET /export", at_s + 0.5, varied(random, 3))
        for at_s in (50, 150, *range(300, 355, 3))
    ]
    now, usual = (
        _total_s(select(exports, fault)) / _total_s(select(exports + items, fault))
        for select in (during, before)
    )
    slow = during(items, fault)
    return Scenario(
        spans,
        [
            expect(
                "route_time", count=len(during(exports, fault)), share=now, usual=usual
            ),
            lasted("slow", slow),
            expect("slow_own_work", **times(items, fault=fault)),
            were_slow(len(slow)),
        ],
    )


def expensive_client(random):
    spans, fault = Recording(), range(300, 360)
    browsed = _victims(random, spans, fault, slow_s=0.9)
    crawled = [
        spans.add(
            "web GET /item", at_s + 0.5, varied(random, 5), facts={"client": "crawler"}
        )
        for at_s in range(300, 352, 3)
    ]
    slow = during(browsed + crawled, fault)
    proof = expect(
        "client_time",
        count=len(crawled),
        share=_total_s(crawled) / _total_s(slow),
        others=min(40, len(before(browsed, fault))),
    )
    return Scenario(
        spans,
        [
            proof,
            lasted("slow", slow),
            expect("slow_own_work", **times(browsed + crawled, fault=fault)),
            were_slow(len(slow)),
        ],
    )


SCENARIOS = (
    blocking_migration,
    sampled_blocking_migration,
    cache_misses,
    sampled_cache_misses,
    unresolved_names,
    sampled_unresolved_names,
    retry_storm,
    poison_message,
    unanswered_path,
    expensive_route,
    expensive_client,
)
