"""Tests of the holds: what each excuses, and that it lapses if its prediction fails."""

import random

import pytest

from kit.stack.incidents import body_of, briefs, by_start, causes, seconds
from kit.stack.recording import Recording, gauge, http
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds import rules
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.templates import TEMPLATES

_HOUR_S, _DAY_S = 3_600, 86_400
_MONDAY_S = -4 * _DAY_S - 8 * _HOUR_S
"""The start of a Monday in UTC. Time 0 is 08:00 on the following Friday."""


def _body(spans, now_s, **signals):
    return body_of(spans.batch(end_s=now_s), now_s=now_s, **signals)


def _beside_shop(web_s, first_s, end_s, every_s=20):
    spans = Recording().serve("web GET /cart", web_s)
    return spans.serve("shop GET /item", range(first_s, end_s, every_s))


def _active(body):
    return [(each["service"], each["rule"]) for each in body["holds"] if each["active"]]


def _ongoing(body):
    return [causes(e)[0] for e in body["incidents"] if e["status"] == "ongoing"]


@pytest.mark.parametrize(
    ("successor_s", "ongoing"),
    [
        (range(480, 1_500, 60), []),
        ([480], ["web"]),
        (range(480, 520, 5), ["web"]),
        (range(480, 1_500, 170), ["web"]),
        ([-3_000, *range(480, 1_500, 60)], ["web"]),
    ],
    ids=["renamed", "one request", "one visit", "too rare", "not new"],
)
def test_successor_must_carry_the_runs_of_a_stopped_job(successor_s, ongoing):
    spans = Recording().serve("web GET /cart", range(0, 1_500, 5))
    spans.serve("web cleanup", range(0, 480, 60), kind=SpanKind.INTERNAL)
    spans.serve("web tidy", successor_s, kind=SpanKind.INTERNAL)

    body = _body(spans, 1_500)

    assert _ongoing(body) == ongoing
    assert [each["rule"] for each in body["holds"]] == ["renamed"] * (not ongoing)


@pytest.mark.parametrize(
    ("runs", "ongoing"), [(1, []), (2, []), (3, ["web"]), (4, ["web"])]
)
def test_stray_run_of_a_job_after_a_drop_of_the_sampling_rate_is_held(runs, ongoing):
    spans = Recording().serve("web GET /cart", [*range(430), *range(430, 1_500, 5)])
    runs_s = [*range(0, 480, 60), *range(720, 720 + 60 * runs, 60)]
    spans.serve("web cleanup", runs_s, kind=SpanKind.INTERNAL)

    assert _ongoing(_body(spans, 1_500)) == ongoing


def test_job_stays_held_through_several_stray_runs():
    spans = Recording().serve("web GET /cart", [*range(430), *range(430, 1_700, 5)])
    runs_s = [*range(0, 480, 60), 720, 1_080]
    spans.serve("web cleanup", runs_s, kind=SpanKind.INTERNAL)

    body = _body(spans, 1_700)

    assert body["incidents"] == []
    assert _active(body) == [("web", "idle")]


def test_job_is_held_through_stray_runs_despite_an_earlier_outage():
    spans = Recording().serve("web GET /cart", [*range(1_270), *range(1_270, 2_600, 5)])
    runs_s = [*range(0, 960, 60), 1_260, 1_740]
    spans.serve("web cleanup", runs_s, kind=SpanKind.INTERNAL)

    body = _body(spans, 2_600)

    assert [each["status"] for each in body["incidents"]] == ["recovered"]
    assert _active(body) == [("web", "idle")]


@pytest.mark.parametrize("runs", [1, 2, 5])
def test_job_that_dies_soon_after_a_general_pause_is_reported(runs):
    spans = Recording().serve("web GET /cart", [*range(900), *range(1_500, 3_000)])
    runs_s = [*range(0, 900, 60), *range(1_500, 1_500 + 60 * runs, 60)]
    spans.serve("web cleanup", runs_s, kind=SpanKind.INTERNAL)

    body = _body(spans, 3_000)

    assert _ongoing(body) == ["web"]
    assert _active(body) == []


