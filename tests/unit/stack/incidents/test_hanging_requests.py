"""Tests of requests that only their heartbeats show, because they do not end."""

import asyncio
from math import inf

import pytest

from kit.stack.incidents import briefs, causes, seconds, watched
from kit.stack.reasons import call
from kit.stack.recording import MYSQL, Recording, http
from kit.stack.spans import batch, of_service, span
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.hanging_requests import HangingRequests
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.otlp import SpanKind
from zerostate.stack.running import RunningSpans
from zerostate.stack.running.table import SpanReport
from zerostate.stack.triage.store import TriageStore
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S


def _report(running, start_s, elapsed_s, kind=SpanKind.SERVER, resource=()):
    """Report a heartbeat of a span of ``web``, and return its key."""
    reported = span(10**9 + start_s, 1, "GET", start_ms=start_s * 1000, kind=kind)
    return _heartbeat(running, reported, elapsed_s, resource)


def _heartbeat(running, reported, elapsed_s, resource=(), service="web"):
    key = reported.trace_id, reported.span_id
    payload = batch(of_service(service, reported, resource=resource)).payload
    times_ns = elapsed_s * NS_PER_S, 10 * NS_PER_S, running.clock.wall_ns()
    running.report(SpanReport(key, payload, service, *times_ns))
    return key


def _counts(requests):
    """Return the number of requests in each minute that has any, in order."""
    asyncio.run(requests.refresh())
    summaries = sorted(requests.summaries.items())
    return [int(each.cells["count"].sum()) for _, each in summaries]


@pytest.mark.parametrize(
    ("kind", "elapsed_s", "counts"),
    [
        (SpanKind.SERVER, 30, [1]),
        (SpanKind.CONSUMER, 30, [1]),
        (SpanKind.SERVER, 29, []),
        (SpanKind.CLIENT, 30, []),
        (SpanKind.INTERNAL, 30, []),
    ],
)
def test_only_requests_and_messages_hang_and_only_after_30_seconds(
    kind, elapsed_s, counts
):
    running = RunningSpans(FakeClock())
    _report(running, 0, elapsed_s, kind)

    assert _counts(HangingRequests(running)) == counts


def test_requests_count_in_the_minute_of_their_start_until_they_end():
    running = RunningSpans(FakeClock())
    requests = HangingRequests(running)
    first, second, _ = (_report(running, at, 200 - at) for at in (5, 55, 65))
    assert _counts(requests) == [2, 1]

    running.end(first)
    _report(running, 70, 130)
    assert _counts(requests) == [1, 2]

    running.finish([second])
    assert _counts(requests) == [2]


def test_request_belongs_to_the_namespace_and_environment_of_its_service():
    running = RunningSpans(FakeClock())
    resource = ("service.namespace", "shop"), ("deployment.environment.name", "eu")
    _report(running, 0, 60, resource=resource)

    asyncio.run((requests := HangingRequests(running)).refresh())
    [summary] = requests.summaries.values()

    assert [each[:2] for each in summary.series] == [("eu", "shop/web")]


def _listing(stack, running):
    samples, triage = stack.store.reader.samples, TriageStore(None)
    sources = Sources(
        samples=samples,
        analysis=stack.store.reader.analysis,
        triage=triage,
        running=running,
    )
    return IncidentListing(Evaluator(DerivedData(sources, stack.clock)))


async def _listed(listing):
    assert await listing.evaluator.catch_up(inf)
    return (await listing.incidents((0, 2**62)))["incidents"]


def _served(*hanging_s):
    times_s = [at for at in range(900) if at not in hanging_s]
    return Recording().serve("web GET", times_s).batch()


def test_heartbeats_open_an_incident_in_minutes_that_were_already_evaluated():
    hanging_s = range(600, 870, 2)

    async def run():
        async with watched(_served(*hanging_s)) as stack:
            stack.clock.now_s = 910
            running = RunningSpans(stack.clock)
            listing = _listing(stack, running)
            assert await _listed(listing) == []
            keys = [_report(running, at, 910 - at) for at in hanging_s]
            [incident] = await _listed(listing)
            assert briefs([incident]) == [("web", "ongoing", 600, None, 135, 135)]
            assert incident["summary"].startswith("135 requests did not end.")
            running.finish(keys)
            assert await _listed(listing) == []

    asyncio.run(run())


def test_long_requests_beside_the_usual_successes_are_no_incident():
    async def run():
        async with watched(_served()) as stack:
            stack.clock.now_s = 910
            running = RunningSpans(stack.clock)
            for at in range(600, 870, 2):
                _report(running, at, 910 - at)
            assert await _listed(_listing(stack, running)) == []

    asyncio.run(run())


@pytest.mark.parametrize(("time_s", "count"), [(0.4, 2), (8, 1)])
def test_only_a_severe_slowdown_accounts_for_requests_that_hang_later(time_s, count):
    spans, hanging_s = Recording(), range(1_200, 1_800, 2)
    for at in (each for each in range(1_840) if each not in hanging_s):
        spans.query("web GET", at, time_s if at >= 600 else 0.01)

    async def run():
        async with watched(spans.batch()) as stack:
            stack.clock.now_s = 1_850
            running = RunningSpans(stack.clock)
            for at in hanging_s:
                _report(running, at, 1_850 - at)
            return await _listed(_listing(stack, running))

    assert len(asyncio.run(run())) == count


