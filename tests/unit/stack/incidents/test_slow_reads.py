"""Incidents are notified although reads of the store time out."""

import asyncio
import math
import threading

import pytest

from kit.stack.notifier import WEBHOOK, notifier
from kit.stack.spans import batch, of_service, span
from kit.stack.traffic import during, traffic
from zerostate.errors import QueryDeadlineError
from zerostate.stack.alerts import alerting
from zerostate.stack.app.incident_health import health_fields
from zerostate.stack.derived import span_reader
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.stack.incidents import summariser
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.context.cancellation import StoreOverloadedError
from zerostate.stack.store.queries.reader import _QUERY_THREADS

_INCIDENTS = f"{WEBHOOK}notify: [incidents]"
_SLOWDOWN = during(400, 10**6, query=800)


def _healthy(_at_s, request):
    return request


def _run(directory, scenario):
    async def run():
        async with notifier(directory, _INCIDENTS) as stack:
            await scenario(stack)

    asyncio.run(run())


def _time_out(stack, when, error=QueryDeadlineError):
    """Fail the reads of spans for which `when` holds, given their start and length."""
    samples = stack.store.reader.samples
    of_window, zero_ns = samples.of_window, stack.clock.wall_ns()
    zero_s = zero_ns // 10**9 - stack.clock.now_s

    async def read(first_ns, last_ns):
        if when(first_ns // 10**9 - zero_s, (last_ns - first_ns) / 10**9):
            raise error("query timed out")
        return await of_window(first_ns, last_ns)

    samples.of_window = read


async def _play(stack, fault, until_s):
    """Run one round for every 20 s of traffic, as the scheduler does."""
    stack.analyses.data.is_scheduled = True
    while (first_s := stack.clock.now_s) < until_s:
        spans = traffic(fault, first_s=first_s, length_s=first_s + 20, rate=1)
        await stack.store.write(spans)
        stack.clock.now_s += 20
        stack.alerting.availability.observe()
        await stack.analyses.evaluator.advance()
        await stack.tick(0)


def _slow_down(stack, monkeypatch):
    """Make each minute a read of 25 s, and return the list of the reads' starts."""
    reads = []
    monkeypatch.setattr(summariser, "monotonic", lambda: 25 * len(reads))
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 1)
    _time_out(stack, lambda first_s, _: reads.append(first_s))
    return reads


def _received(stack):
    return [(each["status"], each["labels"]["alertname"]) for each in stack.alerts()]


@pytest.mark.parametrize(
    ("fault", "expected"),
    [(_SLOWDOWN, [("firing", "ZeroStateIncident")]), (_healthy, [])],
)
@pytest.mark.parametrize("error", [QueryDeadlineError, StoreOverloadedError])
def test_timeouts_do_not_feed_themselves(tmp_path, fault, expected, error):
    async def scenario(stack):
        await _play(stack, fault, 300)
        # After a stall, the store can read little more than a minute at once.
        _time_out(
            stack, lambda _, length_s: stack.clock.now_s < 440 or length_s > 100, error
        )
        await _play(stack, fault, 640)
        assert _received(stack) == expected
        assert not stack.analyses.evaluator.is_behind

    _run(tmp_path, scenario)


@pytest.mark.parametrize(
    ("fault", "expected"),
    [(_SLOWDOWN, [("firing", "ZeroStateIncident")]), (_healthy, [])],
)
def test_detection_continues_without_unreadable_minutes(tmp_path, fault, expected):
    async def scenario(stack):
        await _play(stack, fault, 240)
        _time_out(stack, lambda first_s, _: first_s < 340)
        await _play(stack, fault, 660)
        assert _received(stack) == expected
        assert stack.analyses.evaluator.backlog

    _run(tmp_path, scenario)