def _office(days, last_s):
    """Return a service that is used from 09:00 to 17:00 on some days after `_MONDAY_S`."""
    openings_s = [_MONDAY_S + day * _DAY_S + 9 * _HOUR_S for day in days]
    web_s = [at for s in openings_s for at in range(s, s + 8 * _HOUR_S, 15)]
    return _beside_shop(web_s, openings_s[0], last_s, 120)


@pytest.mark.parametrize(("hour", "is_held"), [(20, True), (32, True), (37, False)])
def test_nightly_pause_is_held_until_the_usual_time_of_return(hour, is_held):
    now_s = _MONDAY_S + 2 * _DAY_S + hour * _HOUR_S

    body = _body(_office([0, 1, 2], now_s), now_s)

    assert _ongoing(body) == ["web"] * (not is_held)
    assert _active(body) == [("web", "usual_pause")] * is_held
    for hold in (each for each in body["holds"] if each["active"]):
        assert (
            33
            < (seconds(hold["untilUnixNano"]) - _MONDAY_S - 2 * _DAY_S) / _HOUR_S
            < 36
        )


@pytest.mark.parametrize(("day", "is_held"), [(6, True), (7, False)])
def test_service_that_closes_at_night_may_also_close_for_its_first_weekend(
    day, is_held
):
    now_s = _MONDAY_S + day * _DAY_S + 14 * _HOUR_S

    assert _ongoing(_body(_office([2, 3, 4], now_s), now_s)) == ["web"] * (not is_held)


@pytest.mark.parametrize("days", [[0, 1], [6, 7]])
def test_second_night_is_listed_because_the_first_may_have_been_an_outage(days):
    now_s = _MONDAY_S + days[1] * _DAY_S + 20 * _HOUR_S

    first, second = by_start(_body(_office(days, now_s), now_s))

    assert ("hold" in first, second["hold"]["rule"]) == (False, "usual_pause")


def test_service_that_crashes_soon_after_opening_is_no_finished_program():
    opening_s = _MONDAY_S + 2 * _DAY_S + 9 * _HOUR_S
    spans = _office([0, 1], opening_s + _HOUR_S)
    spans.serve("web GET /cart", range(opening_s, opening_s + 600, 15))

    assert _ongoing(_body(spans, opening_s + _HOUR_S)) == ["web"]


def test_weekend_does_not_excuse_an_outage_on_monday():
    stop_s = _MONDAY_S + 7 * _DAY_S + 11 * _HOUR_S
    spans = _office([3, 4], stop_s + _HOUR_S)
    spans.serve("web GET /cart", range(stop_s - 2 * _HOUR_S, stop_s, 15))

    [incident] = (
        e
        for e in _body(spans, stop_s + _HOUR_S)["incidents"]
        if not e["endTimeUnixNano"]
    )

    assert (causes(incident), "hold" in incident) == (["web"], False)


def test_outage_of_yesterday_is_no_schedule():
    first_s, now_s = -_DAY_S - 4 * _HOUR_S, 1_200
    web_s = [*range(first_s, -_DAY_S, 15), *range(_HOUR_S - _DAY_S, 0, 15)]

    first, second = by_start(_body(_beside_shop(web_s, first_s, now_s, 60), now_s))

    assert (first["status"], second["status"]) == ("recovered", "ongoing")
    assert "hold" not in second


def test_outage_does_not_become_usual_by_recurring_daily():
    first_s = -2 * _DAY_S - 4 * _HOUR_S
    web_s = [at for at in range(first_s, 0, 15) if at % _DAY_S >= _HOUR_S]

    found = by_start(_body(_beside_shop(web_s, first_s, 1_200, 60), 1_200))

    assert ["hold" in each for each in found] == [False] * 3


