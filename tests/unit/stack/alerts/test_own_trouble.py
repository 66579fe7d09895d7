"""A suspension and a full disk, which are not the fault of any service."""

import pytest

from kit.stack.notifier import WEBHOOK
from kit.stack.recording import Recording
from unit.stack.alerts.test_transitions import _INCIDENTS, _run
from zerostate.stack.alerts.own_alerts import own_alerts
from zerostate.stack.collector.health import FULL_DISK

_QUIET = f"{WEBHOOK}notify: []\n"
_BY_SERVICE = "by (resource.service.name)"


def _rule(condition):
    rule = f"{{alert: Few, expr: '{{ }} | count_over_time() {condition}', range: 2m}}"
    return f"{_QUIET}groups: [{{name: g, rules: [{rule}]}}]"


async def _serve(stack, times_s):
    spans = Recording({"deployment.environment.name": "production"})
    await stack.store.write(spans.serve("web GET", times_s).batch())


async def _run_for(stack, minutes):
    for _ in range(minutes):
        for _ in range(15):
            stack.alerting.availability.observe()
            stack.clock.now_s += 4
        await stack.tick(0)


def _received(stack):
    return [(each["status"], each["labels"]["alertname"]) for each in stack.alerts()]


@pytest.mark.parametrize(
    "condition", [f"{_BY_SERVICE} < 1", f"{_BY_SERVICE} < 15", "< 15"]
)
def test_rule_fires_for_a_stop_but_not_for_a_suspension(tmp_path, condition):
    async def scenario(stack):
        await _serve(stack, [*range(0, 180, 5), *range(780, 960, 5)])
        await _run_for(stack, 3)
        await stack.tick(600)
        await _run_for(stack, 3)
        assert _received(stack) == []
        await _run_for(stack, 3)
        assert _received(stack) == [("firing", "Few")]

    _run(tmp_path, _rule(condition), scenario)


def test_brief_stall_does_not_disable_a_rule(tmp_path):
    async def scenario(stack):
        await _run_for(stack, 2)
        await stack.tick(6)
        await _run_for(stack, 1)
        assert _received(stack) == [("firing", "Few")]

    _run(tmp_path, _rule("< 1"), scenario)


def test_full_disk_sends_one_notification_despite_relief_and_restart(tmp_path):
    async def scenario(stack):
        for problem, minutes in [(FULL_DISK, 5), ("", 2), (FULL_DISK, 5)]:
            stack.restart()
            stack.storage_problem = problem
            await _run_for(stack, minutes)
        [alert] = stack.alerts()
        assert "the disk at " in alert["annotations"]["summary"]
        assert str(tmp_path.resolve()) in alert["annotations"]["summary"]
        stack.storage_problem = ""
        await _serve(stack, range(720, 1_080, 5))
        await _run_for(stack, 6)
        assert _received(stack)[1:] == [("resolved", "ZeroStateStorageFailing")]

    _run(tmp_path, _rule("< 1"), scenario)


def test_exporter_that_drops_data_is_notified_and_resolved(tmp_path):
    async def scenario(stack):
        stack.export_problem = "the exporter vendor drops spans (queue_full)"
        await _run_for(stack, 5)
        [alert] = stack.alerts()
        assert stack.export_problem in alert["annotations"]["summary"]
        assert stack.alerting.firing_count() == 0
        stack.export_problem = ""
        await _run_for(stack, 6)
        assert _received(stack) == [
            ("firing", "ZeroStateExportFailing"),
            ("resolved", "ZeroStateExportFailing"),
        ]

    _run(tmp_path, _QUIET, scenario)


def test_alert_of_a_full_disk_needs_no_further_space(tmp_path):
    def sizes():
        return {each.name: each.stat().st_size for each in tmp_path.glob("alerts.db*")}

    async def scenario(stack):
        before, stack.storage_problem = sizes(), FULL_DISK
        await _run_for(stack, 5)
        assert len(stack.alerts()) == 1
        assert sizes() == before

    _run(tmp_path, _QUIET, scenario)


def test_no_data_counts_only_the_time_in_which_the_stack_ran(tmp_path):
    async def scenario(stack):
        await _serve(stack, range(0, 1_200, 5))
        await stack.tick(1_200)
        await _run_for(stack, 1)
        for suspended_s in (300, 3_600):
            await stack.tick(suspended_s)
        assert _received(stack) == []
        await _run_for(stack, 3)
        assert _received(stack) == [("firing", "ZeroStateIncident")]

    _run(tmp_path, _INCIDENTS, scenario)


def test_excess_fires_in_an_incomplete_window(tmp_path):
    async def scenario(stack):
        await _run_for(stack, 3)
        await stack.tick(600)
        await _serve(stack, range(780, 840))
        await _run_for(stack, 1)
        assert _received(stack) == [("firing", "Few")]

    _run(tmp_path, _rule("> 1"), scenario)


@pytest.mark.parametrize(
    ("checks", "state"),
    [("xxx", "pending"), ("xxxx", "firing"), ("x...x...x...x", "pending")],
)
def test_storage_alert_needs_15_seconds_without_a_long_pause(checks, state):
    alerts = {}
    for number, check in enumerate(checks):
        alerts = own_alerts("Own", alerts, check.strip("."), number * 5 * 10**9)

    assert [each.state for each in alerts.values()] == [state]
