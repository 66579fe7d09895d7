"""The notification for an application that stops together with all its telemetry."""

import pytest

from kit.stack.recording import Recording
from unit.stack.alerts.test_transitions import _INCIDENTS, _run

_HOUR_S, _DAY_S = 3_600, 86_400
_MONDAY_S = 3 * _DAY_S


def _assert_notified(tmp_path, times_s, idle_s, count, environment="production"):
    async def scenario(stack):
        spans = Recording({"deployment.environment.name": environment})
        await stack.store.write(spans.serve("web GET", times_s).batch())
        await stack.tick(times_s[-1] + idle_s)
        await stack.tick(20)
        found = [(e["status"], e["labels"]["id"][:7]) for e in stack.alerts()]
        assert found == [("firing", "no-data")] * count

    _run(tmp_path, _INCIDENTS, scenario)


@pytest.mark.parametrize(("environment", "count"), [("production", 1), ("staging", 0)])
def test_stop_on_the_first_day_is_notified_in_production(tmp_path, environment, count):
    _assert_notified(tmp_path, range(0, 1_200, 5), 200, count, environment)


@pytest.mark.parametrize(
    ("hours", "idle_s", "count"),
    [(0.5, 200, 1), (5, 200, 1), (8, 200, 0), (8, 18 * _HOUR_S + 300, 1)],
    ids=["morning", "afternoon", "closing time", "does not return"],
)
def test_quiet_nights_excuse_only_the_night(tmp_path, hours, idle_s, count):
    running_s = range(0, _DAY_S + int(hours * _HOUR_S), 60)
    times_s = [_MONDAY_S + at for at in running_s if at % _DAY_S < 8 * _HOUR_S]

    _assert_notified(tmp_path, times_s, idle_s, count)


@pytest.mark.parametrize(("idle_s", "count"), [(1_500, 0), (1_700, 1)])
def test_rare_requests_allow_a_longer_gap(tmp_path, idle_s, count):
    _assert_notified(tmp_path, range(0, 6_000, 300), idle_s, count)


def test_stop_is_notified_only_once_a_round_has_seen_it(tmp_path):
    async def scenario(stack):
        spans = Recording({"deployment.environment.name": "production"})
        await stack.store.write(spans.serve("web GET", range(0, 1_200, 5)).batch())
        await stack.tick(1_200)
        stack.analyses.data.is_scheduled = True
        await stack.tick(200)
        assert stack.alerts() == []
        await stack.analyses.evaluator.advance()
        await stack.tick(0)
        assert [each["labels"]["id"][:7] for each in stack.alerts()] == ["no-data"]

    _run(tmp_path, _INCIDENTS, scenario)
