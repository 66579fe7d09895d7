"""Notifications that match no destination: their warning, retention and erasure."""

import asyncio
from contextlib import asynccontextmanager, closing

import pytest

from kit.stack.alerts import RULES, Stack
from kit.stack.notifier import PAGE, WEBHOOK, notifier
from zerostate.cli.query import QueryClient
from zerostate.cli.stack import alerts as command
from zerostate.stack.alerts.notifications import ERROR_GROUP, INCIDENT, Notification
from zerostate.stack.app.background_health import background_warnings

_DAY_S = 86_400
_GROUPS = "groups:" + RULES.partition("groups:")[2].replace("for: 3m", "for: 0s")
_GROUPS = _GROUPS.replace("severity: page", "environment: staging")
_PROD = f"webhook: {{url: '{PAGE}/prod', environment: prod}}\n"
_WITHOUT_RECIPIENT = pytest.mark.parametrize("text", ["", "webhook: ''\n", _PROD])


@pytest.fixture
def stack(tmp_path):
    with closing(Stack(tmp_path, WEBHOOK + _GROUPS)) as stack:
        yield stack


def _restart(stack, destinations):
    stack.crash()
    stack.file.write_text(destinations + _GROUPS)
    stack.start()


def _step(stack, seconds=180, **values):
    stack.clock.advance(seconds)
    stack.evaluate(**values)
    stack.deliver()


def _run(directory, text, scenario):
    async def run():
        async with notifier(directory, text) as stack:
            await scenario(stack)

    asyncio.run(run())


def _reconfigure(stack, text):
    (stack.directory / "alerts.yaml").write_text(text)
    stack.restart()


async def _notify(stack, name, environment, status="firing"):
    labels = {"alertname": name, "id": "1", "environment": environment}
    await stack.alerting._record(name, {}, [Notification(status, labels, {}, 1)])
    await stack.alerting.sender.send_all()


@_WITHOUT_RECIPIENT
def test_resolution_is_delivered_once_a_destination_is_back(stack, text):
    _step(stack, a=1.0)
    _restart(stack, text)
    for value in (0.0, 1.0, 0.0):
        _step(stack, a=value)
    _restart(stack, WEBHOOK)
    _step(stack)
    _step(stack)

    assert stack.webhook.received == [("firing", "a"), ("resolved", "a")]


def test_resolution_follows_a_request_that_had_no_response(stack):
    stack.webhook.acknowledges = False
    _step(stack, a=1.0)
    _restart(stack, "")
    _step(stack)
    stack.webhook.acknowledges = True
    _restart(stack, WEBHOOK)
    _step(stack)

    assert stack.webhook.received[-1] == ("resolved", "a")


def test_resolution_waits_for_a_week(stack):
    _step(stack, a=1.0)
    _restart(stack, "")
    _step(stack, b=1.0)
    _step(stack, 6 * _DAY_S, b=1.0)
    assert len(stack.alerting.state_store.notifications) == 2
    _step(stack, 2 * _DAY_S, b=1.0)
    _restart(stack, WEBHOOK)
    _step(stack, b=1.0)

    assert stack.webhook.received == [("firing", "a"), ("firing", "b")]


@_WITHOUT_RECIPIENT
def test_later_destination_gets_only_the_alerts_that_still_fire(stack, text):
    _restart(stack, text)
    _step(stack, a=1.0, b=1.0)
    _restart(stack, text)
    _step(stack, a=1.0, c=1.0)
    _step(stack, a=1.0)
    assert ("unrouted" in background_warnings(stack.alerting)) == (text == _PROD)
    _restart(stack, WEBHOOK)
    _step(stack, a=1.0)
    _step(stack)

    assert stack.webhook.received == [("firing", "a"), ("resolved", "a")]
    assert background_warnings(stack.alerting) == {}
    state = stack.alerting.state_store
    assert (state.notifications, state.deliveries) == ({}, {})


