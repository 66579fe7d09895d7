"""Memory and CPU of a stack in steady state: `python benchmarks/soak.py [MINUTES]`.

200 pods send 3,000 wide spans and 300 log records per second, and metrics every 15 seconds.
The disk limits are so low that retention deletes segments after a few minutes. An alert
rule runs, and each viewer requests the data of every view of the UI every 5 seconds.

Prints one line per minute. Exits with 1 if a request failed, if the resident memory
exceeded `MAX_MEMORY_MB`, or if it grew in the second half of the run.
"""

import argparse
import http.client
import json
import random
import statistics
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import quote

from servers import Server, cpu_s, running_stack
from workloads import SERVICES, TRACE_SPANS, Workload, protobuf_request, protobuf_span

MAX_MEMORY_MB = 650
MAX_GROWTH_RATIO = 1.05
"""Limit for the median memory of the last quarter, relative to that of the third."""

WORKLOAD = Workload(is_wide=True, request_spans=50, pods=200)
SPANS_PER_S = 3_000
TICK_S = 0.1
METRICS_INTERVAL_S = 15
REFRESH_S = 5

RULES = """
groups:
  - name: soak
    rules:
      - alert: Errors
        expr: "{ status = error } | rate() by (resource.service.name) > 50"
"""

SERVICE, HOUR = f"service={SERVICES[0]}", "since=1h"
OF_SERVICE = quote(f'{{ resource.service.name = "{SERVICES[0]}" && kind = server }}')
VIEWS = {
    "overview": (
        f"zs/services?{HOUR}&step=1m",
        "zs/services?since=2m",
        f"zs/findings?{HOUR}&incidents=true",
        f"zs/incidents?{HOUR}",
        "v3/trace-summaries?{search}&query.searchDepth=100",
    ),
    "errors": (f"zs/errors?{HOUR}",),
    "search": (
        f"zs/spans?{HOUR}&query.traceql={OF_SERVICE}",
        f"zs/compare?since=5m&q={OF_SERVICE}&selection={quote('{ status = error }')}",
    ),
    "trace": tuple(
        f"zs/traces/{{trace}}/{part}"
        for part in ("outline", "findings", "critical-path", "error-origin")
    ),
    "services": (
        f"zs/service-graph?{HOUR}",
        f"zs/operations?{HOUR}&{SERVICE}",
        f"zs/durations?{HOUR}&{SERVICE}",
        f"zs/self-time?{HOUR}&q={OF_SERVICE}",
    ),
    "logs": (f"zs/logs?{HOUR}&words=placed", f"zs/logs/volume?{HOUR}"),
    "metrics": (
        f"zs/metrics?{HOUR}&{SERVICE}",
        f"zs/metrics/chart?{HOUR}&{SERVICE}&name=orders",
    ),
    "tasks": (f"zs/tasks?{HOUR}", f"zs/jobs?{HOUR}", f"zs/network?{HOUR}"),
    "status": ("zs/running", "zs/alerts", "zs/about", "zs/ledger"),
}


@dataclass
class Run:
    server: Server
    stopped: threading.Event = field(default_factory=threading.Event)
    spans: int = 0
    trace_id: str = ""
    """A trace whose spans have been sent."""
    view_times_s: list[float] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)


def exports(run: Run) -> Iterator[tuple[str, bytes]]:
    """Yield the signal and the body of each export request when it is due."""
    rng, batches = random.Random(0), defaultdict(list)
    resources = [WORKLOAD.resource(pod) for pod in range(WORKLOAD.pods)]
    start_ns, due_s, tick = time.time_ns(), time.monotonic(), 0
    while not run.stopped.wait(due_s - time.monotonic()):
        now_ns, records = time.time_ns(), []
        for _ in range(round(SPANS_PER_S * TICK_S / TRACE_SPANS)):
            for pod, span in WORKLOAD.trace(rng, now_ns - 10**9):
                batches[pod].append(protobuf_span(span))
                if len(batches[pod]) == WORKLOAD.request_spans:
                    yield "traces", protobuf_request(resources[pod], batches.pop(pod))
                    run.spans += WORKLOAD.request_spans
                    run.trace_id = span.trace_id.hex()
            trace_id = span.trace_id.hex()
            body = {"stringValue": f"order {trace_id[:8]} placed"}
            records.append({"timeUnixNano": now_ns, "traceId": trace_id, "body": body})
        yield "logs", _json_request("Logs", resources[0], {"logRecords": records})
        ticks = round(METRICS_INTERVAL_S / TICK_S)
        for resource in resources[tick % ticks :: ticks]:
            metrics = _metrics(start_ns, now_ns, tick)
            yield "metrics", _json_request("Metrics", resource, {"metrics": metrics})
        due_s, tick = due_s + TICK_S, tick + 1


def _metrics(start_ns: int, now_ns: int, count: int) -> list[dict[str, Any]]:
    times = {"startTimeUnixNano": start_ns, "timeUnixNano": now_ns}
    points = [
        times | {"asInt": count, "attributes": _attributes({"shelf": str(shelf)})}
        for shelf in range(10)
    ]
    counter = {"aggregationTemporality": 2, "isMonotonic": True, "dataPoints": points}
    return [
        {"name": "orders", "sum": counter},
        {"name": "stock", "gauge": {"dataPoints": points}},
    ]


