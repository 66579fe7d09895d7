"""Static validation of the Grafana dashboards and data sources, without running Grafana."""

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
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.otlp import SpanKind
from zerostate.stack.traceql import parse
from zerostate.telemetry.log_lines import JsonLineFormatter
from zerostate.testing import FakeClock, SpanRecorder

GRAFANA = ROOT / "deployments" / "grafana"
DASHBOARDS = sorted((GRAFANA / "dashboards").glob("*.json"))
SOURCES = {
    source["uid"]: source
    for source in yaml.safe_load(
        (GRAFANA / "datasources" / "zerostate.yaml").read_text()
    )["datasources"]
}
UI_PORT = StackConfig(data_dir=ROOT).ui_port

VARIABLES = {
    # Sample values for Grafana's built-in variables and the dashboards' variables.
    "$__rate_interval": "1m",
    "$__range": "1h",
    "$service": "shop|pay",
    "$kind": "SPAN_KIND_SERVER",
    "${service:regex}": r"(shop|my\.pay)",
}


def interpolate(query: str) -> str:
    for name, value in VARIABLES.items():
        query = query.replace(name, value)
    assert "$" not in query
    return query


def targets(dashboard: Path) -> list[tuple[dict[str, Any], dict[str, Any]]]:
    """Return each query of a dashboard, with its data source."""
    panels = json.loads(dashboard.read_text())["panels"]
    return [
        (SOURCES[target["datasource"]["uid"]], target)
        for panel in panels
        for target in panel["targets"]
    ]


@pytest.mark.parametrize("dashboard", DASHBOARDS, ids=lambda path: path.stem)
def test_traceql_in_dashboards_is_valid(dashboard):
    for source, target in targets(dashboard):
        assert target["datasource"]["type"] == source["type"]
        if target.get("queryType") == "traceql":
            parse(interpolate(target["query"]))


def test_promql_in_dashboards_is_valid(tmp_path):
    promtool = require("promtool")
    queries = [
        interpolate(target["expr"])
        for dashboard in DASHBOARDS
        for source, target in targets(dashboard)
        if source["type"] == "prometheus"
    ]
    rules = [{"record": f"query:{n}", "expr": expr} for n, expr in enumerate(queries)]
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


def exposed_metrics() -> dict[str, set[str]]:
    """Return the label names of each metric exposed at /metrics."""
    clock, store = FakeClock(wall_ns=T0_NS), MemoryStore()
    client = AppClient(Starlette(routes=PrometheusApi(store.reader, clock).routes()))
    client.get("/metrics")
    client_span = span(1, 1, kind=SpanKind.CLIENT)
    server_span = span(1, 2, parent=1, kind=SpanKind.SERVER)
    parts = of_service("shop", client_span), of_service("pay", server_span)
    asyncio.run(store.write(batch(*parts)))
    labels_by_metric: dict[str, set[str]] = {}
    samples = re.findall(r"^(\w+){(.*)}", client.get("/metrics").text, re.MULTILINE)
    for name, labels in samples:
        labels_by_metric.setdefault(name, set()).update(re.findall(r'(\w+)="', labels))
    return labels_by_metric


def test_dashboards_query_only_exposed_metrics_and_labels():
    exposed = exposed_metrics()
    queries = " ".join(
        target["expr"]
        for dashboard in DASHBOARDS
        for _, target in targets(dashboard)
        if "expr" in target
    )
    selectors = re.findall(r"(traces_\w+)(?:{(.*?)})?", queries)

    assert {name for name, _ in selectors} <= set(exposed)
    for name, labels in selectors:
        assert set(re.findall(r'(\w+)=~?"', labels)) <= exposed[name]


def test_data_source_urls_match_stack_defaults():
    scraped = yaml.safe_load((GRAFANA / "prometheus.yaml").read_text())
    [target] = scraped["scrape_configs"][0]["static_configs"][0]["targets"]
    traces, metrics = SOURCES["zerostate-traces"], SOURCES["zerostate-metrics"]
    [exemplars] = metrics["jsonData"]["exemplarTraceIdDestinations"]

    assert traces["url"] == f"http://127.0.0.1:{UI_PORT}/tempo"
    assert traces["jsonData"]["serviceMap"]["datasourceUid"] in SOURCES
    assert exemplars["datasourceUid"] == traces["uid"]
    assert target == f"127.0.0.1:{UI_PORT}"


def test_dashboard_variables_are_all_used():
    for dashboard in DASHBOARDS:
        text = dashboard.read_text()
        for variable in json.loads(text)["templating"]["list"]:
            assert re.search(rf"\$\{{?{variable['name']}\b", text)


def test_log_and_trace_data_sources_link_to_each_other():
    traces, logs = SOURCES["zerostate-traces"], SOURCES["zerostate-logs"]
    to_logs = traces["jsonData"]["tracesToLogsV2"]
    [to_trace] = logs["jsonData"]["derivedFields"]

    assert to_logs["datasourceUid"] == logs["uid"]
    assert to_trace["datasourceUid"] == traces["uid"]
    # Loki's name for the trace ID of a record received over OTLP.
    assert to_trace["matcherRegex"] == "trace_id"
    assert '| trace_id="' in to_logs["query"]


def test_loki_collector_config_matches_json_log_format():
    config = yaml.safe_load((GRAFANA / "loki-collector.yaml").read_text())
    parser, *others = config["receivers"]["file_log"]["operators"]
    record = logging.LogRecord("shop", logging.WARNING, "", 0, "slow", None, None)
    with SpanRecorder().provider.get_tracer("test").start_as_current_span("order"):
        line = json.loads(JsonLineFormatter(service="shop").format(record))

    fields = [
        parser["timestamp"]["parse_from"],
        parser["severity"]["parse_from"],
        *(field["parse_from"] for field in parser["trace"].values()),
        *(operator.get("from") or operator["field"] for operator in others),
    ]
    assert {field.removeprefix("attributes.") for field in fields} <= line.keys()
    layout = parser["timestamp"]["layout"]
    assert datetime.strptime(line["timestamp"], layout).replace(tzinfo=UTC)
    assert line["level"] in parser["severity"]["mapping"].values()
    endpoint = config["exporters"]["otlp_http"]["endpoint"]
    assert endpoint == SOURCES["zerostate-logs"]["url"] + "/otlp"