@pytest.mark.parametrize("count", [2, 4])
def test_long_pauses_do_not_excuse_an_unlimited_one(count):
    starts_s = [10_000 * n + 900 * (n % 2) for n in range(count)]
    web_s = [first + at for first in starts_s for at in range(0, 3_000, 10)]
    now_s = web_s[-1] + 1_200

    holds = _body(_beside_shop(web_s, 0, now_s, 60), now_s)["holds"]

    longest_s = starts_s[1] - 2_990
    assert seconds(holds[0]["untilUnixNano"]) == web_s[-1] + longest_s + 4 * _HOUR_S


def _sessions(count, idle_s, probed_s=None):
    """Return the response after sessions of half an hour, about 20 minutes apart, and a pause."""
    web_s = [
        3_000 * n + 200 * (n % 2) + at
        for n in range(count)
        for at in range(0, 1_800, 5)
    ]
    now_s = web_s[-1] + idle_s
    spans = _beside_shop(web_s, 0, now_s)
    if probed_s is not None:
        spans.serve("web GET /healthz", range(0, web_s[-1] + probed_s, 10))
    return _body(spans, now_s)


def test_first_pause_of_a_service_that_waited_for_its_first_user_is_only_listed():
    spans = _beside_shop(range(1_800, 3_600, 5), 0, 4_200)
    spans.serve("web GET /healthz", range(0, 4_200, 10))

    [incident] = _body(spans, 4_200)["incidents"]

    assert incident["hold"]["reason"].startswith("It is still running")


@pytest.mark.parametrize(("probed_s", "is_held"), [(600, True), (0, False)])
def test_pause_in_which_health_checks_stop_for_the_first_time_is_an_outage(
    probed_s, is_held
):
    body = _sessions(6, 600, probed_s)

    assert (_ongoing(body), bool(_active(body))) == (["web"] * (not is_held), is_held)


def test_first_pauses_are_listed_and_only_the_very_first_is_notified():
    body = _sessions(6, 1_500)

    assert ["hold" in each for each in by_start(body)] == [False, True, True]
    assert _active(body) == [("web", "usual_pause")]


def test_quieter_session_is_no_loss_of_traffic():
    web_s = [
        3_000 * n + 200 * (n % 2) + at for n in range(5) for at in range(0, 1_800, 5)
    ]
    web_s += [*range(15_000, 21_000, 2), *range(21_000, 23_000, 12)]

    body = _body(_beside_shop(web_s, 0, 23_000), 23_000)

    assert _ongoing(body) == []
    assert body["holds"][0]["symptom"] == "traffic_loss"


def test_single_pause_does_not_hold_a_loss_of_traffic():
    web_s = [*range(0, 1_800, 5), *range(5_000, 11_000, 2), *range(11_000, 13_000, 12)]

    body = _body(_beside_shop(web_s, 0, 13_000), 13_000)

    assert _ongoing(body) == ["web"]
    assert _active(body) == []


def test_pause_that_outlasts_the_usual_ones_is_an_incident():
    assert _ongoing(_sessions(6, 5_000)) == ["web"]


def test_service_that_still_runs_may_have_a_day_without_sessions():
    body = _sessions(6, 26 * _HOUR_S, 26 * _HOUR_S)

    assert _ongoing(body) == ["web"]
    assert body["incidents"][0]["hold"]["active"]


@pytest.mark.parametrize("gap_s", [30, 300])
def test_quiet_service_that_stops_is_silent(gap_s):
    rng, stop_s = random.Random(1), 480 * gap_s
    web_s = sorted(rng.uniform(0, stop_s) for _ in range(480))
    spans = _beside_shop(web_s, 0, 840 * gap_s, gap_s)

    assert _ongoing(_body(spans, 840 * gap_s)) == ["web"]


@pytest.mark.parametrize("gap_s", [10, 30, 300])
def test_random_requests_of_a_quiet_service_are_no_silence(gap_s):
    rng, end_s = random.Random(2), 1_500 * gap_s
    web_s = sorted(rng.uniform(0, end_s) for _ in range(1_500))

    body = _body(_beside_shop(web_s, 0, end_s, 2 * gap_s), end_s)

    assert (body["incidents"], body["holds"]) == ([], [])


