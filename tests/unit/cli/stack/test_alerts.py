"""``zerostate alerts``."""

import time

import pytest
from starlette.applications import Starlette

import kit.stack.spans as kit
from kit.stack.alerts import Stack
from kit.stack.cli_client import asked
from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span
from zerostate.cli.main import main
from zerostate.cli.stack.alerts import (
    MAX_SHOWN,
    alert_table,
    backtest,
    fetch_alerts,
    report,
)
from zerostate.stack.api.native.alerts import AlertsApi

_RULES = """
groups:
  - name: tests
    rules:
      - alert: Failures
        expr: ({ status = error } | count_over_time() by (name)) > 0
        annotations: {summary: "{{ $labels.name }} failed"}
      - alert: Slow
        expr: ({ } | max_over_time(duration)) > 1h
"""


def _file(tmp_path, text=_RULES):
    path = tmp_path / "alerts.yaml"
    path.write_text(text)
    return str(path)


def test_backtest_reports_when_rules_would_have_fired():
    start_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 1_800_000
    failed = span(1, 1, "buy\x1b[1m", start_ms=start_ms, error=True)
    stored = batch(of_service("shop", failed))

    rules = asked(lambda query: backtest(query, _RULES, 3_600), stored)

    header, failures, when, slow = report(rules, "1h")
    assert header == "In the last 1h:"
    assert failures == "Failures: would have fired 1 time"
    assert when.endswith(" for 5 min  buy\\x1b[1m failed")
    assert slow == "Slow: would not have fired"


@pytest.fixture
def alerting_stack(tmp_path):
    stack = Stack(tmp_path)
    yield stack
    stack.close()


def _listed(stack):
    """Return the alert table for the stack's API response, split into cells."""
    api = AlertsApi(stack.alerting, stack.reader, lambda: 0, stack.clock)
    response = AppClient(Starlette(routes=api.routes())).get("/api/zs/alerts")
    return [line.split() for line in alert_table(response.json())]


def test_alert_table_shows_states(alerting_stack):
    assert _listed(alerting_stack)[1:] == [["inactive", "Failures"]]

    for _ in range(4):
        alerting_stack.clock.advance(60)
        alerting_stack.evaluate(a=2.0)
    head, firing = _listed(alerting_stack)

    assert head == ["STATE", "SINCE", "VALUE", "ALERT"]
    assert firing[0] == "firing"
    assert firing[3:] == [time.strftime("%Z"), "2", "Failures", "a:", "2"]


def test_stack_without_rules_has_no_alerts():
    status = asked(fetch_alerts)

    assert (status["file"], status["rules"]) == (None, [])


def test_report_truncates_alerts_and_falls_back_to_labels():
    fired = {
        "startsAt": "2026-12-24T05:56:36Z",
        "endsAt": None,
        "annotations": {},
        "labels": {"alertname": "A", "part": "a"},
    }
    rule = {"alert": "A", "error": None, "fired": [fired] * (MAX_SHOWN + 1)}
    failed = {"alert": "B", "error": "took too long", "fired": []}

    _, first, more, *lines, last = report([rule, failed], "1h")

    assert first == f"A: would have fired {MAX_SHOWN + 1} times"
    assert more == f"  … showing the last {MAX_SHOWN}:"
    assert len(lines) == MAX_SHOWN
    assert lines[0].endswith(", still firing  part=a")
    assert last == "B: took too long"


def test_check_without_stack_validates_file_only(tmp_path, capsys, nowhere):
    file = _file(tmp_path)

    assert main(["alerts", "check", file, "--url", nowhere]) == 0
    captured = capsys.readouterr()
    assert captured.out == f"{file}: OK, 2 rules found\n"
    assert "skipped evaluation against stored traces: cannot connect" in captured.err

    assert main(["alerts", "check", file, "--since", "1h", "--url", nowhere]) == 3


def test_check_reports_invalid_rules_file(tmp_path, capsys):
    file = _file(tmp_path, "groups: 1")

    assert main(["alerts", "check", file]) == 2
    assert f"{file}: line 1: groups: expected a list" in capsys.readouterr().err