def _attributes(values: dict[str, Any]) -> list[dict[str, Any]]:
    return [{"key": k, "value": {"stringValue": v}} for k, v in values.items()]


def _json_request(noun: str, resource: dict[str, Any], scope: dict[str, Any]) -> bytes:
    group = {"resource": {"attributes": _attributes(resource)}, f"scope{noun}": [scope]}
    return json.dumps({f"resource{noun}": [group]}).encode()


def send(run: Run) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", run.server.otlp_http_port)
    for signal, body in exports(run):
        kind = "x-protobuf" if signal == "traces" else "json"
        headers = {"Content-Type": f"application/{kind}"}
        _request(run, connection, f"/v1/{signal}", body, headers)


def view(run: Run, paths: list[str]) -> None:
    while not run.stopped.wait(REFRESH_S):
        now = datetime.now(UTC)
        search = "&".join(
            f"query.startTime{name}={at:%Y-%m-%dT%H:%M:%SZ}"
            for name, at in (("Min", now - timedelta(hours=1)), ("Max", now))
        )
        address = run.server.query_url.removeprefix("http://")
        connection = http.client.HTTPConnection(address)
        for path in paths:
            start_s = time.perf_counter()
            target = "/api/" + path.format(search=search, trace=run.trace_id)
            _request(run, connection, target, None, {})
            run.view_times_s.append(time.perf_counter() - start_s)
        connection.close()


def _request(
    run: Run,
    connection: http.client.HTTPConnection,
    path: str,
    body: bytes | None,
    headers: dict[str, str],
) -> None:
    try:
        connection.request("POST" if body else "GET", path, body, headers)
        with connection.getresponse() as response:
            text = response.read()
        if response.status != http.HTTPStatus.OK:
            run.failures.append(f"{path}: {response.status} {text[:200]!r}")
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        run.failures.append(f"{path}: {error!r}")


def memory_mb(pid: int, name: str = "VmRSS") -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition(f"{name}:")[2].split()[0]) * 1024 / 10**6


def observe(run: Run, minutes: int) -> list[float]:
    """Print one line per minute, and return the resident memory of each second."""
    pid, samples_mb = run.server.pid, []
    print("minute  spans/s  CPU  memory: median  max  views: median      max")
    for minute in range(1, minutes + 1):
        start_s, before_s, before_spans = time.monotonic(), cpu_s(pid), run.spans
        for _ in range(60):
            time.sleep(1)
            samples_mb.append(memory_mb(pid))
        elapsed_s = time.monotonic() - start_s
        times_s, run.view_times_s = run.view_times_s or [0.0], []
        print(
            f"{minute:6}  {(run.spans - before_spans) / elapsed_s:7,.0f}"
            f" {(cpu_s(pid) - before_s) / elapsed_s:4.0%}"
            f" {statistics.median(samples_mb[-60:]):12.0f} MB {max(samples_mb[-60:]):4.0f}"
            f" {statistics.median(times_s) * 1e3:11,.0f} ms {max(times_s) * 1e3:8,.0f}",
            flush=True,
        )
    return samples_mb


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("minutes", type=int, nargs="?", default=20)
    parser.add_argument("--views", nargs="+", choices=VIEWS, default=list(VIEWS))
    parser.add_argument("--viewers", type=int, default=1)
    arguments = parser.parse_args()
    paths = [path for name in arguments.views for path in VIEWS[name]]
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as rules:
        print(RULES, file=rules, flush=True)
        with running_stack(
            ZEROSTATE_ALERTS=rules.name,
            ZEROSTATE_MAX_DISK="60MB",
            ZEROSTATE_MAX_LOG_DISK="10MB",
            ZEROSTATE_MAX_METRIC_DISK="10MB",
        ) as server:
            run = Run(server)
            threads = [threading.Thread(target=send, args=(run,))] + [
                threading.Thread(target=view, args=(run, paths))
                for _ in range(arguments.viewers)
            ]
            for thread in threads:
                thread.start()
            try:
                samples_mb = observe(run, arguments.minutes)
            finally:
                run.stopped.set()
                for thread in threads:
                    thread.join()
            peak_mb = memory_mb(server.pid, "VmHWM")
    quarter = len(samples_mb) // 4
    third_mb = statistics.median(samples_mb[-2 * quarter : -quarter])
    last_mb = statistics.median(samples_mb[-quarter:])
    print(f"peak {peak_mb:.0f} MB; last two quarters {third_mb:.0f}, {last_mb:.0f} MB")
    print(f"{len(run.failures)} failed requests", *run.failures[:10], sep="\n")
    has_grown = last_mb > third_mb * MAX_GROWTH_RATIO
    return int(bool(run.failures) or peak_mb > MAX_MEMORY_MB or has_grown)


if __name__ == "__main__":
    sys.exit(main())
