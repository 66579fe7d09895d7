"""Tests that a summary distinguishes the stages and the errors of one incident."""

import pytest

from kit.stack.reasons import FAULT, examine, failing, requests, thrown


def _incident(delays, failures, now_s):
    def fields(at):
        return {"time_s": 2} if at in delays else failing(at in failures)

    [incident] = requests(fields, range(now_s)).incidents(now_s)
    return incident


@pytest.mark.parametrize(
    ("delays", "failures", "lead"),
    [
        (range(300, 480), range(480, 540), "3 min, and then failing for 58 s:"),
        (range(360, 540), range(300, 360), "3 min, following 59 s of failures:"),
        (range(300, 540, 2), range(300, 540, 5), "4 min:"),
    ],
    ids=["after", "before", "during"],
)
def test_slowdown_excludes_the_time_in_which_requests_only_fail(delays, failures, lead):
    assert f"web was slow for {lead}" in _incident(delays, failures, 700)["summary"]


def test_open_slowdown_that_turned_into_failures_is_failing():
    incident = _incident(range(300, 480), range(480, 540), 540)

    assert incident["title"] == "web is failing"
    assert "was slow for 3 min, and has since been failing for" in incident["summary"]


def _throwing(kind, message="gone"):
    return {"error": "HTTP 500", "events": [thrown(kind, message)]}


def test_ended_incident_names_its_last_exception_behind_the_same_status():
    def fields(at):
        kind = "KeyError" if at < 700 else "OSError"
        return _throwing(kind) if 300 <= at < 1_000 else {}

    [incident] = requests(fields, range(0, 1_200, 2)).incidents(1_200)

    assert "Later, GET failed with OSError: gone." in incident["summary"]


@pytest.mark.parametrize(
    ("every", "proof"),
    [
        (4, "(30 of 40 failed requests; 10 others have OSError: password=REDACTED)"),
        (10, "(36 of 40 failed requests)"),
    ],
)
def test_exception_reason_names_a_frequent_second_exception(every, proof):
    def fields(at):
        if at not in FAULT:
            return {}
        return (
            _throwing("KeyError") if at % every else _throwing("OSError", "password=x")
        )

    assert examine(requests(fields)).reasons["exception"].endswith(proof)


def test_brief_failures_do_not_get_the_duration_of_the_delays_around_them():
    delays = {*range(300, 320), *range(350, 380)}

    summary = _incident(delays, range(320, 350), 700)["summary"]

    assert "web was failing for 29 s, during 81 s of delays" in summary
