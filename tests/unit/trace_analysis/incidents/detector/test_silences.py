"""Tests of services and jobs that stop, and of the telemetry that shows it to be an outage."""

import pytest

from kit.stack.incidents import body_of, brief, briefs, causes, mechanism
from kit.stack.recording import JOBS, Recording, gauge, http, records
from zerostate.stack.otlp import SpanKind

_DAY_S = 86_400
_INFO = 9
_SILENT = ("web", "ongoing", 598, None, 0, 0)


def _web(times_s=range(0, 600, 2), resource=()):
    return Recording(resource).serve("web GET /cart", times_s)


def _with_shop(spans, times_s=range(0, 900, 5), **fields):
    return spans.serve("shop GET /item", times_s, **fields)


def test_entry_point_is_silent_while_another_service_continues():
    [incident] = _with_shop(_web()).incidents(900)

    assert brief(incident) == _SILENT
    assert (incident["effect"], mechanism(incident)) == ("silent", "stopped")
    assert (
        incident["summary"] == "web has been silent for 5 min: it served no requests."
    )


def test_worker_that_stops_polling_is_not_said_to_serve_requests():
    spans = Recording()
    for at_s in range(0, 600, 2):
        spans.add(
            "worker SELECT jobs",
            at_s,
            0.002,
            kind=SpanKind.CLIENT,
            facts={"db.system": "mysql"},
        )

    [incident] = _with_shop(spans).incidents(900)

    assert incident["summary"].endswith(": it did no background work.")


def test_entry_point_is_silent_while_its_health_checks_continue():
    spans = _web().serve("web GET /healthz", range(0, 900, 5))

    assert briefs(spans.incidents(900)) == [_SILENT]


def test_health_checks_that_stop_are_no_incident():
    spans = _with_shop(Recording().serve("web GET /healthz", range(0, 600, 2)))

    assert spans.incidents(900) == []


def _signal(name, times_s):
    if name == "metrics":
        return {name: [gauge(times_s)]}
    return {name: [records("idle", times_s, severity=_INFO)]}


@pytest.mark.parametrize("name", ["metrics", "logs"])
@pytest.mark.parametrize(
    ("first_s", "times_s", "expected"),
    [
        (0, range(0, 1_500, 30), [_SILENT]),
        (0, range(0, 901, 30), [("web", "no_data", 598, 900, 0, 0)]),
        (0, range(0, 640, 30), []),
        (0, range(900, 1_500, 30), []),
        (400, range(0, 1_500, 30), []),
    ],
    ids=["continuing", "ending later", "last export", "restart", "load test"],
)
def test_metrics_and_logs_show_that_an_entry_point_receives_nothing(
    name, first_s, times_s, expected
):
    found = _web(range(first_s, 600, 2)).incidents(1_500, **_signal(name, times_s))

    assert briefs(found) == expected


def test_everything_stopping_is_no_incident():
    assert _with_shop(_web(), range(0, 610, 5)).incidents(900) == []


def test_telemetry_after_an_hour_without_any_does_not_extend_a_silence():
    spans = _with_shop(_web(), [*range(0, 900, 5), *range(5_000, 5_100, 5)])

    assert briefs(spans.incidents(5_100)) == [("web", "no_data", 598, 895, 0, 0)]


def test_silence_of_hours_stays_open():
    spans = _with_shop(_web(), [*range(0, 900, 5), *range(900, 12_000, 100)])

    [incident] = spans.incidents(12_000)

    assert brief(incident) == _SILENT
    assert " silent for 3 h: " in incident["summary"]


def test_service_that_loses_most_requests_too_is_no_witness():
    spans = _with_shop(_web(), [*range(600), *range(600, 900, 4)])

    assert spans.incidents(900) == []


def test_service_of_another_environment_is_no_witness():
    spans = _with_shop(_web(), resource={"deployment.environment.name": "staging"})

    assert spans.incidents(900) == []


@pytest.mark.parametrize(("name", "count"), [("Development", 0), ("production", 1)])
def test_programs_may_stop_in_a_development_environment(name, count):
    spans = _with_shop(_web(resource={"deployment.environment.name": name}))

    assert [each["environment"] for each in spans.incidents(900)] == [name] * count


@pytest.mark.parametrize(
    "times_s", [range(50), range(400, 600, 2)], ids=["short", "late"]
)
def test_short_lived_program_is_no_incident(times_s):
    assert _with_shop(_web(times_s)).incidents(900) == []


@pytest.mark.parametrize(("operation", "count"), [("GET /cart", 0), ("GET /news", 1)])
def test_service_whose_operations_a_new_one_takes_over_was_renamed(operation, count):
    spans = _with_shop(_web()).serve(f"storefront {operation}", range(600, 900, 2))

    assert len(spans.incidents(900)) == count


