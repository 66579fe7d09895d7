"""Tests of failures: outages, their baselines, rejections, hanging requests and logs."""

import pytest

from kit.stack.incidents import brief, briefs, causes
from kit.stack.recording import MYSQL, Recording, http, records
from zerostate.stack.otlp import SpanKind

_DAY_S = 86_400
_WARN = 13


def _queries(times_s, is_failing):
    spans = Recording()
    for at in times_s:
        spans.query("web GET", at, error="refused" if is_failing(at) else None)
    return spans


def _requests(times_s, is_failing):
    spans = Recording()
    for at in times_s:
        spans.add("web GET", at, error="KeyError" if is_failing(at) else None)
    return spans


@pytest.mark.parametrize(
    ("gap_s", "start_s", "minutes"), [(10, 900, 180), (120, 7_200, 178)]
)
def test_outage_of_hours_stays_open_and_counts_every_failure(gap_s, start_s, minutes):
    end_s, count = start_s + 10_800, 10_800 // gap_s
    spans = _queries(range(0, end_s, gap_s), lambda at: at >= start_s)

    [incident] = spans.incidents(end_s + 10)

    assert brief(incident) == ("mysql", "ongoing", start_s, None, count, count)
    assert incident["summary"].startswith(f"{count:,} requests failed.")
    assert " with refused." in incident["summary"]
    assert f"mysql has been failing for {minutes} min: " in incident["summary"]
    assert not incident["estimated"]
    assert [each["failed"] for each in incident["operations"]] == [count]
    values = [each for each in incident["series"]["values"] if each is not None]
    assert (values[0], values[-1]) == (0, 1)


def test_long_outage_ends_with_its_last_failure():
    spans = _queries(range(0, 3_300, 10), lambda at: 600 <= at <= 3_000)

    assert briefs(spans.incidents(3_300)) == [
        ("mysql", "recovered", 600, 3_000, 241, 241)
    ]


def test_failures_do_not_become_normal_after_a_day():
    end_s = _DAY_S + 18_000
    spans = _requests(range(0, end_s, 300), lambda at: at >= 7_200)

    assert briefs(spans.incidents(end_s)) == [("web", "ongoing", 7_200, None, 324, 324)]


def test_outage_goes_on_after_a_pause_of_all_traffic():
    spans = _queries([*range(0, 900, 5), *range(5_000, 5_300, 5)], lambda at: at >= 600)

    assert briefs(spans.incidents(4_000)) == [("mysql", "no_data", 600, 895, 60, 60)]
    assert briefs(spans.incidents(5_300)) == [("mysql", "ongoing", 600, None, 120, 120)]


@pytest.mark.parametrize(
    ("last_s", "expected"),
    [(3_050, [("mysql", "ongoing", 3_000, None, 25, 25)]), (3_020, [])],
)
def test_outage_that_begins_in_a_pause_needs_half_a_minute(last_s, expected):
    times_s = [*range(0, 900, 5), *range(3_000, last_s, 2)]

    found = _queries(times_s, lambda at: at >= 3_000).incidents(3_070)

    assert briefs(found) == expected


def test_fault_never_enters_the_baseline_of_the_next():
    def is_failing(at):
        return 300 <= at < 1_500 or (1_900 <= at < 2_000 and at % 10 == 0)

    found = _queries(range(0, 2_200, 5), is_failing).incidents(2_200)

    assert briefs(found) == [
        ("mysql", "recovered", 300, 1_495, 240, 240),
        ("mysql", "recovered", 1_900, 1_990, 10, 10),
    ]


@pytest.mark.parametrize(("now_s", "status"), [(160, "ongoing"), (180, "recovered")])
def test_recovery_needs_half_a_minute_of_health(now_s, status):
    [incident] = _requests(range(200), lambda at: 100 <= at < 140).incidents(now_s)

    assert incident["status"] == status


def test_partial_fault_outlasts_the_pauses_that_chance_allows():
    failures_s = {*range(600, 700, 10), *range(760, 860, 10)}
    spans = _requests(range(0, 1_200, 2), failures_s.__contains__)

    assert briefs(spans.incidents(750)) == [("web", "ongoing", 600, None, 10, 10)]
    assert briefs(spans.incidents(1_200)) == [("web", "recovered", 600, 850, 20, 20)]


