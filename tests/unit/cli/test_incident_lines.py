"""The text of ``zerostate incidents`` and of the MCP tool."""

import pytest

from kit.stack.holds import hold
from zerostate.cli.responses import check_response
from zerostate.cli.stack.incidents import incident_lines
from zerostate.stack.incidents.schemas import Incidents

_EMPTY = {
    "incidents": [],
    "deployments": [],
    "enoughData": True,
    "sparseServices": [],
    "analysedMinutes": 5,
    "complete": True,
    "notice": "",
    "state": "current",
}

_INCIDENT = {
    "id": "0" * 16,
    "summary": "api logs a new error",
    "environment": "",
    "startTimeUnixNano": "0",
    "endTimeUnixNano": None,
    "causes": [{"name": "api"}],
    "mechanism": None,
    "estimated": False,
    "operations": [],
    "example": {"traceId": "", "spanId": ""},
    "healthyExample": None,
}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"state": "current"}, ["no incidents"]),
        ({"state": "current", "notice": "Blind."}, ["Blind.", "no incidents"]),
        (
            {"state": "current", "complete": False, "notice": "A part failed."},
            ["A part failed.", "no incidents"],
        ),
        ({"state": "unheard_of"}, ["Incidents may be missing."]),
        *(
            ({"state": state, "notice": "Why."}, ["Why."])
            for state in ("too_little_data", "no_data", "lagging", "failed")
        ),
    ],
)
def test_no_incidents_is_claimed_only_if_the_stack_can_judge(fields, expected):
    response = check_response(Incidents, _EMPTY | fields, "incidents")

    assert list(incident_lines(response)) == expected


def test_notice_precedes_an_incident_with_episodes_and_no_example():
    episodes = [{"startTimeUnixNano": str(day * 86_400 * 10**9)} for day in range(7)]
    fields = {
        "state": "lagging",
        "notice": "Why.",
        "incidents": [_INCIDENT | {"episodes": episodes}],
    }

    lines = list(incident_lines(_EMPTY | fields))

    assert lines[:2] == ["Why.", _INCIDENT["summary"]]
    assert lines[3].startswith("  7 episodes, from …, ")
    assert lines[4:] == ["  causes, most likely first: api"]


@pytest.mark.parametrize(
    ("fields", "ending"),
    [
        ({}, "1 → 2"),
        ({"commits": "a..b"}, "1 → 2; commits a..b"),
        ({"commits": "a..b", "commitsUrl": "https://h/c"}, "a..b https://h/c"),
    ],
)
def test_deployment_has_its_commits_if_they_are_known(fields, ending):
    deployment = {"service": "api", "environment": "", "timeUnixNano": "0"}
    deployment |= {"version": "2", "previousVersion": "1", "rollback": False}
    body = _EMPTY | {"deployments": [deployment | fields]}

    *_, line = incident_lines(check_response(Incidents, body, "incidents"))

    assert line.endswith(ending)


def _reason(signal, service, text, statistic="", **parameters):
    query = {"signal": signal, "service": service, "text": text}
    query |= {"statistic": statistic, "parameters": parameters}
    query |= {"startTimeUnixNano": "0", "endTimeUnixNano": str(60 * 10**9)}
    return {"text": "It is\x1b full", "evidence": "9 of 9", "query": query}


def test_each_reason_has_its_evidence_and_its_complete_query():
    traceql = f'{{ name = "{"a" * 2_000}" }}'
    reasons = [_reason("traces", "", traceql), _reason("logs", "api", "disk\nfull")]
    body = _EMPTY | {"incidents": [_INCIDENT | {"reasons": reasons}]}

    period = "from 1970-01-01 00:00:00 UTC to 1970-01-01 00:01:00 UTC"
    assert list(incident_lines(body))[3:] == [
        r"  reason: It is\x1b full (9 of 9).",
        f"    traces {period}: {traceql}",
        r"  reason: It is\x1b full (9 of 9).",
        rf"    logs of api {period}: disk\nfull",
    ]


def test_query_of_a_metric_has_its_statistic_and_parameters():
    reason = _reason("metrics", "api", "cpu", "rate", groupBy="state", step="5s")
    body = _EMPTY | {"incidents": [_INCIDENT | {"reasons": [reason]}]}

    *_, line = incident_lines(body)

    assert line.endswith(" UTC: rate of cpu, groupBy=state, step=5s")


@pytest.mark.parametrize(
    ("active", "expected"),
    [(True, "withheld until 1970-01-01 01:00:00 UTC"), (False, "was withheld")],
)
def test_incident_explains_its_withheld_notification(active, expected):
    incident = _INCIDENT | {"hold": hold(active=active, reason="It is\x1b daily.")}

    lines = list(incident_lines(_EMPTY | {"incidents": [incident]}))

    assert lines[1] == rf"  notification {expected}: It is\x1b daily."


def test_title_comes_first_and_an_acknowledgement_names_its_author():
    fields = {"title": "api is slow"}
    fields["acknowledgement"] = {"by": "anna", "timeUnixNano": "0"}
    body = _EMPTY | {"incidents": [_INCIDENT | fields]}

    assert list(incident_lines(body))[:3] == [
        "api is slow",
        f"  {_INCIDENT['summary']}",
        "  acknowledged by anna at 1970-01-01 00:00:00 UTC",
    ]
