"""Tests that periods of harm give an incident its times, and that nothing mild changes them."""

from random import Random

import pytest

from kit.stack.incidents import body_of, brief, briefs, causes, mechanism
from kit.stack.reasons import call, thrown
from kit.stack.recording import MYSQL, Recording, records
from zerostate.stack.otlp import SpanKind


def _queries(fields_at, end_s, every_s=1):
    spans = Recording()
    for at in range(0, end_s, every_s):
        spans.query("web GET", at, **{"time_s": 0.08, **fields_at(at)})
    return spans.incidents(end_s)


def _severe(incidents):
    return [each for each in incidents if not each["minor"]]


@pytest.mark.parametrize("start_s", [500, 880, 1_500])
@pytest.mark.parametrize(
    "fault", [{"time_s": 3}, {"error": "disk full"}], ids=["slow", "failing"]
)
def test_mild_lasting_slowdown_neither_dates_nor_prolongs_a_fault(start_s, fault):
    def fields_at(at):
        if start_s <= at < start_s + 100:
            return fault
        return {"time_s": 0.24} if at >= 300 else {}

    mild, severe = _queries(fields_at, start_s + 300, 2)

    assert (mild["minor"], *brief(mild)[1:3], mild["failedRequests"]) == (
        True,
        "ongoing",
        300,
        0,
    )
    assert (severe["minor"], *brief(severe)[1:3]) == (False, "recovered", start_s)
    assert brief(severe).end_s == pytest.approx(start_s + 100, abs=3)
    assert severe["affectedRequests"] == 50
    assert ("hold" in mild, "hold" in severe) == (True, False)


def test_mild_tail_does_not_prolong_a_fault():
    found = _queries(
        lambda at: {"time_s": 0.08 if at < 300 else 3 if at < 400 else 0.24}, 700
    )

    assert briefs(_severe(found)) == [("mysql", "recovered", 300, 402, 100, 0)]


@pytest.mark.parametrize(
    ("version", "expected_s"),
    [("1", [300]), ("2", [300, 380])],
    ids=["same", "release"],
)
def test_short_pause_separates_faults_only_before_a_release(version, expected_s):
    def fields_at(at):
        resource = {"service.version": version if at >= 380 else "1"}
        is_failing = 300 <= at < 360 or 380 <= at < 440
        return {"resource": resource, "error": "disk full" if is_failing else None}

    found = _queries(fields_at, 600)

    assert sorted(brief(each).start_s for each in found) == expected_s


def test_steady_rise_is_one_period():
    [incident] = _queries(lambda at: {"time_s": 0.08 + max(0, at - 300) / 50}, 600)

    assert brief(incident).start_s < 330


def test_rare_failures_do_not_date_an_outage_with_another_error():
    def fields_at(at):
        if 500 <= at < 560:
            return {"error": "disk full"}
        return {"error": "deadlock"} if at >= 300 and at % 6 == 0 else {}

    [outage] = [e for e in _queries(fields_at, 700) if "disk full" in e["summary"]]

    assert brief(outage)[1:4] == ("recovered", 500, 559)


def test_crash_keeps_its_title_although_the_restart_is_slow():
    spans = Recording().serve("shop GET", range(900))
    spans.serve("web GET", [*range(600), *range(730, 900)])
    spans.serve("web GET", range(690, 730), 3)

    [incident] = spans.incidents(900)

    assert (incident["title"], brief(incident).start_s) == ("web was silent", 599)


def test_mild_slowdown_around_failures_of_its_service_is_no_further_incident():
    spans = Recording()
    for at in range(700):
        spans.add("web GET /a", at, 0.24 if 290 <= at < 400 else 0.08)
        spans.add("web GET /b", at, error="refused" if 300 <= at < 380 else None)

    assert briefs(spans.incidents(700)) == [("web", "recovered", 300, 379, 190, 80)]


def test_few_timeouts_belong_to_their_slowdown():
    def fields_at(at):
        if at in (290, 340):
            return {"time_s": 20, "error": "lock wait timeout"}
        return {"time_s": 8} if 300 <= at < 400 else {}

    [incident] = _queries(fields_at, 600, 10)

    assert (brief(incident).start_s, incident["failedRequests"]) == (290, 2)