@pytest.mark.parametrize("error", [QueryDeadlineError, StoreOverloadedError])
def test_change_is_notified_once_although_its_explanation_times_out(
    tmp_path, monkeypatch, error
):
    async def time_out(*_):
        raise error("query timed out")

    async def scenario(stack):
        with monkeypatch.context() as patch:
            patch.setattr(SpanReader, "window", time_out)
            await _play(stack, _SLOWDOWN, 520)
        [alert] = stack.alerts()
        assert alert["labels"]["cause"] == "postgresql://db:5432"
        assert "its spans could not be analysed" in alert["annotations"]["summary"]
        await _play(stack, _SLOWDOWN, 600)
        [(incident, _)] = stack.analyses.evaluator.results.incidents
        assert incident.id == alert["labels"]["id"]
        events = [each["annotations"]["event"] for each in stack.alerts()]
        assert events.count("opened") == 1
        assert "closed" not in events

    _run(tmp_path, scenario)


def test_five_minutes_without_evaluation_are_notified_once(tmp_path):
    async def scenario(stack):
        await _play(stack, _healthy, 100)
        _time_out(stack, lambda *_: stack.clock.now_s <= 600)
        await _play(stack, _healthy, 380)
        assert _received(stack) == []
        await _play(stack, _healthy, 600)
        [alert] = stack.alerts()
        assert alert["annotations"]["summary"].endswith("query timed out.")
        await _play(stack, _healthy, 960)
        name = "ZeroStateEvaluationFailing"
        assert _received(stack) == [("firing", name), ("resolved", name)]

    _run(tmp_path, scenario)


def test_failing_store_sends_only_its_own_alert(tmp_path):
    async def scenario(stack):
        stack.storage_problem = "the database is unreachable"
        _time_out(stack, lambda *_: True)
        await _play(stack, _healthy, 500)
        assert _received(stack) == [("firing", "ZeroStateStorageFailing")]

    _run(tmp_path, scenario)


def test_incident_stays_ongoing_while_its_spans_cannot_be_read(tmp_path):
    async def scenario(stack):
        await _play(stack, _SLOWDOWN, 520)
        _time_out(stack, lambda *_: True)
        await _play(stack, _SLOWDOWN, 900)
        times = 0, stack.clock.wall_ns()
        body = await stack.listing.incidents(times, waits=False)
        assert body["state"] == "failed"
        assert [each["status"] for each in body["incidents"]] == ["ongoing"]
        assert health_fields(stack.analyses.evaluator)["ongoingIncidents"] == 1

    _run(tmp_path, scenario)


def test_failing_store_is_notified_while_a_rule_waits_for_it(tmp_path, monkeypatch):
    monkeypatch.setattr(alerting, "POLL_INTERVAL_S", 0)
    is_queued = asyncio.Event()

    def summary_after_five_seconds(stack):
        def summary(_problem, _directory):
            stack.clock.now_s += 5
            return "the database does not answer"

        return summary

    async def scenario(stack):
        monkeypatch.setattr(
            alerting, "storage_summary", summary_after_five_seconds(stack)
        )
        monkeypatch.setattr(stack.alerting, "_evaluate_rules", asyncio.Event().wait)
        monkeypatch.setattr(stack.alerting.sender, "wake", is_queued.set)
        running = asyncio.create_task(stack.alerting.run())
        async with asyncio.timeout(30):
            await is_queued.wait()
        running.cancel()
        await asyncio.wait([running])
        [queued] = stack.alerting.state_store.notifications.values()
        assert queued.labels["alertname"] == "ZeroStateStorageFailing"

    _run(tmp_path, scenario)


@pytest.mark.parametrize("error", [QueryDeadlineError, StoreOverloadedError])
def test_stored_incident_is_listed_after_a_restart_with_slow_reads(tmp_path, error):
    async def scenario(stack):
        await _play(stack, _SLOWDOWN, 520)
        [(incident, _)] = stack.analyses.evaluator.results.incidents
        stack.clock.now_s = 900
        stack.restart()
        _time_out(stack, lambda *_: True, error)
        await _play(stack, _SLOWDOWN, 920)
        body = await stack.listing.incidents((0, stack.clock.wall_ns()), waits=False)
        assert [(e["id"], e["status"]) for e in body["incidents"]] == [
            (incident.id, "ongoing")
        ]

    _run(tmp_path, scenario)