def test_stray_failure_after_an_outage_does_not_extend_it():
    spans = _requests(range(300), lambda at: 100 <= at < 140 or at == 165)

    assert briefs(spans.incidents(300)) == [("web", "recovered", 100, 139, 40, 40)]


@pytest.mark.parametrize(("start_s", "count"), [(40, 0), (50, 1)])
def test_baseline_needs_50_seconds(start_s, count):
    spans = _requests(range(120), lambda at: start_s <= at < start_s + 10)

    assert len(spans.incidents(120)) == count


@pytest.mark.parametrize(("length_s", "count"), [(4, 0), (5, 1)])
def test_failures_must_touch_five_seconds(length_s, count):
    times_s = [number / 4 for number in range(1_000)]

    found = _requests(times_s, lambda at: 118 <= at < 118 + length_s).incidents(250)

    assert len(found) == count


@pytest.mark.parametrize(
    ("first_s", "expected"), [(900, [("web", "ongoing", 900, None, 24, 24)]), (0, [])]
)
def test_one_percent_of_failures_at_volume_is_found_if_new(first_s, expected):
    times_s = [number / 4 for number in range(6_000)]

    found = _requests(times_s, lambda at: at >= first_s and at % 25 == 0)

    assert briefs(found.incidents(1_510)) == expected


@pytest.mark.parametrize("usual_s", [(), range(5, 300, 12)])
def test_more_requests_to_an_operation_that_always_fails_are_no_incident(usual_s):
    spans = _queries(range(300), usual_s.__contains__)
    for at in (*range(0, 200, 20), *range(200, 300)):
        spans.query("web GET /broken", at, error="syntax")

    assert spans.incidents(300) == []


def _call(spans, top, at, status):
    error = None if status == 200 else ""
    fields = {"kind": SpanKind.CLIENT, "facts": http(status), "error": error}
    return spans.add("web GET", at + 0.001, 0.008, parent=top, **fields)


@pytest.mark.parametrize("status", [404, 503])
def test_failure_beside_a_call_that_always_fails_is_the_services_own(status):
    spans = Recording()
    for at in range(200):
        top = spans.add("web GET", at, error="KeyError" if 100 <= at < 140 else None)
        _call(spans, top, at, status)

    [incident] = spans.incidents(200)

    assert brief(incident) == ("web", "recovered", 100, 139, 40, 40)
    assert causes(incident) == ["web"]


@pytest.mark.parametrize(
    ("status", "expected"),
    [(404, []), (503, [("backend", "recovered", 100, 139, 40, 0)])],
)
def test_tolerated_call_is_failing_unless_it_is_a_rejection(status, expected):
    spans = Recording()
    for at in range(200):
        _call(spans, spans.add("web GET", at), at, status if 100 <= at < 140 else 200)

    assert briefs(spans.incidents(200)) == expected


@pytest.mark.parametrize(
    ("status", "error"), [(401, None), (404, None), (404, "Http404"), (429, None)]
)
def test_rejections_that_displace_successes_are_an_incident(status, error):
    spans = Recording().serve(
        "web GET", [*range(200), *range(260, 300)], facts=http(200)
    )
    spans.serve("web GET", range(200, 260), facts=http(status), error=error)

    [incident] = spans.incidents(300)

    assert brief(incident) == ("web", "recovered", 200, 259, 60, 60)
    assert incident["effect"] == "failing"
    assert incident["summary"] == (
        f"60 of 60 requests were rejected. web was rejecting requests for 59 s: GET responded with HTTP {status}."
        " The underlying reason is unknown."
    )


def test_release_that_raises_not_found_on_a_working_route_is_blamed():
    spans = Recording()
    for at in range(300):
        resource = {"service.version": "12"[at >= 200]}
        status, error = (404, "Http404") if at >= 200 else (200, None)
        spans.add("web GET /", at, facts=http(200), resource=resource)
        spans.add("web GET /a", at, facts=http(status), error=error, resource=resource)

    [incident] = spans.incidents(300)

    assert incident["mechanism"]["kind"] == "deployment"
    assert "100 of 200 requests were rejected" in incident["summary"]


