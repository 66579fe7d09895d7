"""Tests that a long incident describes the present, and hides no other fault."""

import pytest

from kit.stack.incidents import brief, causes
from kit.stack.recording import Recording, http
from zerostate.stack.otlp import SpanKind


def _queries(fields_at, end_s, every_s=2):
    spans = Recording()
    for at in range(0, end_s, every_s):
        spans.query("web GET", at, **fields_at(at))
    return spans


def _two_errors(change_s, end_s=10**6):
    def fields_at(at):
        error = "deadlock" if at < change_s else "disk full"
        return {"error": error} if 600 <= at < end_s else {}

    return fields_at


@pytest.mark.parametrize(("change_s", "now_s"), [(900, 1_150), (2_400, 3_000)])
def test_summary_follows_the_error(change_s, now_s):
    [incident] = _queries(_two_errors(change_s), now_s).incidents(now_s)

    assert "lately, UPDATE stock SET n = ? failed with disk full" in incident["summary"]
    assert "deadlock" not in repr(incident)
    assert brief(incident)[2:] == (600, None, *[(now_s - 600) // 2] * 2)


def test_ended_incident_names_its_first_and_its_last_error():
    [incident] = _queries(_two_errors(1_800, 2_400), 2_700).incidents(2_700)

    first, later = incident["summary"].split(" Later, ")
    assert ("deadlock" in first, "disk full" in later) == (True, True)


def test_summary_of_an_unchanged_fault_keeps_its_release():
    def fields_at(at):
        version = "1" if at < 600 else "2"
        error = "no such column" if at >= 600 else None
        return {"error": error, "resource": {"service.version": version}}

    [incident] = _queries(fields_at, 3_000).incidents(3_000)

    assert incident["title"] == "web 2 is failing after its deployment"
    assert "lately" not in incident["summary"]


def test_release_during_an_incident_is_not_blamed_for_its_new_error():
    def fields_at(at):
        resource = {"service.version": "1" if at < 1_500 else "2"}
        return _two_errors(2_400)(at) | {"resource": resource}

    [incident] = _queries(fields_at, 3_000).incidents(3_000)

    assert (causes(incident)[0], incident["mechanism"]) == ("mysql", None)


@pytest.mark.parametrize(
    ("later", "expected"),
    [({"b"}, "The affected requests have tenant = b "), (set("abcd"), "web has been")],
)
def test_reason_follows_the_affected_tenant(later, expected):
    spans = Recording()
    for at in range(3_000):
        tenant = "abcd"[at % 4]
        is_slow = at >= 600 and tenant in ({"a"} if at < 2_400 else later)
        spans.add("web GET", at, 2 if is_slow else 0.01, facts={"tenant": tenant})

    [incident] = spans.incidents(3_000)

    assert expected in incident["summary"]
    assert "tenant = a" not in repr(incident)


def _interrupted(failing_s, end_s):
    def fields_at(at):
        if 0 <= at - failing_s < 60:
            return {"error": "refused"}
        return {"time_s": 1.5} if 600 <= at < end_s else {}

    return fields_at


@pytest.mark.parametrize("failing_s", [700, 1_500])
def test_slowdown_that_failures_interrupted_is_slow_again(failing_s):
    [incident] = _queries(_interrupted(failing_s, 3_000), 3_000).incidents(3_000)

    assert incident["effect"] == "slow"
    assert "mysql has been slow for 40 min" in incident["summary"]


def test_ended_slowdown_gives_the_duration_of_its_failures():
    [incident] = _queries(_interrupted(1_500, 3_000), 3_300).incidents(3_300)

    assert "mysql was failing for 58 s, during 40 min of delays" in incident["summary"]


@pytest.mark.parametrize("failing_s", [600, 1_500, 2_200])
def test_service_that_dies_during_a_minor_incident_is_silent(failing_s):
    spans = Recording().serve("shop GET /item", range(0, 3_000, 5))
    spans.serve("web GET /cart", range(0, 2_400, 2))
    spans.serve("web GET /banner", range(0, failing_s, 5))
    spans.serve("web GET /banner", range(failing_s, 2_400, 5), error="KeyError")

    found = [e for e in spans.incidents(3_000) if e["status"] == "ongoing"]

    assert [each["title"] for each in found] == ["web is silent"]
    assert "web has been silent for 10 min" in found[0]["summary"]


def test_brief_death_during_a_mild_slowdown_is_an_incident_of_its_own():
    spans = Recording().serve("shop GET /item", range(0, 1_500, 2))
    spans.serve("web GET", range(600)).serve(
        "web GET", [*range(600, 900), *range(960, 1_500)], 0.3
    )

    assert [each["effect"] for each in spans.incidents(1_500)] == ["slow", "silent"]


def test_failures_that_recur_in_a_slowdown_have_their_own_duration():
    def fields_at(at):
        return {"error": "refused"} if at >= 1_900 else _interrupted(1_300, 3_000)(at)

    [incident] = _queries(fields_at, 2_200).incidents(2_200)

    assert "has been failing for 5 min, following 22 min" in incident["summary"]


def test_delay_that_grows_by_a_step_is_no_contention():
    spans = _queries(
        lambda at: {"time_s": 0.02 if at < 300 else 0.3 if at < 500 else 8}, 600, 1
    )

    [incident] = spans.incidents(610)

    assert "contention" not in incident["summary"]


def test_service_that_stays_down_is_split_from_one_that_returns():
    spans = Recording().serve("shop GET /item", range(0, 3_000, 5))
    spans.serve("web GET /cart", [*range(600), *range(1_800, 3_000)])
    spans.serve("admin GET /users", range(0, 600, 4))

    found = {causes(each)[0]: each["status"] for each in spans.incidents(3_000)}

    assert found == {"web": "recovered", "admin": "ongoing"}


def test_slowdown_that_outlasts_its_cause_gets_its_own_incident():
    spans = Recording()
    for at in range(0, 3_000, 2):
        own_s, callee_s = 0.5 * (at >= 600), 1.0 * (600 <= at < 1_800)
        top = spans.add("web GET /cart", at, 0.02 + own_s + callee_s)
        fields = {"kind": SpanKind.CLIENT, "facts": http(200)}
        call = spans.add("web GET", at, 0.008 + callee_s, parent=top, **fields)
        spans.add("api GET /price", at, 0.005 + callee_s, parent=call)

    early = [causes(each)[0] for each in spans.incidents(1_700)]
    late = {causes(each)[0]: each["status"] for each in spans.incidents(3_000)}

    assert early == ["api"]
    assert late == {"api": "recovered", "web": "ongoing"}
