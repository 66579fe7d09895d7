"""Tests of slowdowns: which ones matter, which ones are usual, and how they are measured."""

import math

import pytest

from kit.stack.incidents import brief, briefs, mechanism
from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind

_DAY_S = 86_400
_MODEL = {"gen_ai.operation.name": "chat", "gen_ai.request.model": "writer"}


def _requests(times_s, time_of, **fields):
    spans = Recording()
    for at in times_s:
        spans.add("web GET", at, time_of(at), **fields)
    return spans


def test_slowdown_has_its_times_and_count():
    spans = _requests(range(200), lambda at: 0.4 if 100 <= at < 140 else 0.01)

    [incident] = spans.incidents(200)

    assert brief(incident) == ("web", "recovered", 100, 139, 40, 0)
    assert incident["summary"] == (
        "40 of 40 requests were slow. web was slow for 39 s: GET spent 400 ms instead of 10 ms in its own code."
        " The underlying reason is unknown."
    )


def test_milder_requests_before_the_worst_belong_to_the_slowdown():
    times_s = dict.fromkeys(range(100, 103), 0.2) | dict.fromkeys(range(103, 140), 0.9)

    found = _requests(range(200), lambda at: times_s.get(at, 0.01)).incidents(200)

    assert briefs(found) == [("web", "recovered", 100, 140, 40, 0)]


@pytest.mark.parametrize(
    ("gap_s", "time_s", "count"),
    [(1, 0.045, 0), (1, 0.08, 1), (4, 0.08, 0), (4, 0.13, 1)],
)
def test_delay_must_be_noticeable_or_add_up(gap_s, time_s, count):
    spans = _requests(range(0, 300, gap_s), lambda at: time_s if at >= 200 else 0.01)

    assert len(spans.incidents(300)) == count


@pytest.mark.parametrize(("own_s", "count"), [(0.5, 1), (1, 0)])
def test_slow_call_must_slow_its_request_by_a_quarter(own_s, count):
    spans = Recording()
    for at in range(0, 300, 2):
        time_s = 0.2 if at >= 200 else 0.01
        top = spans.add("web GET", at, own_s + time_s)
        spans.add("web call", at, time_s, parent=top, kind=SpanKind.CLIENT, facts=MYSQL)

    assert len(spans.incidents(300)) == count


def _with_calls(spans, at, count, time_s, stride_s, *, own_s=0.002):
    top = spans.add("web GET", at, (count - 1) * stride_s + time_s + own_s)
    for number in range(count):
        fields = {"parent": top, "kind": SpanKind.CLIENT, "facts": MYSQL}
        spans.add("web call", at + 0.001 + number * stride_s, time_s, **fields)


@pytest.mark.parametrize(("slow_s", "count"), [(0.005, 0), (0.008, 1)])
def test_loop_must_lose_5_ms_in_each_call(slow_s, count):
    spans = Recording()
    for at in range(0, 200, 5):
        time_s = slow_s if at >= 150 else 0.001
        _with_calls(spans, at, 30, time_s, time_s, own_s=0.3)

    assert len(spans.incidents(200)) == count


def test_concurrent_calls_are_not_added_up():
    spans = Recording()
    for at in range(0, 200, 4):
        _with_calls(spans, at, 20, 0.3 if at >= 140 else 0.01, 0)

    [incident] = spans.incidents(200)

    assert (
        ": GET waited 300 ms instead of 10 ms for 20 calls, mostly UPDATE"
        in incident["summary"]
    )


def test_more_concurrent_calls_that_cost_no_time_are_no_incident():
    spans = Recording()
    for at in range(0, 200, 4):
        _with_calls(spans, at, 20 if at >= 140 else 2, 0.05, 0)

    assert spans.incidents(200) == []


def test_slow_failures_are_only_failures():
    spans = _requests([*range(100), *range(140, 200)], lambda _: 0.01)
    spans.serve("web GET", range(100, 140), 0.4, error="timeout")

    [incident] = spans.incidents(200)

    assert brief(incident) == ("web", "recovered", 100, 139, 40, 40)
    assert incident["effect"] == "failing"


def test_more_requests_to_an_operation_that_is_always_slow_are_no_incident():
    spans = _requests(range(0, 300, 2), lambda _: 0.01)
    spans.serve("web GET /export", [*range(0, 200, 20), *range(200, 300)], 0.9)

    assert spans.incidents(300) == []