@pytest.mark.parametrize(("rate", "error"), [(1, None), (5, None), (1, "Http404")])
def test_crawler_that_adds_rejections_is_no_incident(rate, error):
    spans = Recording().serve("web GET", range(300), facts=http(200))
    times_s = [200 + n / rate for n in range(60 * rate)]
    spans.serve("web GET", times_s, facts=http(404), error=error)

    assert spans.incidents(300) == []


def test_crawler_during_a_slight_fall_in_demand_is_no_incident():
    spans = Recording().serve("web GET", range(400), facts=http(200))
    spans.serve("web GET", [n / 2 for n in range(800)], facts=http(200))
    spans.serve("web GET", [n / 2 for n in range(800, 1_040)], facts=http(200))
    spans.serve("web GET", [n / 4 for n in range(1_600, 2_080)], facts=http(404))

    assert spans.incidents(520) == []


def test_retried_rejections_are_an_incident():
    spans = Recording().serve("web GET", range(200), facts=http(200))
    spans.serve("web GET", [200 + n / 5 for n in range(300)], facts=http(429))

    assert briefs(spans.incidents(260)) == [("web", "ongoing", 200, None, 300, 300)]


@pytest.mark.parametrize(
    ("inner", "outer", "expected"),
    [(404, 200, []), (404, 404, [["api"]]), (401, 200, [["api"]])],
)
def test_rejection_belongs_to_its_origin_unless_it_is_a_handled_404(
    inner, outer, expected
):
    spans = Recording()
    for at in range(300):
        statuses = (inner, outer) if 200 <= at < 260 else (200, 200)
        top = spans.add("web GET", at, facts=http(statuses[1]))
        call = _call(spans, top, at, statuses[0])
        spans.add("api GET", at + 0.002, 0.005, parent=call, facts=http(statuses[0]))

    assert [causes(each) for each in spans.incidents(300)] == expected


def _with_step(spans, at, time_s=0.01, **fields):
    top = spans.add("web GET", at, time_s, **fields)
    for offset_s in (0.001, 0.004):
        spans.add("web load", at + offset_s, 0.002, parent=top, kind=SpanKind.INTERNAL)


def test_requests_that_never_end_are_hanging():
    spans = Recording()
    for at in range(0, 1_200, 2):
        _with_step(spans, at, is_exported=not (600 <= at < 900 and at % 10))

    [incident] = spans.incidents(1_210)

    assert brief(incident) == ("web", "recovered", 602, 898, 120, 120)
    assert incident["summary"] == (
        "120 requests did not end. web was hanging for 5 min: its requests started but did not end."
    )
    assert incident["example"]["traceId"]


def test_long_requests_in_flight_are_not_hanging():
    spans = Recording()
    for at in range(0, 1_200, 2):
        _with_step(spans, at, 280)

    assert spans.incidents(1_210) == []


def test_spans_without_a_parent_beside_the_usual_requests_are_not_hanging():
    spans = Recording().serve("web GET", range(0, 1_200, 2))
    for at in range(600, 900, 2):
        _with_step(spans, at, is_exported=False)

    assert spans.incidents(1_210) == []


_TEXT = "cannot save order {}"


def test_new_error_that_is_only_logged_is_an_incident():
    spans = Recording().serve("web GET", range(0, 600, 2))

    [incident] = spans.incidents(600, logs=[records(_TEXT, range(300, 400, 2))])

    assert brief(incident) == ("web", "recovered", 300, 398, 0, 0)
    assert (
        'web was logging errors for 98 s: it started to log "cannot save order '
        in incident["summary"]
    )
    assert incident["summary"].startswith("50 records were logged.")


@pytest.mark.parametrize(
    "logs",
    [
        records(_TEXT, range(300, 400, 2), severity=_WARN),
        records(_TEXT, range(0, 600, 2)),
        records(_TEXT, range(300, 309)),
        records(_TEXT, [*range(0, 600, 7), *range(300, 400, 7)]),
    ],
    ids=["warnings", "standing", "few", "known"],
)
def test_other_log_records_are_no_incident(logs):
    spans = Recording().serve("web GET", range(0, 600, 2))

    assert spans.incidents(600, logs=[logs]) == []