@pytest.mark.parametrize(("now_s", "is_held"), [(1_100, True), (2_400, False)])
def test_service_that_does_not_return_with_the_others_is_down(now_s, is_held):
    spans = Recording().serve("web GET /cart", range(0, 600, 2))
    spans.serve("shop GET /item", [*range(0, 600, 2), *range(1_200, 2_400, 2)])

    body = _body(spans, now_s)

    assert _ongoing(body) == ["web"] * (not is_held)
    assert (("web", "idle") in _active(body)) is is_held


@pytest.mark.parametrize("sign", ["probes", "metrics", "release", None])
def test_healthy_service_that_its_caller_no_longer_needs_is_not_down(sign):
    spans = Recording()
    for at in range(0, 1_200, 2):
        resource = {"service.version": "2" if sign == "release" and at >= 600 else "1"}
        top = spans.add("web GET /cart", at, resource=resource)
        if at < 600:
            fields = {"kind": SpanKind.CLIENT, "facts": http(200), "resource": resource}
            call = spans.add("web GET", at, 0.008, parent=top, **fields)
            spans.add("api GET /price", at, 0.005, parent=call)
    spans.serve("api GET /healthz", range(0, 1_200 if sign == "probes" else 0, 5))
    owner = "api" if sign == "metrics" else "web"

    body = _body(spans, 1_200, metrics=[gauge(range(0, 1_200, 30), owner)])

    assert _ongoing(body) == ([] if sign else ["api"])
    assert [each["rule"] for each in body["holds"]] == ["unused"] * bool(sign)


@pytest.mark.parametrize(
    ("time_s", "length_s", "rule"),
    [(35, 600, "stream"), (35, 2_400, ""), (120, 600, "")],
)
def test_long_and_varied_requests_are_held_within_limits(time_s, length_s, rule):
    spans = Recording()
    for at in range(0, 600 + length_s, 2):
        spans.add("web POST /render", at, time_s if at >= 600 else 6 if at % 10 else 14)

    body = _body(spans, 750 + length_s)

    assert len(body["incidents"]) == (not rule)
    assert {each["rule"] for each in body["holds"]} - {"idle"} == {rule} - {""}


@pytest.mark.parametrize(
    ("time_s", "length_s", "is_held"),
    [(0.4, 100, True), (4, 100, False), (0.4, 900, False)],
)
def test_daily_slowdown_is_held_unless_it_is_worse_or_longer(time_s, length_s, is_held):
    spans = Recording()
    for day, slow_s, end_s in (
        (0, 0.4, 400),
        (1, 0.4, 400),
        (2, time_s, 300 + length_s),
    ):
        for at in range(0, 1_500, 5):
            spans.add(
                "web GET", day * _DAY_S + at, slow_s if 300 <= at < end_s else 0.01
            )

    body = _body(spans, 2 * _DAY_S + 1_500)

    assert len(body["incidents"]) == 3 - is_held
    assert ("daily" in {each["rule"] for each in body["holds"]}) is is_held


def _stalls(*stalls, **fault):
    """Return the rule that withholds the notification of each stall, given as start and length."""
    spans = Recording()
    for at in range(stalls[-1][0] + 400):
        is_stalled = any(0 <= at - start_s < length_s for start_s, length_s in stalls)
        spans.add("web GET", at, **({"time_s": 0.3} | fault if is_stalled else {}))
    return [each.get("hold", {}).get("rule") for each in spans.incidents(at)]


def test_notification_of_a_stall_is_held_up_to_the_usual_length():
    found = _stalls((300, 20), (1_500, 45), (2_700, 100))

    assert found == ["brief_stall", "brief_stall", None]
    assert _stalls((300, 45)) == [None]


@pytest.mark.parametrize(("now_s", "is_prolonged"), [(325, False), (345, True)])
def test_hold_of_a_stall_lasts_until_its_end_is_confirmed(now_s, is_prolonged):
    spans = Recording()
    for at in range(now_s):
        spans.add("web GET", at, 0.3 if 300 <= at < 322 else 0.01)

    [incident] = spans.incidents(now_s)

    assert (incident["status"], incident["hold"]["active"]) == ("ongoing", True)
    assert incident["hold"]["endTimeUnixNano"] is None
    until_s = seconds(incident["hold"]["untilUnixNano"])
    assert until_s > now_s
    assert (until_s > 400) is is_prolonged