@pytest.mark.parametrize(("time_s", "count"), [(0.08, 1), (0.3, 2)])
def test_unnoticeable_delay_right_after_a_slowdown_is_a_warm_up(time_s, count):
    times_s = dict.fromkeys(range(100, 140), 2) | dict.fromkeys(range(200, 240), time_s)

    found = _requests(range(300), lambda at: times_s.get(at, 0.01)).incidents(300)

    assert [each["affectedRequests"] for each in found] == [40] * count


def test_lasting_slowdown_becomes_the_baseline_after_a_day():
    def time_of(at):
        return 0.01 if at < 7_200 else 0.5 if at < _DAY_S + 21_600 else 4

    spans = _requests(range(0, _DAY_S + 25_200, 300), time_of)

    first, second = spans.incidents(_DAY_S + 25_200)

    assert brief(first)[:4] == ("web", "became_baseline", 7_200, _DAY_S + 7_200)
    assert " was slow for at least 24 h: " in first["summary"]
    assert brief(second) == ("web", "ongoing", _DAY_S + 21_600, None, 12, 0)


def test_slowdown_that_worsens_states_both_times():
    def time_of(at):
        return 0.01 if at < 600 else 0.4 if at < 1_800 else 1.2

    [incident] = _requests(range(0, 2_400, 10), time_of).incidents(2_400)

    assert brief(incident) == ("web", "ongoing", 600, None, 180, 0)
    assert " at first, and lately 1.2 s." in incident["summary"]


def test_drift_over_hours_is_an_incident():
    def time_of(at):
        return 0.1 * 1.4 ** max(0, at / 3_600 - 6)

    [incident] = _requests(range(0, 50_400, 120), time_of).incidents(50_410)

    found = brief(incident)
    assert (found.cause, found.status) == ("web", "ongoing")
    assert 6 * 3_600 < found.start_s < 11 * 3_600


