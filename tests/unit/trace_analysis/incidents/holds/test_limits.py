"""Tests that no hold hides harm, and that a held change stays visible."""

import asyncio

import pytest

from kit.stack.incidents import body_of, briefs, causes, watched
from kit.stack.recording import JOBS, Recording, gauge, http
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds import retired, rules
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.measure.tracks import Effect


def _shop(end_s, environment="production"):
    spans = Recording({"deployment.environment.name": environment})
    return spans.serve("shop GET /item", range(0, end_s, 10))


def _notified(incidents):
    return [
        causes(each)[0]
        for each in incidents
        if each["status"] == "ongoing" and "hold" not in each
    ]


@pytest.mark.parametrize("kind", [SpanKind.SERVER, SpanKind.INTERNAL])
@pytest.mark.parametrize(
    ("environment", "is_held"),
    [("production", False), ("eu-prod", False), ("pre-prod", True)],
)
def test_new_service_that_stops_is_reported_in_production_and_visible_elsewhere(
    environment, is_held, kind
):
    spans = _shop(2_400, environment)
    spans.serve("web work", range(900, 1_500, 2), kind=kind)

    body = body_of(spans.batch(), now_s=2_400)

    assert _notified(body["incidents"]) == ["web"] * (not is_held)
    assert [each["active"] for each in body["holds"]] == [True] * is_held


@pytest.mark.parametrize(("last_job_s", "notified"), [(14_000, []), (8_000, ["cron"])])
def test_end_of_a_batch_is_no_outage_of_a_worker_whose_rare_jobs_continue(
    last_job_s, notified
):
    spans = _shop(14_000)
    spans.serve("cron reconcile", range(0, last_job_s, 1_200), kind=SpanKind.INTERNAL)
    spans.serve("cron export", range(7_400, 7_880, 3), kind=SpanKind.INTERNAL)

    assert _notified(spans.incidents(14_000)) == notified


def test_few_other_requests_witness_a_stop_in_production():
    spans = _shop(600).serve("web GET /cart", range(0, 600, 2))
    spans.serve("shop GET /item", range(600, 1_500, 40))

    assert _notified(spans.incidents(1_500)) == ["web"]


@pytest.mark.parametrize(("every", "count"), [(25, 1), (4, 0)])
def test_constant_waits_are_an_incident_if_they_were_rare(every, count):
    spans = Recording()
    for at in range(1_200):
        spans.add("web GET", at, 10 if at >= 900 or at % every == 0 else 0.05)

    assert len(spans.incidents(1_200)) == count


def test_lasting_loss_of_traffic_is_reported_despite_earlier_pauses():
    sessions_s = [3_000 * n + at for n in range(5) for at in range(0, 1_800, 5)]
    later_s = [*range(15_000, 21_000, 2), *range(21_000, 27_000, 12)]
    spans = _shop(27_000).serve("web GET /cart", sessions_s + later_s)

    assert _notified(spans.incidents(27_000)) == ["web"]


@pytest.mark.parametrize(
    ("pause_s", "probed_from_s", "kind", "count"),
    [
        (75, 600, SpanKind.SERVER, 0),
        (75, 670, SpanKind.SERVER, 1),
        (75, 600, SpanKind.INTERNAL, 1),
        (240, 600, SpanKind.SERVER, 1),
    ],
    ids=["lull", "restart", "worker", "long"],
)
def test_brief_lack_of_users_is_not_listed_while_health_checks_are_served(
    pause_s, probed_from_s, kind, count
):
    spans = _shop(1_000)
    spans.serve("web work", [*range(600), *range(600 + pause_s, 1_000)], kind=kind)
    probes_s = [*range(0, 600, 15), *range(probed_from_s, 1_000, 15)]

    assert len(spans.serve("web GET /health", probes_s).incidents(1_000)) == count


@pytest.mark.parametrize(
    ("first_request_s", "notified"),
    [(0, ["web"]), (60, ["web"]), (1_800, [])],
    ids=["steady demand", "demand after warming up", "first session"],
)
def test_health_checks_excuse_a_service_only_if_it_has_lacked_users_before(
    first_request_s, notified
):
    spans = _shop(3_400).serve("web GET /cart", range(first_request_s, 3_000, 2))
    spans.serve("web GET /health", range(0, 3_400, 15))

    assert _notified(spans.incidents(3_400)) == notified


@pytest.mark.parametrize("route", ["/ping/{code}", "ping/<uuid:code>", "/metrics/:id"])
def test_service_is_not_silent_while_it_serves_a_route_that_resembles_a_probe(route):
    spans = _shop(1_000).serve("web GET /cart", range(0, 600, 2))

    assert spans.serve(f"web GET {route}", range(0, 1_000, 2)).incidents(1_000) == []


