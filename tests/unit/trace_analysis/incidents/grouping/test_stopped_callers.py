"""Tests of services that fall silent just after a fault has begun."""

import pytest

from kit.stack.incidents import causes
from kit.stack.recording import Recording

_FAULT_S, _STOP_S, _END_S = 300, 312, 500


def _until_web_stops(record=Recording.query, **fault):
    spans = Recording().serve("shop GET /item", range(0, _END_S, 5))
    for at in range(0, _STOP_S, 2):
        record(spans, "web GET /cart", at, **(fault if at >= _FAULT_S else {}))
    return spans


def _blamed(spans, now_s=_END_S):
    return [causes(each)[0] for each in spans.incidents(now_s)]


@pytest.mark.parametrize(
    ("now_s", "expected"), [(370, ["mysql"]), (_END_S, ["mysql", "web"])]
)
def test_silence_of_the_only_caller_is_an_incident_once_it_outlasts_the_failures(
    now_s, expected
):
    assert _blamed(_until_web_stops(error="refused"), now_s) == expected


def test_service_that_fails_and_then_stops_has_one_incident():
    assert _blamed(_until_web_stops(Recording.add, error="KeyError")) == ["web"]


def test_slow_database_explains_the_silence_of_its_caller():
    assert _blamed(_until_web_stops(time_s=8)) == ["mysql"]


def _with_waits(lag_s, **fault):
    """Return spans in which all queries wait, and web stops `lag_s` after the first."""
    stop_s, spans = _FAULT_S + lag_s, Recording()
    for route, end_s in ("web GET /cart", stop_s), ("shop GET /item", stop_s + 200):
        for at in range(0, end_s, 2):
            spans.query(route, at, **(fault if at >= _FAULT_S else {}))
    return spans, stop_s + 200


@pytest.mark.parametrize(
    ("lag_s", "fault", "expected"),
    [
        (16, {"time_s": 8}, ["mysql"]),
        (36, {"time_s": 25}, ["mysql"]),
        (50, {"time_s": 8}, ["mysql", "web"]),
        (16, {"time_s": 3}, ["mysql", "web"]),
        (160, {"time_s": 40}, ["mysql"]),
        (600, {"time_s": 40}, ["mysql", "web"]),
        (600, {"time_s": 8, "error": "timeout"}, ["mysql", "web"]),
        (600, {"time_s": 40, "error": "timeout"}, ["mysql"]),
    ],
)
def test_waits_explain_a_silence_unless_the_caller_has_endured_them(
    lag_s, fault, expected
):
    assert _blamed(*_with_waits(lag_s, **fault)) == expected


@pytest.mark.parametrize(("lag_s", "wait_s"), [(10, 8), (70, 40)])
def test_silence_that_outlasts_the_waits_of_other_callers_is_an_incident(lag_s, wait_s):
    spans = Recording()
    for route, end_s in ("web GET /cart", _FAULT_S + lag_s), ("shop GET /item", 900):
        for at in range(0, end_s, 3):
            is_slow = _FAULT_S <= at < _FAULT_S + 100
            spans.query(route, at, wait_s if is_slow else 0.01)

    assert _blamed(spans, 900) == ["mysql", "web"]


def test_waits_are_counted_from_those_of_the_silent_service():
    spans = Recording()
    for at in range(0, 1000, 3):
        spans.query("shop GET /item", at, 40 if at >= _FAULT_S else 0.01)
    for at in range(0, 760, 3):
        spans.query("web GET /cart", at, 40 if at >= 700 else 0.01)

    assert _blamed(spans, 1000) == ["mysql"]


def test_waits_do_not_explain_the_silence_of_an_unrelated_service():
    spans = Recording().serve("web GET /cart", range(0, _FAULT_S + 50, 2))
    for at in range(0, _END_S, 2):
        spans.query("shop GET /item", at, 40 if at >= _FAULT_S else 0.01)

    assert _blamed(spans) == ["mysql", "web"]


def test_service_that_stops_after_occasional_long_timeouts_has_one_incident():
    spans = Recording().serve("shop GET /item", range(0, 1100, 10))
    for at in range(0, 900, 3):
        if at >= 600 and at % 15 == 0:
            spans.add("web GET /cart", at, time_s=35, error="timeout")
        else:
            spans.add("web GET /cart", at)

    assert _blamed(spans, 1100) == ["web"]


def test_failures_that_another_caller_sees_later_explain_the_silence():
    spans = _until_web_stops(error="refused")
    for at in range(0, 400, 2):
        spans.query("shop GET /stock", at, error="refused" if at >= _FAULT_S else None)

    assert _blamed(spans) == ["mysql"]