@pytest.mark.parametrize(("ratio", "rules"), [(2.5, []), (8, [None, "daily"])])
def test_daily_cycle_is_usual_if_it_is_mild_and_only_listed_if_known(ratio, rules):
    def time_of(at):
        return 0.2 * ratio ** (math.sin(math.pi * at / _DAY_S) ** 8)

    found = _requests(range(0, 2 * _DAY_S, 600), time_of).incidents(2 * _DAY_S)

    days = [each.start_s // _DAY_S for each in briefs(found)]
    assert days == list(range(len(rules)))
    assert [each.get("hold", {}).get("rule") for each in found] == rules


@pytest.mark.parametrize(
    ("third", "days"),
    [
        ({"time_s": 0.4}, [0, 1]),
        ({"time_s": 4}, [0, 1, 2]),
        ({"error": "KeyError"}, [0, 1, 2]),
    ],
)
def test_slowdown_that_recurs_every_night_is_usual_from_the_third(third, days):
    spans = Recording()
    for day, fields in enumerate([{"time_s": 0.4}, {"time_s": 0.4}, third]):
        for at in range(0, 500, 5):
            fault = fields if 300 <= at < 400 else {}
            spans.add("web GET", day * _DAY_S + at, **fault)

    found = spans.incidents(2 * _DAY_S + 500)

    assert [each.start_s for each in briefs(found)] == [d * _DAY_S + 300 for d in days]


@pytest.mark.parametrize(("status", "count"), [(101, 0), (200, 1)])
def test_duration_of_a_websocket_is_not_latency(status, count):
    spans = _requests(
        range(0, 300, 2), lambda at: 20 if at >= 200 else 1, facts=http(status)
    )

    assert len(spans.incidents(330)) == count


@pytest.mark.parametrize(("time_s", "count"), [(30, 0), (100, 1)])
def test_long_polls_may_all_reach_their_usual_timeout(time_s, count):
    def time_of(at):
        return time_s if at >= 600 else 0.2 if at % 8 else 30

    assert len(_requests(range(0, 720, 2), time_of).incidents(830)) == count


@pytest.mark.parametrize(
    ("facts", "length_s", "count"), [(_MODEL, 16, 0), (_MODEL, 100, 1), (MYSQL, 16, 1)]
)
def test_model_calls_need_more_evidence(facts, length_s, count):
    spans = Recording()
    for at in range(0, 460, 2):
        spans.query("web GET", at, 3 if 300 <= at < 300 + length_s else 1, facts=facts)

    assert len(spans.incidents(460)) == count


@pytest.mark.parametrize(("time_s", "count"), [(3.5, 0), (9, 1)])
def test_heavy_tail_of_seconds_must_be_doubled(time_s, count):
    def time_of(at):
        return time_s if at >= 300 else 0.3 if at % 10 else 2

    assert len(_requests(range(0, 400, 2), time_of).incidents(410)) == count


def test_heavy_tail_of_a_busy_endpoint_is_no_earlier_slowdown():
    spans = Recording()
    for number in range(6 * 200):
        at = number / 6
        spans.add("web GET", at, 3.5 if at >= 120 else 0.3 if number % 8 else 2)

    assert spans.incidents(210) == []


def test_enabling_tail_sampling_is_no_incident():
    spans = Recording()
    for at in range(600):
        if at % 9 == 0:
            spans.add("web GET", at, error="KeyError")
        elif at < 300:
            spans.add("web GET", at)
        elif at % 9 == 4:
            spans.add("web GET", at, weight=8)

    assert spans.incidents(600) == []


def test_counts_under_sampling_are_weighted_estimates():
    spans = Recording()
    for at in range(200):
        spans.query("web GET", at, error="" if 100 <= at < 140 else None, weight=4)

    [incident] = spans.incidents(200)

    assert brief(incident) == ("mysql", "recovered", 100, 139, 160, 160)
    assert incident["estimated"]
    assert incident["summary"].startswith("About 160 requests failed.")
    assert incident["operations"][0]["requests"] == 160


@pytest.mark.parametrize("end_s", [400, 1_500], ids=["from spans", "from summaries"])
def test_failure_ratio_under_tail_sampling_is_weighted(end_s):
    spans = Recording().serve("web GET", range(0, end_s, 2), weight=4)
    spans.serve("web GET", range(301, end_s, 2), error="KeyError")

    [incident] = spans.incidents(end_s)

    assert incident["failedRequests"] == (end_s - 300) // 2
    assert max(filter(None, incident["series"]["values"])) == pytest.approx(0.2)


@pytest.mark.parametrize(("later_s", "count"), [(0.2, 60), (0.05, 30)])
def test_milder_requests_continue_a_slowdown_while_they_are_noticeable(later_s, count):
    def time_of(at):
        return 0.9 if 100 <= at < 130 else later_s if 130 <= at < 160 else 0.01

    [incident] = _requests(range(220), time_of).incidents(220)

    assert incident["affectedRequests"] == count


@pytest.mark.parametrize(
    ("gap_s", "time_of", "expected"),
    [
        (1, lambda _: 0.4, None),
        (0.25, lambda _: 0.2, "more_load"),
        (1, lambda at: 140 - at, "blocked"),
    ],
)
def test_slowdown_has_a_mechanism_only_with_proof(gap_s, time_of, expected):
    spans = Recording().serve("web GET", [*range(100), *range(141, 200)])
    for number in range(round(40 / gap_s)):
        at = 100 + number * gap_s
        spans.add("web GET", at, time_of(at))

    [incident] = spans.incidents(200)

    assert mechanism(incident) == expected


@pytest.mark.parametrize(("call_s", "cause"), [(0.03, "web"), (0.4, "mysql")])
def test_more_calls_are_blamed_unless_each_slowed_down_by_more(call_s, cause):
    spans = Recording()
    for at in range(0, 200, 4):
        count, time_s = (6, call_s) if at >= 140 else (1, 0.02)
        _with_calls(spans, at, count, time_s, time_s)

    assert [each.cause for each in briefs(spans.incidents(200))] == [cause]


@pytest.mark.parametrize(
    ("kind", "count"), [(SpanKind.SERVER, 0), (SpanKind.INTERNAL, 1)]
)
def test_varied_durations_of_many_seconds_are_streams_unless_they_are_jobs(kind, count):
    def time_of(at):
        return 40 if at >= 300 else 6 if at % 10 else 14

    spans = _requests(range(0, 400, 2), time_of, kind=kind)

    assert len(spans.incidents(510)) == count