def test_old_service_with_the_same_operations_is_no_rename():
    spans = _web().serve("storefront GET /cart", range(0, 900, 5))

    assert briefs(spans.incidents(900)) == [_SILENT]


@pytest.mark.parametrize(
    ("gap_s", "pause_s", "count"),
    [(1, 25, 0), (1, 45, 1), (5, 90, 0), (5, 120, 1)],
)
def test_gap_must_last_30_seconds_and_20_usual_intervals(gap_s, pause_s, count):
    spans = _web([*range(0, 300, gap_s), *range(300 + pause_s, 500, gap_s)])

    assert len(_with_shop(spans, range(0, 500, 5)).incidents(500)) == count


@pytest.mark.parametrize(("pause_s", "count"), [(70, 0), (100, 1)])
def test_gap_must_be_three_times_any_earlier_one(pause_s, count):
    spans = _web([*range(100), *range(127, 300), *range(300 + pause_s, 500)])

    assert len(_with_shop(spans, range(0, 500, 5)).incidents(500)) == count


def test_second_silence_is_found_like_the_first():
    spans = _web([*range(0, 300, 2), *range(400, 800, 2), *range(900, 1_000, 2)])

    assert briefs(_with_shop(spans, range(0, 1_000, 5)).incidents(1_000)) == [
        ("web", "recovered", 298, 400, 0, 0),
        ("web", "recovered", 798, 900, 0, 0),
    ]


@pytest.mark.parametrize(
    ("last_s", "expected"),
    [(600, [["web", "admin"]]), (400, [["admin"], ["web"]])],
)
def test_services_that_fall_silent_together_are_one_incident(last_s, expected):
    spans = _with_shop(_web()).serve("admin GET /users", range(0, last_s, 4))

    found = spans.incidents(900)

    assert [causes(each) for each in found] == expected
    is_named = ", and admin stopped at the same time" in found[-1]["summary"]
    assert is_named == (len(expected) == 1)


def _through_web(last_request_s, last_call_s):
    spans = Recording()
    for at in range(0, last_request_s, 2):
        top = spans.add("web GET /cart", at)
        if at < last_call_s:
            fields = {"kind": SpanKind.CLIENT, "facts": http(200)}
            call = spans.add("web GET", at, 0.008, parent=top, **fields)
            spans.add("api GET /price", at, 0.005, parent=call)
    return spans


def test_callee_is_silent_if_its_callers_go_on_without_it():
    found = _through_web(900, 600).incidents(900)

    assert briefs(found) == [("api", "ongoing", 598, None, 0, 0)]


def test_callee_is_not_silent_when_its_callers_stop():
    [incident] = _with_shop(_through_web(600, 600)).incidents(900)

    assert causes(incident) == ["web"]


