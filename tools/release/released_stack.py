"""Scenario that makes a release write every kind of tracing stack data.

The first run seals spans, log records and metrics into Parquet segments, and deletes a
trace. The second leaves some in the write-ahead log, in an exporter queue and in the tail
sampling spool, receives a running span, and fires an alert whose webhook is unreachable.
"""

import re
import socket
import time
from http import HTTPStatus
from typing import Any, Final

from released_group import kill_requester, run_group
from released_install import Installation, fetch, fetch_json, wait_until
from released_peers import run_peers
from released_records import (
    DELETED_TRACE_ID,
    METRICS,
    RUNNING_TRACE_ID,
    delete_trace,
    report_running_span,
    send_metrics,
)

_STACK_WITH_SMALL_SEGMENTS: Final = """
import json
from pathlib import Path
from zerostate.stack.app.stack import run
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config import StackConfig

ports = {"otlp_http_port": 0, "otlp_grpc_port": 0, "ui_port": 0}
bounds = StoreBounds(generation_spans=40)
run(
    StackConfig(data_dir=Path("stack"), bounds=bounds, **ports),
    on_ready=lambda urls: print(
        json.dumps({"otlp_http": urls.otlp_http, "ui": urls.ui}), flush=True
    ),
)
"""

_SERVICE: Final = """
import logging, sys
from opentelemetry.trace import Link, SpanKind
from zerostate import TelemetryConfig, init_tracer

name, endpoint, log_records, spool = sys.argv[1:]
config = TelemetryConfig(
    service_name=name, otlp_endpoint=endpoint, spool_dir=spool or None,
    timeout_s=0.5 if spool else 30,
)
with init_tracer(config) as telemetry:
    if int(log_records):
        telemetry.send_logs()
    tracer = telemetry.get_tracer("shop", "1.0")
    with tracer.start_as_current_span("search", kind=SpanKind.CLIENT) as search:
        search.set_attribute("words", ["red", "h\\u00fct"])
    links = [Link(search.get_span_context(), {"reason": "search result"})]
    with tracer.start_as_current_span("checkout", kind=SpanKind.SERVER, links=links) as span:
        span.set_attributes({"items": 3, "total": 12.5, "is_gift": True, "city": "K\\u00f6ln"})
        span.add_event("paid", {"by": "card"})
        for attempt in range(int(log_records)):
            logging.getLogger("bank").warning("card declined", extra={"attempt": attempt})
        try:
            with tracer.start_as_current_span("deliver"):
                raise TimeoutError("courier timed out")
        except TimeoutError:
            pass
"""

_PIPELINES: Final = """\
receivers:
  otlp:
processors:
  tail_sampling:
    decision_wait: ${env:DECISION_WAIT}
    policies:
      - {name: all, type: always_sample}
exporters:
  zerostate:
  otlp_http/queued:
    endpoint: ${env:QUEUED_URL}
    retry_on_failure: {max_elapsed_time: 0}
  otlp_http/sampled:
    endpoint: ${env:SAMPLED_URL}
service:
  pipelines:
    traces: {receivers: [otlp], exporters: [zerostate, otlp_http/queued]}
    traces/sampled:
      receivers: [otlp]
      processors: [tail_sampling]
      exporters: [otlp_http/sampled]
    logs: {receivers: [otlp], exporters: [zerostate]}
    metrics: {receivers: [otlp], exporters: [zerostate]}
"""

_ALERTS: Final = """\
webhook: http://{webhook}/alerts
groups:
  - name: shop
    interval: 1s
    query_offset: 0s
    rules:
      - alert: DeliveryFailed
        expr: '{{ name = "deliver" }} | count_over_time() > 0'
        range: 1h
        labels: {{severity: page}}
"""

_PATH_PARAMETERS: Final = {"service": "shop", "name": "app.js", "tag": "name"}
_UNROUTED: Final = {HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED}
_US_PER_S: Final = 10**6

_METRICS_S: Final = 300
"""Duration of the recorded metrics, which end when the scenario starts."""


