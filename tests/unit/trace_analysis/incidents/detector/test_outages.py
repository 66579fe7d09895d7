"""No rule hides an outage, and the notification arrives while it lasts."""

import asyncio
import random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kit.stack.incidents import watched
from kit.stack.notifier import notifier
from kit.stack.recording import JOBS, Recording, records
from zerostate.stack.otlp import SpanKind

_PRODUCTION = {"deployment.environment.name": "production"}


def _arrivals(rng, rate, end_s):
    at_s = 0
    while (at_s := at_s + rng.expovariate(rate)) < end_s:
        yield at_s


def _two_rates(rng, before, after):
    later_s = (900 + at_s for at_s in _arrivals(rng, after, 600))
    return [*_arrivals(rng, before, 900), *later_s]


def _causes(incidents):
    return [each["causes"][0]["name"] for each in incidents]


@pytest.mark.parametrize("usual", [0, 0.2, 0.4, 0.7])
def test_rise_of_failures_by_30_points_is_found_from_any_level(usual):
    rng, spans = random.Random(1), Recording()
    for at_s in _arrivals(rng, 1, 1_500):
        has_failed = rng.random() < usual + 0.3 * (at_s >= 900)
        spans.add("api GET", at_s, error="boom" if has_failed else None)

    assert _causes(spans.incidents(1_500)) == ["api"]


@pytest.mark.parametrize("usual", [0.2, 0.7])
def test_steady_failures_are_no_incident(usual):
    rng, spans = random.Random(1), Recording()
    for at_s in _arrivals(rng, 3, 1_500):
        spans.add("api GET", at_s, error="boom" if rng.random() < usual else None)

    assert spans.incidents(1_500) == []


@pytest.mark.parametrize("rates", [(3, 3, 1, 4), (4, 1.5, 1.5, 1.5)])
def test_failures_that_follow_the_mix_of_routes_are_no_incident(rates):
    rng, spans = random.Random(1), Recording()
    spans.serve("api GET /a", _two_rates(rng, *rates[:2]))
    for at_s in _two_rates(rng, *rates[2:]):
        spans.add("api GET /b", at_s, error="boom" if rng.random() < 0.35 else None)

    assert spans.incidents(1_500) == []


def test_errors_that_grow_with_the_requests_of_a_route_are_no_incident():
    times_s = _two_rates(random.Random(1), 0.5, 2)
    spans = Recording().serve("web GET /a", [n / 3 for n in range(4_500)])
    spans.serve("web GET /b", times_s)

    assert spans.incidents(1_500, logs=[records("old", map(int, times_s))]) == []


def test_known_error_that_drifts_as_the_traffic_falls_is_no_incident():
    rng = random.Random(1)
    spans = Recording().serve("web GET", _two_rates(rng, 4, 1.5))
    logs = [records("no budget", map(int, _two_rates(rng, 2, 2.6)))]

    assert spans.incidents(1_500, logs=logs) == []


def test_frequent_job_that_stops_soon_after_a_restart_is_reported():
    times_s = [*range(0, 1_700, 5), *range(1_725, 1_900, 5)]
    spans = Recording(_PRODUCTION).serve("api GET", range(0, 2_200, 2))
    spans.serve("api settle", times_s, kind=SpanKind.INTERNAL)

    assert _causes(spans.incidents(2_200)) == ["api"]


def test_known_error_that_is_logged_five_times_as_often_is_an_incident():
    spans = Recording().serve("web GET", [n / 5 for n in range(4_500)])
    times_s = sorted([*range(0, 900, 5), *(n for n in range(700, 780) if n % 5)])

    incidents = spans.incidents(900, logs=[records("no budget", times_s)])

    assert _causes(incidents) == ["web"]


@pytest.mark.parametrize(
    ("period_s", "first_s", "is_reported"),
    [(2, 0, True), (5, 0, True), (15, 0, True), (5, 1_200, False), (25, 1_200, True)],
    ids=["2 s", "5 s", "15 s", "batch", "new job"],
)
def test_frequent_job_that_stops_is_reported(period_s, first_s, is_reported):
    spans = Recording(_PRODUCTION).serve("api GET", range(0, 2_200, 2))
    spans.serve("api settle", range(first_s, 1_900, period_s), kind=SpanKind.INTERNAL)

    assert _causes(spans.incidents(2_200)) == ["api"] * is_reported


