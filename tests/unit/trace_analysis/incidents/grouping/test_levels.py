"""Tests of slowdowns whose level changes after the minutes that first explain them."""

import random

import pytest

from kit.stack.incidents import briefs, causes
from kit.stack.reasons import call
from kit.stack.recording import MYSQL, Recording


def _notified(times_s, end_s):
    """Return the incidents without a hold, given the duration of a query from each time on."""
    spans = Recording()
    for at in range(0, end_s, 2):
        spans.query("web GET", at, times_s[max(e for e in times_s if e <= at)])
    return [each for each in spans.incidents(end_s) if "hold" not in each]


def test_second_tripling_is_an_incident_of_its_own():
    found = _notified({0: 0.5, 300: 1.5, 1_200: 5, 1_500: 1.5}, 2_000)

    assert [each.start_s for each in briefs(found)] == [1_200]


@pytest.mark.parametrize(("start_s", "now_s"), [(620, 1_500), (800, 1_200)])
def test_long_fault_ends_although_a_mild_slowdown_goes_on(start_s, now_s):
    [found] = briefs(_notified({0: 0.08, 300: 0.24, start_s: 3, 1_100: 0.24}, now_s))

    assert (found.status, found.affected) == ("recovered", (1_100 - start_s) / 2)


@pytest.mark.parametrize("length_s", [1_200, 3_600, 10_800])
def test_slowdown_that_keeps_growing_is_one_incident(length_s):
    spans, noise = Recording(), random.Random(1)
    healthy_s = length_s // 3
    for at in range(0, healthy_s + length_s, 2):
        time_s = 0.02 * 100 ** max(0, (at - healthy_s) / length_s)
        spans.add("web GET", at, time_s * noise.lognormvariate(0, 0.3))

    [incident] = spans.incidents(healthy_s + length_s)

    assert (incident["status"], incident["minor"]) == ("ongoing", False)


def test_jump_during_a_mild_growing_slowdown_has_its_own_start():
    growing = {at: 0.2 + (at - 300) / 9_000 for at in range(300, 1_200, 10)}

    found = _notified({0: 0.08, **growing, 1_200: 5}, 1_400)

    assert [each.start_s for each in briefs(found)] == [1_200]


def test_delay_of_several_seconds_is_harm_whatever_the_ratio():
    assert len(_notified({0: 2, 300: 6.5}, 600)) == 1


def test_later_peak_does_not_replace_the_healthy_baseline():
    [incident] = _notified({0: 0.08, 300: 1, 1_500: 6, 1_700: 1, 1_900: 0.08}, 2_200)

    assert "instead of 80 ms" in incident["summary"]


def test_milliseconds_of_own_code_do_not_clear_a_slow_database():
    spans = Recording()
    for at in range(0, 500, 2):
        query_s, own_s = (0.9, 0.008) if at >= 300 else (0.1, 0.002)
        top = spans.add("web GET", at, query_s + own_s)
        call(spans, top, "web SELECT", query_s, facts=MYSQL)

    [incident] = spans.incidents(500)

    assert (causes(incident)[0], incident["minor"]) == ("mysql", False)


@pytest.mark.parametrize("later_s", [720, 1_300])
@pytest.mark.parametrize("fails_first", [True, False])
def test_failures_and_delays_of_different_routes_are_two_incidents(
    later_s, fails_first
):
    failing_s, slow_s = (300, later_s) if fails_first else (later_s, 300)
    spans = Recording()
    for at in range(0, later_s + 120, 2):
        spans.add("web GET /search", at, error="boom" if at >= failing_s else None)
        spans.add("web POST /login", at, 4 if at >= slow_s else 0.08)

    found = briefs(spans.incidents(later_s + 120))

    assert [each[1:3] for each in found] == [("ongoing", 300), ("ongoing", later_s)]


@pytest.mark.parametrize(
    ("route", "at_s", "period_s"),
    [("a", 401, (600, 661)), ("a", 901, (600, 661)), ("b", 560, (560, 661))],
    ids=["earlier outlier", "later outlier", "same route"],
)
def test_lone_slow_request_extends_only_a_fault_of_its_route(route, at_s, period_s):
    spans = Recording()
    for at in range(0, 1_100, 2):
        spans.query("web GET /a", at, 0.15 if 300 <= at < 1_000 else 0.02)
    for at in [*range(0, 290, 5), *range(600, 660, 3), *range(1_020, 1_100, 5)]:
        spans.query("web GET /b", at, 4.2 if 600 <= at < 660 else 0.02)
    spans.query(f"web GET /{route}", at_s, 3)

    found = briefs(each for each in spans.incidents(1_100) if not each["minor"])

    assert [(each.start_s, each.end_s) for each in found] == [period_s]
