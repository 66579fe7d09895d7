"""The backlogs of the same workers are one fault for as long as any of them lasts."""

from types import SimpleNamespace

import pytest

from zerostate.trace_analysis.incidents.grouping import backlogs


def _backlog(number, start_s, end_s):
    symptom = SimpleNamespace(code=number, start_s=start_s)
    return SimpleNamespace(
        is_backlog=True,
        start_s=start_s,
        end_s=end_s,
        loss=None,
        timeline=None,
        suspects=[SimpleNamespace(symptom=symptom)],
        periods={number},
    )


@pytest.mark.parametrize(
    ("start_s", "expected"), [(500, [{0, 1, 2}]), (700, [{0, 1}, {2}])]
)
def test_brief_backlog_does_not_end_the_longer_one_that_it_joins(
    monkeypatch, start_s, expected
):
    monkeypatch.setattr(backlogs, "workers_of", lambda *_: ["worker"])
    groups = [_backlog(0, 0, 600), _backlog(1, 100, 200), _backlog(2, start_s, 900)]
    assert [each.periods for each in backlogs.join_backlogs(None, groups)] == expected