@pytest.mark.parametrize("has_free_workers", [False, True])
def test_requests_that_still_wait_for_a_query_are_one_ongoing_incident(
    has_free_workers,
):
    spans, waiting = Recording(), []
    for at in range(1_500 if has_free_workers else 630):
        spans.query("web GET", at)
    for at in range(600, 630, 5):
        top = spans.add("web GET", at, is_exported=False)
        query = spans.add(
            "web call",
            at,
            parent=top,
            kind=SpanKind.CLIENT,
            facts=MYSQL,
            is_exported=False,
        )
        waiting += (at, top), (at, query)

    async def run():
        async with watched() as stack:
            running = RunningSpans(stack.clock)
            listing = _listing(stack, running)
            for now_s in (700, 850, 1_500):
                await stack.store.write(spans.batch(stack.clock.now_s, now_s))
                stack.clock.now_s = now_s
                for at, each in waiting:
                    _heartbeat(running, each, now_s - at)

                [incident] = await _listed(listing)

                assert briefs([incident]) == [("mysql", "ongoing", 600, None, 6, 0)]
                assert "for UPDATE stock" in incident["summary"]

    asyncio.run(run())


def _with_heartbeats(spans, beats, now_s):
    """Return the incidents, given the service, the span and the time of each heartbeat."""

    async def run():
        async with watched(spans.batch(end_s=now_s)) as stack:
            stack.clock.now_s = now_s
            running = RunningSpans(stack.clock)
            for service, each, at in beats:
                _heartbeat(running, each, at - seconds(each.start_ns), service=service)
            return await _listed(_listing(stack, running))

    return asyncio.run(run())


@pytest.mark.parametrize("route", ["GET", "GET /events"])
@pytest.mark.parametrize("every_s", [5, 40])
def test_open_streams_through_a_proxy_are_no_incident(route, every_s):
    spans, beats = Recording(), []
    for at in range(900):
        spans.query("proxy GET", at, facts=http(200))
    for at in range(600, 860, every_s):
        top = spans.add(f"proxy {route}", at, is_exported=False)
        sent = call(
            spans,
            top,
            "proxy call",
            facts={"http.request.method": "GET", "url.full": "http://backend/events"},
            is_exported=False,
        )
        beats += ("proxy", top, 905), ("proxy", sent, 905)
    assert _with_heartbeats(spans, beats, 905) == []


def test_one_open_socket_does_not_turn_idleness_into_an_outage():
    spans = Recording().serve("web GET", range(600))
    assert (
        _with_heartbeats(
            spans,
            [("web", spans.add("web GET /ws", 590, is_exported=False), 1500)],
            1500,
        )
        == []
    )


def test_running_calls_have_not_ended_together():
    spans, beats = Recording(), []
    for at in range(700):
        is_hanging = at >= 600 and at % 3 == 0
        top = spans.add("web GET", at, 0.02, is_exported=not is_hanging)
        query = call(spans, top, "web q", facts=MYSQL, is_exported=not is_hanging)
        if is_hanging:
            beats += ("web", top, 700), ("web", query, 700)
    found = [e["mechanism"] for e in _with_heartbeats(spans, beats, 700)]
    assert len(found) == 1
    assert "ended together" not in str(found)


def test_hang_inside_a_traced_callee_is_one_incident_of_the_callee():
    spans, beats = Recording(), []
    for at in range(800):
        is_hanging = at >= 600 and at % 2 == 0
        top = spans.add("web GET", at, 0.02, is_exported=not is_hanging)
        query = call(spans, top, "web q", facts=http(200), is_exported=not is_hanging)
        served = spans.add(
            "api GET", at + 0.002, 0.005, parent=query, is_exported=not is_hanging
        )
        if is_hanging:
            beats += ("web", top, 800), ("web", query, 800), ("api", served, 800)
    found = _with_heartbeats(spans, beats, 800)
    assert "api" in [causes(e)[0] for e in found]


def test_request_that_runs_on_after_the_timeout_of_its_proxy_counts_once():
    spans, beats = Recording(), []
    for at in range(700):
        is_hanging = at in range(600, 630, 5)
        fields = {"time_s": 30, "error": ""} if is_hanging else {}
        sent = spans.query(
            "proxy GET", at, facts=http(504 if is_hanging else 200), **fields
        )
        top = spans.add("web GET /", at, parent=sent, is_exported=not is_hanging)
        query = call(spans, top, "web query", facts=MYSQL, is_exported=not is_hanging)
        if is_hanging:
            beats += ("web", top, 700), ("web", query, 700)

    assert briefs(_with_heartbeats(spans, beats, 700)) == [
        ("mysql", "ongoing", 600, None, 6, 6)
    ]