def run_stack(
    release: Installation, routes: list[str]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Run the scenario; return facts about the data and the release's API responses."""
    start_s = int(time.time()) // 60 * 60
    with release.serve(release.python, "-c", _STACK_WITH_SMALL_SEGMENTS) as stack:
        for log_records in (45, 2):
            _run_service(release, "shop", stack["otlp_http"], log_records=log_records)
        facts = run_peers(release, stack["otlp_http"].removeprefix("http://"))
        facts |= run_group(release, stack["otlp_http"])
        send_metrics(stack["otlp_http"], start_s - _METRICS_S, range(1, 240, 15))
        delete_trace(release, stack["otlp_http"], stack["ui"])
    facts |= {"deleted_trace": DELETED_TRACE_ID, "running_trace": RUNNING_TRACE_ID}
    facts["tokens"] = _create_tokens(release)

    # A bound socket that never listens refuses connections and reserves the port.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        unreachable = f"127.0.0.1:{closed.getsockname()[1]}"
        _run_service(release, "shop-offline", unreachable, spool="spool")
        facts |= kill_requester(release, f"http://{unreachable}")
        _write_configuration(release, unreachable)
        with release.serve(
            *(release.python, "-m", "zerostate.stack", "--data", "stack"),
            *("--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"),
            *("--config", "config/pipelines.yaml", "--alerts", "config/alerts.yaml"),
        ) as stack:
            url = stack["ui"]
            _run_service(release, "shop-late", stack["otlp_http"], log_records=3)
            send_metrics(stack["otlp_http"], start_s - _METRICS_S, range(241, 300, 15))
            report_running_span(stack["otlp_http"])
            wait_until(lambda: b'"firing"' in fetch(url + "/api/zs/alerts")[1])
            facts["traces"] = _span_names(url)
            facts["routes"] = _served_routes(stack, routes, facts["tasks"][0])
            exposition = fetch(url + "/metrics")[1].decode()
            facts["metrics"] = sorted(re.findall(r"(?m)^# TYPE (\S+)", exposition))
            responses = _responses(url, facts, start_s)
    return facts | {"created_unix_s": int(time.time())}, responses


def _run_service(
    release: Installation,
    name: str,
    endpoint: str,
    *,
    log_records: int = 0,
    spool: str = "",
) -> None:
    release.run(release.python, "-c", _SERVICE, name, endpoint, str(log_records), spool)


def _create_tokens(release: Installation) -> dict[str, str]:
    """Return the secrets of a read token, a write token and a revoked token."""
    options = {"reader": "--read", "writer": "--write", "revoked": "--read"}
    tokens = {
        name: release.zerostate("token", "add", name, flag, "--data", "stack")["token"]
        for name, flag in options.items()
    }
    release.zerostate("token", "revoke", "revoked", "--data", "stack")
    return tokens


def _write_configuration(release: Installation, unreachable: str) -> None:
    directory = release.cwd / "config"
    directory.mkdir()
    (directory / "pipelines.yaml").write_text(_PIPELINES)
    (directory / "alerts.yaml").write_text(_ALERTS.format(webhook=unreachable))
    url = f"http://{unreachable}"
    release.environ |= {"DECISION_WAIT": "10m", "QUEUED_URL": url, "SAMPLED_URL": url}


def _span_names(url: str) -> dict[str, dict[str, str]]:
    """Return the name of each stored span, by trace id and span id."""
    traces = {
        trace["traceID"]: {
            span["spanID"]: span["operationName"] for span in trace["spans"]
        }
        for service in fetch_json(f"{url}/api/services")["data"]
        for trace in fetch_json(f"{url}/api/traces?service={service}&limit=1500")[
            "data"
        ]
    }
    return dict(sorted(traces.items()))


def _served_routes(
    stack: dict[str, Any], routes: list[str], task: dict[str, str]
) -> list[str]:
    """Return ``SERVER METHOD PATH`` for each route that the stack serves.

    The snapshot has paths without their mount point, so each is also tried under /tempo.
    """
    values = _PATH_PARAMETERS | {"trace_id": task["trace_id"]}
    paths = [
        re.sub(r"\{(\w+)(?::path)?\}", lambda match: values.get(match[1], "0"), route)
        for route in routes
    ]
    return [
        f"{server} {method} {prefix}{path}"
        for server, prefix in (("ui", ""), ("ui", "/tempo"), ("otlp_http", ""))
        for path in paths
        for method in ("GET", "POST")
        if fetch(stack[server] + prefix + path, method)[0] not in _UNROUTED
    ]


def _responses(url: str, facts: dict[str, Any], start_s: int) -> dict[str, Any]:
    """Return every trace, every log record and the metrics, by request path."""
    end_s = start_s + 3600
    window_us = f"start={start_s * _US_PER_S}&end={end_s * _US_PER_S}"
    chart = f"start={start_s - _METRICS_S}&end={start_s}&step=1m"
    paths = [
        *(f"/api/v3/traces/{trace_id}" for trace_id in facts["traces"]),
        f"/api/zs/logs?start={start_s}&end={end_s}&limit=1000",
        f"/api/zs/logs?start={start_s}&end={end_s}&words=declined&service=shop-late",
        f"/api/zs/operations?service=shop&{window_us}",
        f"/api/zs/service-graph?{window_us}",
        *(f"/api/zs/metrics/chart?service=till&name={n}&{chart}" for n in METRICS),
    ]
    return {path: fetch_json(url + path) for path in paths}