def test_stalls_in_quick_succession_add_up():
    assert _stalls(*((300 + 200 * n, 25) for n in range(2))) == ["brief_stall"]
    assert _stalls(*((300 + 200 * n, 25) for n in range(5))) == [None]


def test_long_slowdown_does_not_become_a_usual_stall():
    assert _stalls((300, 100), (1_500, 100)) == [None, None]


def test_brief_incident_with_failures_is_notified():
    assert _stalls((300, 20), error="refused") == [None]


@pytest.mark.parametrize(("length_s", "is_held"), [(45, True), (100, False)])
def test_first_stall_of_few_requests_may_last_a_minute(length_s, is_held):
    spans = Recording()
    for at in range(0, 1_200, 5):
        spans.add("web GET", at, max(0.01, (at >= 800) * (800 + length_s - at)))

    assert ["hold" in each for each in spans.incidents(1_200)] == [is_held]


@pytest.mark.parametrize(("count", "is_held"), [(8, True), (14, False)])
def test_few_scattered_stalls_are_not_notified(count, is_held):
    spans = Recording()
    for at in range(1_500):
        is_slow = at in range(1_000, 1_000 + 12 * count, 12)
        spans.add("web GET", at, 8 if is_slow else 0.01)

    assert ["hold" in each for each in spans.incidents(1_500)] == [is_held]


@pytest.mark.parametrize(
    ("count", "time_s", "is_held"), [(9, 0.7, True), (12, 0.7, False), (9, 3, False)]
)
def test_few_slightly_slow_requests_are_not_notified(count, time_s, is_held):
    spans = Recording()
    for number in range(120):
        is_slow = 80 <= number < 80 + count
        spans.add("web GET", 15 * number, time_s if is_slow else 0.01)

    assert ["hold" in each for each in spans.incidents(1_800)] == [is_held]


@pytest.mark.parametrize(("factor", "count"), [(0.5, 0), (1, 1)])
def test_warm_up_of_rare_routes_is_counted_in_requests(factor, count):
    spans = Recording()
    for number in range(280):
        is_new = number >= 200
        time_s = 0.02 + 0.8 * is_new * factor ** max(0, number // 4 - 50)
        resource = {"service.version": str(is_new)}
        spans.add(
            f"web GET /{'abcd'[number % 4]}", 8 * number, time_s, resource=resource
        )

    assert spans.incidents(8 * 208) == []
    assert len(spans.incidents(8 * 280)) == count


def test_warm_up_is_listed_as_a_hold():
    spans = Recording()
    for at in range(600):
        time_s = 0.01 + 0.6 * 0.9 ** (at - 300) * (at >= 300)
        spans.add("web GET", at, time_s, resource={"k8s.pod.name": "ab"[at >= 300]})

    body = _body(spans, 600)

    assert (body["incidents"], {e["rule"] for e in body["holds"]}) == ([], {"warm_up"})


@pytest.mark.parametrize(("now_s", "count"), [(500, 0), (700, 1)])
def test_new_hold_needs_only_its_function_and_an_entry(monkeypatch, now_s, count):
    template = "Wait for {length_s:length}."
    monkeypatch.setitem(TEMPLATES, "held_in_test", template)
    reason = define("held_in_test", template)

    def judge(situation):
        until_s = situation.change.start_s + 300
        return BoundedHold(Hold("test", reason(length_s=300), until_s))

    monkeypatch.setattr(rules, "RULES", [*rules.RULES, (judge, [Effect.FAILING])])
    spans = Recording().serve("web GET", range(300))
    body = _body(spans.serve("web GET", range(300, now_s), error="refused"), now_s)

    assert len(briefs(body["incidents"])) == count
    assert {each["reason"] for each in body["holds"]} == (
        set() if count else {"Wait for 5 min."}
    )