@pytest.mark.parametrize(
    ("service", "last_s", "expected"),
    [
        ("web", 400, [("mysql", 300)]),
        ("shop", 400, [("shop", 300), ("mysql", 300)]),
        ("web", 800, [("mysql", 300), ("web", 428)]),
    ],
)
def test_logs_are_reported_only_where_no_incident_covers_them(
    service, last_s, expected
):
    spans = _queries(range(0, 900, 2), lambda at: 300 <= at < 400)
    spans.serve("shop GET", range(0, 900, 2))

    found = spans.incidents(900, logs=[records(_TEXT, range(300, last_s, 2), service)])

    assert [(each.cause, each.start_s) for each in briefs(found)] == expected


def test_logs_of_an_unsampled_rate_are_no_incident_when_requests_are_sampled_away():
    spans = Recording().serve("web GET", [*range(300), *range(300, 600, 20)])

    assert spans.incidents(600, logs=[records(_TEXT, range(0, 600, 5))]) == []


def test_errors_that_are_logged_every_night_are_usual_from_the_third():
    def nightly(times_s):
        return [day * _DAY_S + at for day in range(3) for at in times_s]

    spans = Recording().serve("web GET", nightly(range(0, 500, 5)))
    logs = [records(_TEXT, nightly(range(300, 400, 2)))]

    found = spans.incidents(2 * _DAY_S + 500, logs=logs)

    assert [each.start_s for each in briefs(found)] == [300, _DAY_S + 300]


@pytest.mark.parametrize(("interval_s", "counts"), [(20, []), (8, [14])])
def test_records_after_an_outage_are_counted_without_those_during_it(
    interval_s, counts
):
    spans = _queries(range(0, 700, 2), lambda at: 100 <= at < 300)
    times_s = [*range(100, 300, 2), *range(300, 441, interval_s)]

    found = spans.incidents(700, logs=[records(_TEXT, times_s)])

    assert [each["summary"].partition(" web ")[0] for each in found[1:]] == [
        f"{count} records were logged." for count in counts
    ]


def test_few_rejections_do_not_prove_that_successes_fell():
    spans = Recording()
    for at in range(0, 400, 2):
        spans.add("web GET", at, facts=http(401 if 300 <= at < 312 else 200))

    assert spans.incidents(400) == []


@pytest.mark.parametrize(
    ("sizes", "count"), [((10, 10, 10), 1), ((15, 15), 0), ((1, 1, 30), 0)]
)
def test_short_bursts_must_be_spread_over_three_minutes(sizes, count):
    spans = Recording().serve("web GET", range(800))
    for minute, size in enumerate(sizes):
        spans.serve("web GET", [610 + 60 * minute] * size, error="KeyError")

    assert len(spans.incidents(800)) == count


def test_stray_failure_counts_if_the_outage_then_continues():
    def is_failing(at):
        return 200 <= at < 1_200 or at == 1_220 or 1_230 <= at < 1_300

    found = _requests(range(0, 1_400, 2), is_failing).incidents(1_400)

    assert briefs(found) == [("web", "recovered", 200, 1_298, 536, 536)]


@pytest.mark.parametrize(("idle_s", "status"), [(1_000, "ongoing"), (1_500, "no_data")])
def test_outage_of_a_rare_operation_has_data_for_ten_intervals(idle_s, status):
    spans = _requests(range(0, 8_401, 120), lambda at: at >= 7_200)

    [incident] = spans.incidents(8_400 + idle_s)

    assert incident["status"] == status
    assert (" for at least " in incident["summary"]) == (status == "no_data")


def test_count_is_an_estimate_if_it_is_extrapolated_from_several_calls():
    spans = Recording()
    for at in range(0, 1_500, 10):
        error = "refused" if at >= 300 else None
        top = spans.add("web GET", at, error=error)
        for name in ("orders", "stock"):
            facts = MYSQL | {"db.name": name}
            fields = {"kind": SpanKind.CLIENT, "facts": facts, "error": error}
            spans.add("web call", at, parent=top, **fields)

    [incident] = spans.incidents(1_500)

    assert brief(incident) == ("mysql", "ongoing", 300, None, 120, 120)
    assert incident["estimated"]