def test_incident_is_notified_while_views_hold_all_query_threads(tmp_path):
    release = threading.Event()

    async def scenario(stack):
        await _play(stack, _SLOWDOWN, 380)
        reader = stack.store.reader
        views = [
            asyncio.create_task(reader._run(lambda _: release.wait()))
            for _ in range(_QUERY_THREADS)
        ]
        try:
            for first_s in range(380, 520, 20):
                spans = traffic(
                    _SLOWDOWN, first_s=first_s, length_s=first_s + 20, rate=1
                )
                await stack.store.write(spans)
                stack.clock.now_s += 20
                await stack.analyses.evaluator.advance()
                assert not stack.analyses.evaluator.is_behind
        finally:
            release.set()
            await asyncio.gather(*views)
        await stack.tick(0)
        assert _received(stack) == [("firing", "ZeroStateIncident")]

    _run(tmp_path, scenario)


def test_slow_read_of_the_newest_minute_defers_the_others(tmp_path, monkeypatch):
    async def scenario(stack):
        await stack.store.write(traffic(_healthy, length_s=180, rate=1))
        stack.clock.now_s = 180
        reads = _slow_down(stack, monkeypatch)
        await stack.analyses.evaluator.advance()
        assert len(reads) == 1
        assert reads[0] > 100
        assert stack.analyses.evaluator.backlog

    _run(tmp_path, scenario)


async def _long_round(stack, length_s, *senders):
    """Run one round after some traffic. A sender returns the batch of a range of seconds."""
    stack.analyses.data.is_scheduled = True
    first_s = int(stack.clock.now_s)
    for send in senders:
        await stack.store.write(send(range(first_s, first_s + length_s)))
    stack.clock.now_s += length_s
    await stack.analyses.evaluator.advance()
    await stack.tick(0)


def _sender(number, environment, *, every_s=1, fails_from_s=math.inf):
    def send(times_s):
        requests = (
            span(
                (number * 10**4 + at_s) * 40_503,
                1,
                "GET /",
                start_ms=at_s * 1000,
                kind=SpanKind.SERVER,
                error=at_s >= fails_from_s,
            )
            for at_s in times_s
            if at_s % every_s == every_s // 2
        )
        resource = (("deployment.environment.name", environment),)
        return batch(of_service(f"shop{number}", *requests, resource=resource))

    return send


def test_slow_store_is_not_read_again_to_explain_a_change(tmp_path, monkeypatch):
    async def scenario(stack):
        sender = _sender(1, "production", fails_from_s=400)
        await _long_round(stack, 380, sender)
        reads = _slow_down(stack, monkeypatch)
        for _ in range(3):
            await _long_round(stack, 80, sender)
        assert len(reads) == 3
        assert _received(stack) == [("firing", "ZeroStateIncident")]

    _run(tmp_path, scenario)


@pytest.mark.parametrize(
    ("environment", "start_s"), [("production", 700), ("dev", 400)]
)
def test_unexplained_change_hides_no_later_one_and_no_other_environment(
    tmp_path, monkeypatch, environment, start_s
):
    senders = (
        _sender(1, "production", fails_from_s=400),
        _sender(2, environment, fails_from_s=start_s),
    )

    async def scenario(stack):
        await _long_round(stack, 380, *senders)
        _slow_down(stack, monkeypatch)
        while stack.clock.now_s < 1_000:
            await _long_round(stack, 55, *senders)
        assert len({each["labels"]["id"] for each in stack.alerts()}) == 2

    _run(tmp_path, scenario)


def test_requests_in_unread_minutes_are_not_reported_as_stopped(tmp_path, monkeypatch):
    senders = _sender(1, "staging"), _sender(2, "production", every_s=30)

    async def scenario(stack):
        await _long_round(stack, 2_412, *senders)
        _slow_down(stack, monkeypatch)
        for _ in range(6):
            await _long_round(stack, 60, *senders)
            assert await stack.listing.unusual_stops() == {}

    _run(tmp_path, scenario)