def test_warning_lasts_while_the_alert_fires(stack):
    _restart(stack, _PROD)
    _step(stack, a=1.0)
    _restart(stack, _PROD)
    _step(stack, 2 * _DAY_S, a=1.0)

    [warning] = background_warnings(stack.alerting).values()
    assert 'of the environment "staging"' in warning
    assert 'limited to the environment "prod"' in warning


@pytest.mark.parametrize("end", ["time", "silence", "deletion"])
def test_error_group_is_dropped_with_a_temporary_warning(tmp_path, end):
    async def scenario(stack):
        await _notify(stack, ERROR_GROUP, "private\n")
        assert stack.alerting.state_store.notifications == {}
        [warning] = (await stack.http.get("/api/zs/alerts")).json()["warnings"]
        assert r'"private\n"' in warning
        if end == "time":
            stack.clock.now_s += _DAY_S
        elif end == "silence":
            params = {"labels": r'{"environment": "private\n"}', "duration": "1h"}
            await stack.http.post("/api/zs/triage/silences/add", params=params)
        else:
            await stack.alerting.erase_orphaned()
            assert not any(b"private" in f.read_bytes() for f in tmp_path.glob("*.db*"))
        assert background_warnings(stack.alerting) == {}

    _run(tmp_path, _PROD, scenario)


def test_warning_names_a_limited_number_of_environments(tmp_path):
    async def scenario(stack):
        for number in range(12):
            await _notify(stack, "A", f"{number}{'x' * 5_000}")
        warning = stack.alerting.unrouted.warning()
        assert "and 2 more" in warning
        assert len(warning) < 1_500

    _run(tmp_path, _PROD, scenario)


def test_incident_lists_its_lack_of_a_recipient(tmp_path):
    async def scenario(stack):
        await _notify(stack, INCIDENT, "staging")
        path = "/api/zs/alerts/notifications?incident=1"
        [entry] = (await stack.http.get(path)).json()["notifications"]
        assert (entry["state"], entry["destination"]) == ("waiting", "no recipient")
        await _notify(stack, INCIDENT, "staging", "resolved")
        stack.restart()
        entries = (await stack.http.get(path)).json()["notifications"]
        assert [(each["event"], each["state"]) for each in entries] == [
            ("opened", "dropped"),
            ("closed", "dropped"),
        ]

    _run(tmp_path, _PROD, scenario)


@pytest.mark.parametrize(("first", "is_kept"), [(_PROD, True), (WEBHOOK, False)])
def test_deletion_keeps_a_waiting_resolution_only_with_a_configured_environment(
    tmp_path, first, is_kept
):
    async def scenario(stack):
        await _notify(stack, INCIDENT, "prod")
        _reconfigure(stack, "groups: []")
        await _notify(stack, INCIDENT, "prod", "resolved")
        await stack.alerting.erase_orphaned()
        queued = stack.alerting.state_store.notifications.values()
        assert [each.labels.get("environment") for each in queued] == ["prod"] * is_kept

    _run(tmp_path, first, scenario)


@pytest.mark.parametrize(
    ("text", "note"),
    [("groups: []", "alerts are only logged"), (_PROD, 'environment "staging"')],
)
def test_alerts_list_reports_the_lack_of_a_recipient(
    tmp_path, monkeypatch, capsys, text, note
):
    async def scenario(stack):
        @asynccontextmanager
        async def open_query(url):
            yield QueryClient(stack.http, url)

        monkeypatch.setattr(command, "open_query", open_query)
        await _notify(stack, "A", "staging")
        await command.list_alerts(url="http://127.0.0.1", as_json=False)

    _run(tmp_path, text, scenario)

    assert note in capsys.readouterr().err


@pytest.mark.parametrize("has_spans", [True, False])
def test_deletion_discards_a_waiting_resolution_only_with_its_spans(stack, has_spans):
    _step(stack, a=1.0)
    _restart(stack, "")
    _step(stack)
    _step(stack, 2 * _DAY_S)
    stack.reader.values = {"a": 1.0} if has_spans else {}
    stack.loop.run(stack.alerting.erase_orphaned())
    _restart(stack, WEBHOOK)
    _step(stack)

    assert (("resolved", "a") in stack.webhook.received) == has_spans