def test_summary_starts_with_the_share_of_all_requests():
    spans = Recording().serve("web GET /a", range(400)).serve("other GET", range(400))
    for at in range(0, 400, 2):
        spans.query("web GET /b", at, error="refused" if 300 <= at <= 340 else None)

    [incident] = spans.incidents(400)

    assert incident["summary"].startswith("21 of 62 requests failed. mysql was failing")


@pytest.mark.parametrize(
    ("earlier_s", "length_s", "is_held"),
    [(0, 1_500, True), (0, 2_100, False), (900, 2_100, True)],
)
def test_minor_change_is_notified_only_well_beyond_the_usual_ones(
    earlier_s, length_s, is_held
):
    def fields_at(at):
        return {"time_s": 0.24} if at >= 3_000 or 600 <= at < 600 + earlier_s else {}

    incident = _queries(fields_at, 3_000 + length_s, 5)[-1]

    assert (incident["minor"], "hold" in incident) == (True, is_held)


@pytest.mark.parametrize(("now_s", "is_held"), [(420, True), (640, False)])
def test_minor_change_of_a_release_is_notified_if_it_lasts(now_s, is_held):
    def fields_at(at):
        version, time_s = ("2", 0.24) if at >= 300 else ("1", 0.08)
        return {"time_s": time_s, "resource": {"service.version": version}}

    [incident] = _queries(fields_at, now_s)

    assert (incident["minor"], mechanism(incident), "hold" in incident) == (
        True,
        "deployment",
        is_held,
    )


def _fleet(factor_of):
    """Return the incidents of two instances whose own code and queries slow down alike."""
    spans, random = Recording(), Random(1)
    for number in range(1_000):
        at, pod = number / 2, "ab"[number % 2]
        factor = random.uniform(0.8, 1.2) * (factor_of[pod] if 300 <= at < 400 else 1)
        resource = {"k8s.pod.name": pod}
        top = spans.add("web GET", at, 0.1 * factor, resource=resource)
        call(spans, top, "web SELECT", 0.07 * factor, facts=MYSQL, resource=resource)
    return spans.incidents(500)


@pytest.mark.parametrize(("factor", "is_minor"), [(6, True), (30, False)])
def test_service_is_blamed_if_all_its_parts_slow_down_together(factor, is_minor):
    [incident] = _fleet({"a": factor, "b": factor})

    assert (causes(incident)[0], mechanism(incident)) == ("web", "stalled_caller")
    assert incident["minor"] is is_minor


@pytest.mark.parametrize(
    ("wait_s", "cause", "is_minor"), [(0.04, "web", True), (0, "mysql", False)]
)
def test_wait_that_every_call_suffers_clears_the_callee_with_most_calls(
    wait_s, cause, is_minor
):
    spans, random = Recording(), Random(1)
    for at in range(500):
        is_busy = 300 <= at < 400
        query_s, remote_s = (
            0.002 + 0.04 * is_busy,
            random.uniform(0.07, 0.09) + wait_s * is_busy,
        )
        top = spans.add("web GET", at, 0.01 + remote_s + 10 * query_s)
        call(
            spans,
            top,
            "web GET",
            remote_s,
            facts={"server.address": "rates", "http.request.method": "GET"},
        )
        for number in range(10):
            start_s = at + 0.005 + remote_s + number * query_s
            spans.add(
                "web SELECT",
                start_s,
                query_s,
                parent=top,
                kind=SpanKind.CLIENT,
                facts=MYSQL,
            )

    [incident] = spans.incidents(500)

    assert (causes(incident)[0], incident["minor"]) == (cause, is_minor)
    assert ("slowed down together" in incident["summary"]) is is_minor