def _jobs(times_s, end_s, kind=SpanKind.INTERNAL, **fields):
    spans = Recording().serve("web cleanup", times_s, kind=kind, **fields)
    return spans.serve("web GET /cart", range(0, end_s, end_s // 150))


@pytest.mark.parametrize("period_s", [60, 600])
def test_periodic_job_that_misses_two_runs_has_stopped(period_s):
    spans = _jobs(range(0, 8 * period_s, period_s), 12 * period_s)

    [incident] = spans.incidents(12 * period_s)

    assert brief(incident) == ("web", "ongoing", 7 * period_s, None, 0, 0)
    assert (
        f": cleanup has stopped running every {period_s // 60} min"
        in incident["summary"]
    )


def test_job_that_runs_again_has_recovered():
    spans = _jobs([*range(0, 480, 60), *range(720, 900, 60)], 900)

    assert briefs(spans.incidents(900)) == [("web", "recovered", 420, 720, 0, 0)]


@pytest.mark.parametrize(
    ("times_s", "fields", "count"),
    [
        ([0, 60, 120, 180], {}, 1),
        ([0, 60, 120], {}, 0),
        ([0, 65, 120, 185, 240, 305, 360], {}, 1),
        ([0, 60, 150, 190, 250, 335, 395], {}, 0),
        ([*range(0, 420, 60), *range(480, 900, 60)], {}, 0),
        (range(0, 420, 60), {"weight": 2}, 0),
        (range(0, 420, 60), {"kind": SpanKind.SERVER}, 1),
        (range(0, 300, 60), {"kind": SpanKind.SERVER}, 0),
        ([0, 65, 120, 185, 240, 305, 360], {"kind": SpanKind.SERVER}, 0),
    ],
    ids=[
        *("four runs", "three runs", "jitter", "irregular", "one missed", "sampled"),
        *("requests", "few requests", "requests with jitter"),
    ],
)
def test_operation_is_periodic_only_after_regular_runs(times_s, fields, count):
    assert len(_jobs(times_s, 900, **fields).incidents(900)) == count


def test_job_that_a_new_one_replaces_was_renamed():
    spans = _jobs(range(0, 480, 60), 900)
    spans.serve("web tidy", range(480, 900, 60), kind=SpanKind.INTERNAL)

    assert spans.incidents(900) == []


def test_service_that_fails_still_shows_that_the_system_is_in_use():
    spans = _with_shop(_web(), range(0, 600, 5))
    _with_shop(spans, range(600, 900, 5), error="KeyError")

    assert [causes(each) for each in spans.incidents(900)] == [["web"], ["shop"]]


def test_consumer_that_drains_its_backlog_is_no_witness():
    spans = Recording()
    for at in range(0, 600, 2):
        top = spans.add("web POST", at)
        sent = spans.add("web send", at, parent=top, kind=SpanKind.PRODUCER, facts=JOBS)
        spans.add("worker job", at + 90, parent=sent, kind=SpanKind.CONSUMER)

    assert spans.incidents(900) == []


@pytest.mark.parametrize(("pause_s", "count"), [(80, 0), (200, 1)])
def test_metrics_must_continue_well_inside_a_silence_that_has_ended(pause_s, count):
    spans = _web([*range(0, 600, 2), *range(600 + pause_s, 900, 2)])

    found = spans.incidents(900, metrics=[gauge(range(0, 900, 10))])

    assert briefs(found) == [("web", "recovered", 598, 600 + pause_s, 0, 0)] * count


def test_rate_that_has_fallen_allows_a_longer_gap():
    times_s = [*range(400), *range(400, 600, 8), *range(700, 900, 8)]

    assert _with_shop(_web(times_s)).incidents(900) == []


def test_job_is_not_missed_while_all_requests_become_rare():
    spans = Recording().serve("web cleanup", range(0, 480, 60), kind=SpanKind.INTERNAL)
    spans.serve("web GET /cart", [*range(0, 430, 5), *range(430, 900, 47)])

    assert spans.incidents(900, metrics=[gauge(range(0, 900, 30))]) == []


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ({"error": "KeyError"}, [["web"], ["shop"]]),
        ({"time_s": 0.4}, [["web"], ["shop"]]),
    ],
)
def test_fault_of_an_unrelated_service_explains_no_silence(fault, expected):
    spans = _with_shop(
        _with_shop(_web(), range(0, 600, 5)), range(600, 900, 5), **fault
    )
    spans.serve("admin GET /users", range(0, 900, 5))

    assert [causes(each) for each in spans.incidents(900)] == expected


@pytest.mark.parametrize("name", ["metrics", "logs"])
def test_metrics_and_logs_of_another_environment_are_no_witness(name):
    spans = _web(resource={"deployment.environment.name": "production"})

    assert spans.incidents(900, **_signal(name, range(0, 900, 30))) == []


@pytest.mark.parametrize(
    ("last_call_s", "has_other_clients", "expected"),
    [
        (900, False, []),
        (900, True, []),
        (600, False, [["web"]]),
        (600, True, [["web"]]),
    ],
)
def test_entry_point_whose_calls_still_arrive_has_only_lost_its_spans(
    last_call_s, has_other_clients, expected
):
    spans = _with_shop(Recording())
    for at in range(0, last_call_s, 2):
        top = spans.add("web GET /cart", at, is_exported=at < 600)
        fields = {"kind": SpanKind.CLIENT, "facts": http(200), "is_exported": at < 600}
        call = spans.add("web GET", at, 0.008, parent=top, **fields)
        spans.add("api GET /price", at, 0.005, parent=call)
    if has_other_clients:
        spans.serve("api GET /price", range(900))

    body = body_of(spans.batch(), now_s=900)

    assert [causes(each) for each in body["incidents"]] == expected
    assert ("No spans arrive from web" in body["notice"]) == (not expected)


def test_outage_before_there_was_a_baseline_is_no_usual_gap():
    times_s = [*range(48), *range(93, 200), *range(260, 300)]
    spans = Recording().serve("web GET", times_s).serve("shop GET", range(300))

    [incident] = spans.incidents(300)

    assert incident["summary"].startswith("web was silent for 61 s")


@pytest.mark.parametrize(("time_s", "count"), [(0.4, 2), (8, 1)])
def test_slow_calls_explain_a_silence_only_if_they_wait_long(time_s, count):
    spans = Recording()
    for at in range(0, 900, 2):
        spans.query("shop GET", at, time_s if at >= 598 else 0.01)
        if at < 598:
            spans.query("web GET", at + 1)

    assert len(spans.incidents(900)) == count
