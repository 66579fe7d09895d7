"""Tests of slowdowns that are no incident: warm-ups and scattered minor delays."""

import math

import pytest

from kit.stack.incidents import causes
from kit.stack.recording import Recording, http
from zerostate.stack.otlp import SpanKind

_BIRTHS_S = (100, 145, 190)


def _fading(age_s):
    return 0.5 * math.exp(-age_s / 8)


def _rollout(delay_s, *, error_s=0, births_s=_BIRTHS_S, end_s=400):
    """Replace the three instances of a service. `delay_s` maps an age to a delay."""
    spans = Recording()
    for number in range(-1_800, 6 * end_s):
        at_s, slot = number / 6, number % 3
        age_s = at_s - births_s[slot]
        is_new = age_s >= 0
        resource = {
            "service.instance.id": f"{slot}-{is_new}",
            "service.version": "2" if is_new else "1",
        }
        time_s = 0.02 + (delay_s(age_s) if is_new else 0)
        error = "not ready" if 0 <= age_s < error_s else None
        spans.add("web GET", at_s, time_s, resource=resource, error=error)
    return spans


@pytest.mark.parametrize("now_s", [125, 170, 400])
def test_instances_that_warm_up_are_no_incident(now_s):
    assert _rollout(_fading).incidents(now_s) == []


@pytest.mark.parametrize(
    "spans",
    [
        _rollout(lambda age_s: 0.15 + _fading(age_s)),
        _rollout(lambda age_s: max(0, 6 - age_s / 5)),
        _rollout(lambda age_s: 0.5 * (age_s < 40)),
        _rollout(_fading, error_s=10),
    ],
    ids=["stays slow", "seconds of delay", "ends abruptly", "fails at first"],
)
def test_new_instances_with_another_fault_are_an_incident(spans):
    assert [causes(each)[0] for each in spans.incidents(400)][:1] == ["web"]


def test_new_instance_that_does_not_become_faster_is_reported_at_once():
    [incident] = _rollout(lambda _: 0.5).incidents(125)

    assert "web 2 has been slow" in incident["summary"]


def test_fading_slowdown_of_an_old_instance_is_an_incident():
    spans = Recording()
    for number in range(-600, 600):
        at_s = number / 2
        spans.add("web GET", at_s, 0.02 + (_fading(at_s - 100) if at_s >= 100 else 0))

    assert len(spans.incidents(300)) == 1


def test_change_that_outlasts_the_spans_of_a_warm_up_is_an_incident():
    spans = Recording()
    for number in range(-600, 3_000):
        at_s = number / 2
        instance = max(0, at_s // 30)
        delay_s = 0.5 if at_s > 800 else _fading(at_s % 30) * (instance > 0)
        resource = {"service.instance.id": str(instance)}
        spans.add("web GET", at_s, 0.02 + delay_s, resource=resource)

    assert [each["status"] for each in spans.incidents(1_500)] == ["ongoing"]


def _restart(spans, name, times_s, delay_s):
    """Replace the only instance at 100 s. `delay_s` maps its age to a delay."""
    for at_s in times_s:
        resource = {"service.instance.id": str(at_s >= 100)}
        time_s = 0.02 + (delay_s(at_s - 100) if at_s >= 100 else 0)
        spans.add(name, at_s, time_s, resource=resource)
    return spans


def test_delay_of_seconds_is_no_warm_up_because_its_tail_is_mild():
    spans = _restart(
        Recording(), "web GET", range(300), lambda age_s: 9 * math.exp(-age_s / 10)
    )

    assert len(spans.incidents(300)) == 1


def test_slow_first_request_is_part_of_a_warm_up():
    spans = _restart(
        Recording(), "web GET", range(300), lambda age_s: _fading(age_s) if age_s else 3
    )

    assert spans.incidents(300) == []


def test_warm_up_of_a_busy_operation_does_not_hide_a_rare_one_that_stays_slow():
    spans = _restart(Recording(), "web GET", [n / 20 for n in range(6_000)], _fading)
    _restart(spans, "web POST /pay", range(0, 300, 2), lambda _: 0.9)

    assert [each["status"] for each in spans.incidents(300)] == ["ongoing"]


def test_slow_requests_of_many_rare_operations_are_no_strays():
    spans = Recording()
    for number in range(300):
        time_s = 3 if 200 <= number < 208 else 0.01
        spans.query(f"web GET /{'abcdefgh'[number % 8]}", 40 * number, time_s)

    [incident] = spans.incidents(12_000)

    assert (causes(incident), incident["affectedRequests"]) == (["mysql"], 8)


def test_old_instance_does_not_warm_up_after_a_pause():
    spans = Recording().serve("web GET", range(200))
    for at_s in range(1_000, 1_200):
        spans.add("web GET", at_s, 0.01 + _fading(at_s - 1_000))

    assert len(spans.incidents(1_200)) == 1


def test_calls_that_wait_for_a_new_callee_are_part_of_its_warm_up():
    spans = Recording()
    for at_s in range(300):
        wait_s = 0.002 + (_fading(at_s - 100) if at_s >= 100 else 0)
        top = spans.add("web GET", at_s, wait_s + 0.012)
        fields = {"parent": top, "kind": SpanKind.CLIENT, "facts": http(200)}
        call = spans.add("web GET", at_s, wait_s + 0.01, **fields)
        resource = {"service.instance.id": str(at_s >= 100)}
        spans.add("api GET", at_s + wait_s, parent=call, resource=resource)

    assert spans.incidents(300) == []