@pytest.mark.parametrize(
    ("usual_s", "during_s"),
    [((0.03, 0.16, 0.29), (0.03, 0.22, 0.25, 0.29)), ((0.02, 0.02, 0.2), (0.02, 0.2))],
    ids=["higher median", "doubled median"],
)
def test_jitter_of_another_call_does_not_clear_a_slow_database(usual_s, during_s):
    spans = Recording()
    for number, at in enumerate(range(0, 460, 5)):
        query_s, times_s = (0.062, during_s) if 300 <= at < 360 else (0.002, usual_s)
        remote_s = times_s[number % len(times_s)]
        top = spans.add("web GET", at, 0.01 + remote_s + 20 * query_s)
        fields = {"parent": top, "kind": SpanKind.CLIENT}
        remote = {"server.address": "rates", "http.request.method": "GET"}
        spans.add("web GET", at, remote_s, facts=remote, **fields)
        for query in range(20):
            start_s = at + 0.005 + remote_s + query * query_s
            spans.add("web SELECT", start_s, query_s, facts=MYSQL, **fields)

    [incident] = spans.incidents(460)

    assert (causes(incident)[0], incident["minor"]) == ("mysql", False)


@pytest.mark.parametrize("factors", [(1, 5), (3, 15)], ids=["idle", "loaded"])
def test_slow_instance_is_named_whatever_the_load_of_the_fleet(factors):
    [incident] = _fleet(dict(zip("ab", factors, strict=True)))

    assert "web (instance b) was slow" in incident["summary"]
    assert "hold" not in incident


@pytest.mark.parametrize(
    ("path", "cause"),
    [
        ("node_modules/mysql2/packet.js", "mysql://db:3306"),
        ("mysql-report/main.js", "web"),
    ],
)
def test_exception_of_a_driver_blames_its_database(path, cause):
    spans, facts = Recording(), MYSQL | {"server.address": "db", "server.port": 3306}
    stack = f"Error: denied\n    at Packet.fail (/srv/{path}:10:17)"
    for at in range(300):
        spans.query("web GET", at, facts=facts)
    spans.serve(
        "web GET",
        range(300, 340),
        error="denied",
        events=[thrown("Error", "denied", stack)],
    )

    [incident] = spans.incidents(340)

    assert causes(incident)[0] == cause
    assert cause in incident["summary"]


def test_service_that_serves_health_checks_is_not_called_silent():
    spans = Recording().serve("web GET /cart", range(600))
    spans.serve("web GET /healthz", range(0, 1_200, 10))

    [incident] = spans.incidents(1_200)

    assert incident["title"] == "web is without traffic"
    assert incident["summary"].endswith("it served only health checks.")


def test_minor_incidents_are_listed_last():
    spans = Recording()
    for at in range(0, 700, 2):
        spans.query(
            "web GET",
            at,
            0.24 if at >= 500 else 0.08,
            error="refused" if 200 <= at < 260 else None,
        )

    listed = body_of(spans.batch(), now_s=700)["incidents"]

    assert [(e["minor"], e["status"]) for e in listed] == [
        (False, "recovered"),
        (True, "ongoing"),
    ]


def test_errors_that_a_worker_logs_belong_to_the_outage_of_its_database():
    spans = Recording()
    for at in range(0, 600, 2):
        is_down = 300 <= at < 400
        spans.query("web GET", at, error="refused" if is_down else None)
        (spans.add if is_down else spans.query)("worker job", at)
    logs = [records("cannot connect", range(300, 400, 2), "worker")]

    assert [causes(each)[0] for each in spans.incidents(600, logs=logs)] == ["mysql"]


@pytest.mark.parametrize(
    ("slow_until_s", "titles"),
    [
        (400, ["mysql was failing"]),
        (850, ["mysql was failing", "mysql was slow"]),
    ],
)
def test_slowdown_after_failures_is_their_recovery_only_if_it_is_brief(
    slow_until_s, titles
):
    def fields_at(at):
        if 300 <= at < 360:
            return {"error": "refused"}
        return {"time_s": 0.6} if 360 <= at < slow_until_s else {}

    incidents = _queries(fields_at, 1_000)

    assert [each["title"] for each in incidents] == titles


def test_slowdown_that_a_worse_one_ends_is_not_described_as_harmless():
    spans = Recording()
    for at in range(800):
        time_s = 0.08 if not 300 <= at < 600 else 0.8 if at < 500 else 8
        spans.query("web GET", at, time_s)

    body = body_of(spans.batch(), now_s=800)

    assert [brief(each).affected for each in body["incidents"]] == [300]
    assert body["holds"] == []
