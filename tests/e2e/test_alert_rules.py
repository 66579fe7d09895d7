"""promtool evaluates deployments/rules.yml on the series that a running stack exposes."""

import json
import subprocess

import httpx
import pytest
import yaml

from architecture.repository import ROOT
from kit.closed_port import UNREACHABLE_ADDRESS
from kit.processes.requirements import require
from kit.processes.stack import StackProcess
from kit.stack.pipelines import request
from kit.stack.spans import span
from zerostate.stack.otlp import SpanKind

pytestmark = pytest.mark.e2e

RULES = ROOT / "deployments/rules.yml"
ZERO, ONE, RISING = "0x20", "1x20", "0+60x20"
SCENARIOS = [
    # The expected alert, and values for the series whose text contains each key.
    (None, {}),
    (
        None,
        {
            "sent_spans": RISING,
            "STATUS_CODE_UNSET": RISING,
            "STATUS_CODE_ERROR": "0+3x20",
        },
    ),
    (None, {"failed_spans": ONE}),
    ("SpansAreLost", {"send_failed_spans": RISING}),
    ("SpansAreLost", {"enqueue_failed_spans": RISING}),
    ("SpansAreLost", {"failed_spans": RISING}),
    ("CollectorIsAway", {'up{job="otel-collector"}': ZERO}),
    ("CollectorIsAway", {'up{job="zerostate"}': ZERO}),
    ("ServiceFails", {"STATUS_CODE_UNSET": RISING, "STATUS_CODE_ERROR": "0+4x20"}),
    ("StoreIsDamaged", {'damaged_files{signal="traces"}': ONE}),
    ("StoreIsDamaged", {'damaged_files{signal="logs"}': ONE}),
    (None, {"notifications_failing": "0x11 1 1 1 0x6"}),
    ("NotificationsAreNotDelivered", {"notifications_failing": ONE}),
    ("NotificationsAreLost", {"notifications_dropped": RISING}),
    ("NotificationsAreLost", {"notifications_overflow": RISING}),
    ("IncidentsAreNotEvaluated", {"evaluator_last_success": ZERO}),
    ("PeriodicTaskIsStalled", {'timestamp_seconds{task="alert_rules"}': "-900x20"}),
]


@pytest.fixture(scope="module")
def exposed_series(tmp_path_factory):
    spans = [
        span(1, 1 + error, kind=SpanKind.SERVER, error=error) for error in (False, True)
    ]
    alerts = tmp_path_factory.mktemp("alerts") / "alerts.yaml"
    alerts.write_text(f"webhook: http://{UNREACHABLE_ADDRESS}")
    with StackProcess(tmp_path_factory.mktemp("data"), "--alerts", alerts) as stack:
        httpx.post(
            f"{stack.ready['otlp_http']}/v1/traces",
            content=request(*spans),
            headers={"Content-Type": "application/x-protobuf"},
        ).raise_for_status()
        text = httpx.get(f"{stack.ready['ui']}/metrics").raise_for_status().text
    return [line.rpartition(" ")[0] for line in text.splitlines() if line[0] != "#"]


def promtool_test(series, alert, changes):
    values = dict.fromkeys(series, ZERO)
    values |= {name: RISING for name in series if "last_success_timestamp" in name}
    values |= {f'up{{job="{job}"}}': ONE for job in ("otel-collector", "zerostate")}
    for part, changed in changes.items():
        matching = [name for name in values if part in name]
        assert matching, f"/metrics has no series with {part}"
        values |= dict.fromkeys(matching, changed)
    firing = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    return {
        "name": f"{alert}: {changes}",
        "interval": "1m",
        "input_series": [
            {"series": name, "values": text} for name, text in values.items()
        ],
        "promql_expr_test": [
            {
                "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": "15m",
                "exp_samples": firing,
            }
        ],
    }


@pytest.mark.parametrize("suffix", ["", "_total"])
def test_each_rule_fires_only_in_its_scenarios(exposed_series, suffix, tmp_path):
    # Some versions of the Collector add the suffix to its own counters.
    series = [
        name.replace("failed_spans", f"failed_spans{suffix}") for name in exposed_series
    ]
    tests = [promtool_test(series, *scenario) for scenario in SCENARIOS]
    file = tmp_path / "tests.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))

    result = subprocess.run(
        [require("promtool"), "test", "rules", file],
        capture_output=True,
        text=True,
        check=False,
    )

    assert result.returncode == 0, result.stdout + result.stderr


def test_every_rule_has_a_firing_scenario():
    groups = yaml.safe_load(RULES.read_text())["groups"]

    alerts = {rule["alert"] for group in groups for rule in group["rules"]}

    assert alerts == {alert for alert, _ in SCENARIOS if alert}
