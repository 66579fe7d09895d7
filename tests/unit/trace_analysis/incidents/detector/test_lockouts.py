"""Tests of one client that is denied access, while the others are served."""

import pytest

from kit.stack.incidents import briefs
from kit.stack.recording import Recording, http


def _others():
    return Recording().serve("web GET /item", range(900), facts=http(200))


@pytest.mark.parametrize("every_s", [4, 1], ids=["same rate", "retries"])
def test_client_that_is_locked_out_is_an_incident(every_s):
    spans = _others().serve("web GET /item", range(0, 600, 4), facts=http(200))
    spans.serve("web GET /item", range(600, 700, every_s), facts=http(401))

    [incident] = spans.incidents(900)

    assert briefs([incident])[0][:3] == ("web", "recovered", 600)
    assert "HTTP 401" in incident["summary"]


@pytest.mark.parametrize(
    ("route", "status", "end_s"),
    [("/item", 404, 700), ("/admin", 401, 700), ("/item", 401, 620)],
    ids=["deleted URL", "scanner", "token refresh"],
)
def test_other_added_rejections_are_no_incident(route, status, end_s):
    spans = _others().serve(f"web GET {route}", range(600, end_s), facts=http(status))

    assert spans.incidents(900) == []