@pytest.mark.parametrize("has_caller_paused", [False, True], ids=["unused", "idle"])
@pytest.mark.parametrize(("probed_s", "notified"), [(1_200, []), (600, ["api"])])
def test_service_without_demand_is_reported_if_its_health_checks_stop(
    has_caller_paused, probed_s, notified
):
    spans = Recording().serve("api GET /healthz", range(0, probed_s, 5))
    spans.serve("web GET /about", range(0, 1_200, 2))
    for at in range(0, 600 if has_caller_paused else 1_200, 2):
        top = spans.add("web GET /cart", at)
        if at < 600:
            fields = {"kind": SpanKind.CLIENT, "facts": http(200)}
            call = spans.add("web GET", at, 0.008, parent=top, **fields)
            spans.add("api GET /price", at, 0.005, parent=call)

    incidents = spans.incidents(1_200, metrics=[gauge(range(0, 1_200, 30), "api")])

    assert _notified(incidents) == notified


def test_broken_exporter_excuses_missing_health_checks():
    spans = Recording().serve("api GET /healthz", range(0, 600, 5))
    for at in range(0, 1_200, 3):
        top = spans.add("web GET /cart", at)
        fields = {"kind": SpanKind.CLIENT, "facts": http(200)}
        call = spans.add("web GET", at, 0.008, parent=top, **fields)
        spans.add("api GET /price", at, 0.005, parent=call, is_exported=at < 600)

    body = body_of(spans.batch(), now_s=1_200)

    assert body["incidents"] == []
    assert [each["rule"] for each in body["holds"]] == ["spans_missing"]


def _send(spans, top, at, **fields):
    sent = spans.add(
        "web send", at, 0.002, parent=top, kind=SpanKind.PRODUCER, facts=JOBS, **fields
    )
    spans.add("mail send", at + 0.01, parent=sent, kind=SpanKind.CONSUMER, facts=JOBS)


@pytest.mark.parametrize(
    ("kind", "has_shop", "metered", "notified"),
    [
        (SpanKind.INTERNAL, True, [], []),
        (SpanKind.SERVER, False, [], []),
        (SpanKind.SERVER, False, ["collector"], ["web"]),
    ],
    ids=["script", "everything", "all but metrics"],
)
def test_consumer_that_stops_with_its_producer_is_not_reported(
    kind, has_shop, metered, notified
):
    spans = _shop(2_000 * has_shop, "")
    spans.serve("mail GET /healthz", range(900, 1_500, 5))
    for at in range(900, 1_500, 3):
        _send(spans, spans.add("web work", at, kind=kind), at)
    metrics = [gauge(range(0, 2_000, 30), each) for each in metered]

    assert _notified(spans.incidents(2_000, metrics=metrics)) == notified


@pytest.mark.parametrize(("version", "notified"), [("2", []), ("1", ["mail"])])
def test_consumer_may_lose_its_health_checks_after_a_release_of_its_producer(
    version, notified
):
    spans = Recording().serve("mail GET /healthz", range(0, 600, 5))
    for at in range(0, 1_200, 3):
        resource = {"service.version": "1" if at < 600 else version}
        top = spans.add("web GET /cart", at, resource=resource)
        if at < 600:
            _send(spans, top, at, resource=resource)

    assert _notified(spans.incidents(1_200)) == notified


@pytest.mark.parametrize(("resumed_s", "count"), [(680, 1), (790, 0)])
def test_quiet_service_witnesses_a_brief_outage_despite_a_gap_at_its_start(
    resumed_s, count
):
    spans = Recording().serve("web GET", [*range(0, 600, 5), *range(800, 1_500, 5)])
    spans.serve("shop GET", [*range(0, 600, 30), *range(resumed_s, 1_500, 30)])

    assert [causes(each) for each in spans.incidents(1_500)] == [["web"]] * count


def test_stored_hold_of_a_retired_rule_survives_an_upgrade(monkeypatch):
    spans = _shop(2_400).serve("web GET /cart", range(900, 1_500, 2))
    reason = retired.REASONS["held_as_short_lived"](length_s=600)

    def judge(situation):
        hold = Hold("short_lived", reason, situation.change.alarm_s, is_final=True)
        return BoundedHold(hold, stop=Stop.IN_PRODUCTION)

    async def run():
        async with watched(spans.batch(end_s=1_800)) as stack:
            with monkeypatch.context() as patch:
                patch.setattr(rules, "RULES", [(judge, [Effect.SILENT])])
                await stack.body(1_800)
            stack.restart()
            await stack.store.write(spans.batch(1_800))
            return await stack.body(2_400)

    body = asyncio.run(run())

    [hold] = body["holds"]
    assert briefs(body["incidents"]) == []
    assert (hold["rule"], hold["active"]) == ("short_lived", True)
    assert hold["reason"].startswith("It had been running for only 10 min")


def test_one_outage_does_not_excuse_the_next_in_production():
    spans = Recording({"deployment.environment.name": "production"})
    spans.serve("shop GET /item", range(0, 9_000, 10))
    spans.serve("web GET /cart", [*range(0, 1_800, 4), *range(3_600, 6_000, 4)])

    assert ["hold" in each for each in spans.incidents(9_000)] == [False, False]
