"""Notifications without rules when checks fail, data is lost or the file is reloaded."""

import asyncio

from kit.stack.notifier import WEBHOOK
from kit.stack.traffic import during, traffic
from unit.stack.alerts.test_transitions import (
    _ERRORS,
    _INCIDENTS,
    _annotations,
    _fail,
    _run,
)
from zerostate.errors import StoreUnavailableError
from zerostate.stack.alerts.notifications import INCIDENT
from zerostate.stack.derived.database import INCIDENTS_FILE
from zerostate.stack.incidents import listing

_SLOW = during(60, 999, query=400)


async def _open_incident(stack):
    await stack.store.write(traffic(_SLOW, length_s=120, rate=1))
    await stack.tick(120)
    await stack.tick()
    [alert] = stack.alerts()
    return await stack.listing.incident(alert["labels"]["id"])


def test_truncated_list_of_incidents_does_not_stop_notifications(tmp_path, monkeypatch):
    monkeypatch.setattr(listing, "MAX_INCIDENTS", 0)

    _run(tmp_path, _INCIDENTS, _open_incident)


def test_loss_of_the_incidents_file_does_not_repeat_a_notification(tmp_path):
    async def scenario(stack):
        await _open_incident(stack)
        stack.close()
        (tmp_path / INCIDENTS_FILE).unlink()
        stack.start()
        await stack.play(_SLOW, 300)
        await stack.tick(400)
        assert _annotations(stack, "event") == ["opened", "closed"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_incident_stays_open_while_its_destination_is_empty(tmp_path):
    async def scenario(stack):
        await _open_incident(stack)
        for text in ("webhook: ''", WEBHOOK):
            (tmp_path / "alerts.yaml").write_text(f"{text}\nnotify: [incidents]")
            stack.restart()
            await stack.tick(1)
        await stack.tick(1)
        await stack.tick(400)
        assert _annotations(stack, "event") == ["opened", "closed"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_check_does_not_restore_the_incidents_that_a_reload_has_resolved(
    tmp_path, monkeypatch
):
    async def scenario(stack):
        await _open_incident(stack)
        original = stack.listing.unusual_stops

        async def reload_first():
            (tmp_path / "alerts.yaml").write_text(f"{WEBHOOK}notify: []")
            for _ in range(2):
                await stack.alerting._evaluate_rules()
            return await original()

        monkeypatch.setattr(stack.listing, "unusual_stops", reload_first)
        await stack.tick()
        assert [each["status"] for each in stack.alerts()] == ["firing", "resolved"]
        assert INCIDENT not in stack.alerting.state_store.alerts

    _run(tmp_path, _INCIDENTS, scenario)


def test_failed_checks_do_not_use_up_the_limit(tmp_path, monkeypatch):
    async def scenario(stack):
        original = stack.errors.groups

        async def fail_in_staging(window, **options):
            if window.environment == "staging":
                raise StoreUnavailableError("the query failed")
            return await original(window, **options)

        with monkeypatch.context() as patch:
            patch.setattr(stack.errors, "groups", fail_in_staging)
            tick, stack.tick = stack.tick, lambda _: asyncio.sleep(0)
            for environment in ("production", "staging"):
                await _fail(stack, environment, "KeyError")
                stack.clock.now_s += 1
            for _ in range(15):
                await tick()
        await tick()
        assert _annotations(stack, "kind") == ["new", "new"]

    _run(tmp_path, _ERRORS, scenario)


def test_error_is_reported_after_checks_have_failed_for_long(tmp_path, monkeypatch):
    async def never_catches_up(*_arguments):
        return False

    async def scenario(stack):
        await stack.tick()
        await stack.tick(3_600)
        with monkeypatch.context() as patch:
            patch.setattr(stack.errors.history, "catch_up", never_catches_up)
            await _fail(stack, "production", "KeyError")
            for _ in range(3):
                await stack.tick(900)
        await stack.tick()
        await stack.tick(60)
        assert _annotations(stack, "kind") == ["new"]

    _run(tmp_path, _ERRORS, scenario)
