"""The files for Grafana agree with each other and the stack, and their queries are valid.

No Grafana runs here: this is what can be known without one.
"""

import asyncio
import json
import logging
import re
import subprocess
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml
from starlette.applications import Starlette

from architecture.repository import ROOT
from kit.processes.requirements import require
from kit.stack.client import AppClient
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MemoryStore
from zerostate.stack.traceql import parse
from zerostate.telemetry.log_lines import JsonLineFormatter
from zerostate.testing import FakeClock, SpanRecorder

GRAFANA = ROOT / "deployments" / "grafana"
DASHBOARDS = sorted((GRAFANA / "dashboards").glob("*.json"))
SOURCES = {
    one["uid"]: one
    for one in yaml.safe_load((GRAFANA / "datasources" / "zerostate.yaml").read_text())[
        "datasources"
    ]
}
UI_PORT = StackConfig(data_dir=ROOT).ui_port

VARIABLES = {
    # Grafana's own, and those of the dashboards, as it would fill them in.
    "$__rate_interval": "1m",
    "$__range": "1h",
    "$service": "shop|pay",
    "$kind": "SPAN_KIND_SERVER",
    "${service:regex}": r"(shop|my\.pay)",
}


def filled_in(query: str) -> str:
    for name, value in VARIABLES.items():
        query = query.replace(name, value)
    assert "$" not in query
    return query


def targets(dashboard: Path) -> list[tuple[dict[str, Any], dict[str, Any]]]:
    """Return each query of a dashboard, with its data source."""
    panels = json.loads(dashboard.read_text())["panels"]
    return [
        (SOURCES[one["datasource"]["uid"]], one)
        for panel in panels
        for one in panel["targets"]
    ]


@pytest.mark.parametrize("dashboard", DASHBOARDS, ids=lambda path: path.stem)
def test_traceql_in_dashboards_is_valid(dashboard):
    for source, target in targets(dashboard):
        assert target["datasource"]["type"] == source["type"]
        if target.get("queryType") == "traceql":
            parse(filled_in(target["query"]))


def test_promql_in_dashboards_is_valid(tmp_path):
    promtool = require("promtool")
    queries = [
        filled_in(target["expr"])
        for dashboard in DASHBOARDS
        for source, target in targets(dashboard)
        if source["type"] == "prometheus"
    ]
    rules = [{"record": f"query:{n}", "expr": one} for n, one in enumerate(queries)]
    file = tmp_path / "rules.yaml"
    file.write_text(yaml.safe_dump({"groups": [{"name": "all", "rules": rules}]}))

    for command, path in (("rules", file), ("config", GRAFANA / "prometheus.yaml")):
        result = subprocess.run(
            [promtool, "check", command, path],
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )
        assert result.returncode == 0, result.stdout + result.stderr
    assert len(queries) > 5


def metrics_of_the_stack() -> dict[str, set[str]]:
    """Return the labels of each metric that Prometheus reads."""
    clock, store = FakeClock(wall_ns=T0_NS), MemoryStore()
    client = AppClient(Starlette(routes=PrometheusApi(store.reader, clock).routes()))
    client.get("/metrics")
    call = span(1, 1, kind=SpanKind.CLIENT)
    answer = span(1, 2, parent=1, kind=SpanKind.SERVER)
    parts = of_service("shop", call), of_service("pay", answer)
    asyncio.run(store.write(batch(*parts)))
    found: dict[str, set[str]] = {}
    samples = re.findall(r"^(\w+){(.*)}", client.get("/metrics").text, re.MULTILINE)
    for name, labels in samples:
        found.setdefault(name, set()).update(re.findall(r'(\w+)="', labels))
    return found


def test_dashboards_ask_for_metrics_that_the_stack_has():
    known = metrics_of_the_stack()
    queries = " ".join(
        target["expr"]
        for dashboard in DASHBOARDS
        for _, target in targets(dashboard)
        if "expr" in target
    )
    asked = re.findall(r"(traces_\w+)(?:{(.*?)})?", queries)

    assert {name for name, _ in asked} <= set(known)
    for name, labels in asked:
        assert set(re.findall(r'(\w+)=~?"', labels)) <= known[name]


def test_the_data_sources_are_where_the_stack_answers():
    scraped = yaml.safe_load((GRAFANA / "prometheus.yaml").read_text())
    [target] = scraped["scrape_configs"][0]["static_configs"][0]["targets"]
    traces, metrics = SOURCES["zerostate-traces"], SOURCES["zerostate-metrics"]
    [examples] = metrics["jsonData"]["exemplarTraceIdDestinations"]

    assert traces["url"] == f"http://127.0.0.1:{UI_PORT}/tempo"
    assert traces["jsonData"]["serviceMap"]["datasourceUid"] in SOURCES
    assert examples["datasourceUid"] == traces["uid"]
    assert target == f"127.0.0.1:{UI_PORT}"


def test_dashboards_use_each_variable_that_they_have():
    for dashboard in DASHBOARDS:
        text = dashboard.read_text()
        for one in json.loads(text)["templating"]["list"]:
            assert re.search(rf"\$\{{?{one['name']}\b", text)


def test_logs_and_traces_lead_to_each_other():
    traces, logs = SOURCES["zerostate-traces"], SOURCES["zerostate-logs"]
    to_logs = traces["jsonData"]["tracesToLogsV2"]
    [to_trace] = logs["jsonData"]["derivedFields"]

    assert to_logs["datasourceUid"] == logs["uid"]
    assert to_trace["datasourceUid"] == traces["uid"]
    # What Loki calls the id of a record that came over OTLP.
    assert to_trace["matcherRegex"] == "trace_id"
    assert '| trace_id="' in to_logs["query"]


def test_the_collector_for_loki_reads_the_lines_that_services_write():
    config = yaml.safe_load((GRAFANA / "loki-collector.yaml").read_text())
    parser, *others = config["receivers"]["file_log"]["operators"]
    record = logging.LogRecord("shop", logging.WARNING, "", 0, "slow", None, None)
    with SpanRecorder().provider.get_tracer("test").start_as_current_span("order"):
        line = json.loads(JsonLineFormatter(service="shop").format(record))

    read = [
        parser["timestamp"]["parse_from"],
        parser["severity"]["parse_from"],
        *(one["parse_from"] for one in parser["trace"].values()),
        *(one.get("from") or one["field"] for one in others),
    ]
    assert {one.removeprefix("attributes.") for one in read} <= line.keys()
    layout = parser["timestamp"]["layout"]
    assert datetime.strptime(line["timestamp"], layout).replace(tzinfo=UTC)
    assert line["level"] in parser["severity"]["mapping"].values()
    endpoint = config["exporters"]["otlp_http"]["endpoint"]
    assert endpoint == SOURCES["zerostate-logs"]["url"] + "/otlp"