def test_job_without_a_rhythm_may_stop():
    times_s = [at for at in range(0, 1_900, 2) if at % 6 == 0 or at // 120 % 2]
    spans = Recording(_PRODUCTION).serve("api GET", range(0, 2_200, 2))
    spans.serve("api settle", times_s, kind=SpanKind.INTERNAL)

    assert spans.incidents(2_200) == []


@pytest.mark.parametrize(("count", "is_reported"), [(10, False), (12, True)])
def test_known_error_needs_ten_records_beyond_the_usual(count, is_reported):
    spans = Recording().serve("web GET", [n / 5 for n in range(4_500)])
    times_s = [*range(0, 600, 100), *range(700, 700 + count)]

    incidents = spans.incidents(900, logs=[records("no budget", times_s)])

    assert _causes(incidents) == ["web"] * is_reported


def _shop(others, stop_s, end_s, *, rate=2):
    """Return an API that dies, with any of the other kinds of traffic."""
    spans = Recording(_PRODUCTION)
    for at_s in _arrivals(random.Random(1), rate, stop_s):
        top = spans.add("api POST", at_s, 0.02)
        if "consumer" in others:
            fields = {"parent": top, "kind": SpanKind.PRODUCER, "facts": JOBS}
            sent = spans.add("api send", at_s, 0.001, **fields)
            spans.add("worker job", at_s + 0.01, parent=sent, kind=SpanKind.CONSUMER)
        if "callee" in others:
            call = spans.add("api GET", at_s, parent=top, kind=SpanKind.CLIENT)
            spans.add("stock GET", at_s, 0.005, parent=call)
    for name, last_s in (("busy", end_s), ("stopped", stop_s)):
        if f"{name} neighbour" in others:
            spans.serve(f"{name} GET", range(last_s))
        if f"{name} user of the callee" in others:
            spans.serve(f"stock GET /{name}", range(0, last_s, 2))
    if "health checks" in others:
        spans.serve("api GET /healthz", range(0, stop_s, 10))
    for service in ("worker", "stock", "cron"):
        if f"job of {service}" in others:
            spans.serve(f"{service} tick", range(0, end_s, 5), kind=SpanKind.INTERNAL)
    return spans


_SIGNS_OF_LIFE = "job of worker", "job of stock", "job of cron", "busy neighbour"
_OTHER_TRAFFIC = (
    *_SIGNS_OF_LIFE,
    *("consumer", "callee", "health checks", "stopped neighbour"),
    *("busy user of the callee", "stopped user of the callee"),
)


@settings(max_examples=12, deadline=None, derandomize=True)
@given(st.sampled_from(_SIGNS_OF_LIFE), st.sets(st.sampled_from(_OTHER_TRAFFIC)))
@example("job of stock", {"stopped user of the callee"})
@example("job of worker", {"consumer"})
def test_no_other_traffic_hides_a_total_outage(sign, others):
    """Without any sign of life, the outage cannot be told from one of the telemetry."""
    incidents = _shop({sign, *others}, 600, 780).incidents(780)

    assert "api" in {cause["name"] for each in incidents for cause in each["causes"]}


@pytest.mark.parametrize(("pause_s", "causes"), [(1, ["api"]), (60, [])])
def test_only_spans_that_arrive_late_at_their_own_pace_excuse_a_gap(pause_s, causes):
    """The second part of the API's spans is of an import, or of an exporter that lags."""
    api = Recording(_PRODUCTION).serve("api GET", [n / 2 for n in range(1_400)])
    neighbour = Recording(_PRODUCTION)
    for at_s in range(1_000):
        neighbour.add("shop GET", at_s, trace=10**9 + at_s)

    async def run():
        async with watched(neighbour.batch(end_s=850), api.batch(end_s=640)) as stack:
            await stack.body(850)
            await stack.store.write(neighbour.batch(850, 850 + pause_s))
            await stack.store.write(api.batch(640))
            return await stack.body(850 + pause_s)

    assert _causes(asyncio.run(run())["incidents"]) == causes


def _topic(wait_s):
    """Return four messages per second in four partitions, which have a fault from 400 s."""
    spans = Recording(_PRODUCTION)
    for number, at_s in enumerate(_arrivals(random.Random(1), 4, 600)):
        fields = {"kind": SpanKind.PRODUCER, "facts": JOBS}
        top = spans.add("api POST", at_s)
        sent = spans.add("api send", at_s, 0.001, parent=top, **fields)
        facts = {"messaging.destination.partition.id": str(number % 4)}
        start_s = at_s + 0.01 + (wait_s(at_s - 400, number % 4) if at_s > 400 else 0)
        fields = {"parent": sent, "kind": SpanKind.CONSUMER, "facts": facts}
        spans.add("worker job", start_s, **fields)
    return spans


_FAULTS = {
    "stopped service": lambda: _shop({"consumer", "job of worker"}, 400, 600, rate=4),
    "stopped consumer": lambda: _topic(lambda _age_s, _partition: 1_000),
    "stalled partition": lambda: _topic(lambda _, partition: 1_000 * (not partition)),
    "growing backlog": lambda: _topic(lambda age_s, _partition: age_s),
}


@pytest.mark.parametrize("fault", _FAULTS)
def test_fault_is_notified_within_a_minute(tmp_path, fault):
    spans = _FAULTS[fault]()

    async def notified_s():
        async with notifier(tmp_path) as stack:
            while (now_s := int(stack.clock.now_s)) < 600 and not stack.alerts():
                step_s = 100 if now_s < 400 else 5
                # Spans are exported 5 s after their end.
                await stack.store.write(spans.batch(now_s - 5, now_s + step_s - 5))
                await stack.tick(step_s)
            return now_s

    assert 400 < asyncio.run(notified_s()) <= 460
