"""What receivers are told about resolved alerts, and about alerts with equal labels."""

from dataclasses import replace

import pytest

from kit.stack.alerts import RULES, Stack, rules
from zerostate.cli.stack.alerts import alert_table
from zerostate.stack.alerts.evaluation import update_alerts
from zerostate.stack.alerts.formats.messages import slack_payload
from zerostate.stack.alerts.notifications import (
    Notification,
    log_line,
    with_classic_names,
)
from zerostate.units import NS_PER_S

OVERWRITING = RULES.replace("for: 3m", "for: 0s").replace("severity: page", "part: x")


@pytest.fixture
def stack(tmp_path):
    harness = Stack(tmp_path, OVERWRITING)
    harness.clock.advance(300)
    yield harness
    harness.close()


def _step(stack, **values):
    """Evaluate and deliver, and return the number of alerts that fire at the receiver."""
    stack.clock.advance(60)
    stack.evaluate(**values)
    stack.deliver()
    last = {each["groupKey"]: each["status"] for each in stack.webhook.messages}
    return list(last.values()).count("firing")


def _fire_with_equal_labels(stack):
    """Store the state of a release that did not distinguish alerts."""
    stack.evaluate(a=1.0)
    store = stack.alerting.state_store
    [(rule_id, alerts)] = store.alerts.items()
    [alert], [firing] = alerts.values(), store.notifications.values()
    store.record(rule_id, {**alerts, '{"part": "b"}': replace(alert)}, [firing])


def test_resolution_dates_its_summary():
    ended = Notification(
        "resolved", {"alertname": "E"}, {"summary": "now 9%"}, 0, 3_900 * NS_PER_S
    )
    fired = "it fired at 1970-01-01T00:00:00Z (1h 5m 0s earlier):"

    link = "</alerts|Open in ZeroState>"
    text = slack_payload([ended], "")["text"]
    assert text == f"Resolved: E\nWhen {fired} now 9%\n{link}"
    assert log_line(ended).endswith(f'when {fired} "now 9%"')
    text = slack_payload([replace(ended, annotations={})], "")["text"]
    assert text == f"Resolved: E\n{link}"
    assert "fired" not in log_line(replace(ended, status="firing"))


def test_alert_table_dates_summary_of_resolved_alert():
    time = "2027-01-15T08:04:00Z"
    alert = {"state": "resolved", "since": time, "firedAt": time}
    alert["annotations"] = {"summary": "now 9%"}
    rule = {"alert": "E", "alerts": [alert], "lastError": None}

    assert "when it fired at " in list(alert_table({"rules": [rule]}))[1]


def test_alert_without_collision_keeps_its_labels(stack):
    _step(stack, a=1.0)

    [message] = stack.webhook.messages
    assert message["commonLabels"] == {"alertname": "Failures", "part": "x"}


def test_colliding_alerts_resolve_separately(stack):
    assert [_step(stack, a=1.0), _step(stack, a=1.0, b=1.0)] == [1, 2]
    assert [_step(stack, b=1.0), _step(stack)] == [1, 0]
    second = stack.webhook.messages[1]["alerts"][0]
    assert second["labels"]["exported_part"] == "b"
    assert "%22b%22" in second["generatorURL"]


def test_alert_survives_simultaneous_resolution_of_another(stack):
    assert [_step(stack, a=1.0), _step(stack, b=1.0), _step(stack)] == [1, 1, 0]


def test_stored_alerts_with_equal_labels_resolve_with_the_last(stack):
    _fire_with_equal_labels(stack)
    stack.crash()
    stack.start()
    stack.clock.advance(300)

    assert [_step(stack, b=1.0), _step(stack)] == [1, 0]


def test_silenced_alerts_with_equal_labels_leave_nothing_queued(stack):
    stack.alerting.sender.is_silenced = lambda _: True
    _fire_with_equal_labels(stack)
    _step(stack, b=1.0)
    _step(stack)

    assert (stack.webhook.messages, stack.alerting.state_store.notifications) == (
        [],
        {},
    )


def test_rules_with_one_name_have_distinct_alerts(tmp_path):
    rule = OVERWRITING[OVERWRITING.index("      - alert") :]
    stack = Stack(tmp_path, OVERWRITING + rule.replace("part: x", "part: x, team: ''"))
    try:
        assert _step(stack, a=1.0) == 2
    finally:
        stack.close()


@pytest.mark.parametrize(
    ("by", "labels", "series"),
    [
        (".alertname", "", [{".alertname": "1"}, {".alertname": "2"}]),
        (".a", "a: ''", [{".a": "1"}, {".a": "2"}, {".a": None}]),
        (".a", "a: x, exported_a: x", [{".a": "1"}, {".a": "2"}]),
        (".a.b", "a_b: x", [{".a.b": "1"}, {".a.b": "2"}]),
        (".a.b, .a_b", "", [{".a.b": "1"}, {".a_b": "1"}, {".a.b": "2", ".a_b": "1"}]),
    ],
)
def test_series_have_distinct_labels_at_alertmanager(by, labels, series):
    text = RULES.replace("(.part)", f"({by})").replace("severity: page", labels)
    [(_, rule)] = rules(text.replace("{{ $labels.part }}", "")).rules()
    values = {tuple(each.items()): 1.0 for each in series}

    alerts = update_alerts(rule, {}, values, now_ns=1, interval_ns=1).values()

    sent = {frozenset(with_classic_names(each.labels).items()) for each in alerts}
    assert len(sent) == len(series)
