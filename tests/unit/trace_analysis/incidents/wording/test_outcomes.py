"""Tests that no text of an incident calls a rejection a failure."""

import json
import re

from kit.stack.reasons import requests
from zerostate.cli.stack.incidents import _lines


def _incident(fields, now_s=700):
    [incident] = requests(fields, range(now_s)).incidents(now_s)
    return incident


def _responding(status):
    return {"facts": {"http.response.status_code": status}}


def _slow_then_rejected(at):
    if 300 <= at < 480:
        return _responding(200) | {"time_s": 2}
    return _responding(429 if 480 <= at < 540 else 200)


def test_rejections_are_not_failures_in_any_text():
    incident = _incident(lambda at: _responding(401 if 300 <= at < 360 else 200))

    text = "\n".join([*_lines(incident), json.dumps(incident["brief"])])

    assert incident["outcome"] == "rejected"
    assert "60 of 60 user requests affected, 60 rejected" in text
    assert not re.search("fail", text)


def test_slowdown_that_turns_into_rejections_names_them():
    ended, ongoing = (_incident(_slow_then_rejected, now_s) for now_s in (700, 540))

    assert ended["outcome"] == "failed or rejected"
    assert "requests failed or were rejected" in ended["summary"]
    for incident in (ended, ongoing):
        assert "reject" in incident["title"]
        assert not re.search(
            "failing|failures", incident["title"] + incident["summary"]
        )


def test_evidence_of_a_rejecting_release_counts_rejected_requests():
    def fields(at):
        is_new = at >= 300
        resource = {"service.version": "2" if is_new else "1"}
        return _responding(403 if is_new else 200) | {"resource": resource}

    [reason] = _incident(fields, 360)["reasons"]

    assert re.match(r"\d+ of \d+ rejected requests, and 0 of", reason["evidence"])
