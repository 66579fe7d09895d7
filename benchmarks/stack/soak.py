"""Memory and CPU of a stack in steady state: `python -m benchmarks.stack.soak [MINUTES]`.

200 pods send 3,000 wide spans and 300 log records per second, and metrics every 15 seconds.
The disk limits are so low that retention deletes segments after a few minutes. An alert
rule runs, and each viewer requests the data of every view of the UI every 5 seconds.

Prints one line per minute. Exits with 1 if a request failed, if the resident memory
exceeded `MAX_MEMORY_MB`, or if it grew in the second half of the run. From 25 minutes on,
it also compares the last ten with minutes 5 to 15, and exits with 1 if the CPU time or the
time of a refresh has grown by more than `MAX_COST_RATIO`.

`--viewer-cost` instead takes under four minutes to measure the idle memory, the CPU time
without a viewer, and what polling findings, errors and the service graph adds to it. It
sends no metrics. With `--against CHECKOUT`, a stack of that code receives the same traffic.
The viewers poll one stack at a time, while the other is measured without any.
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
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

from benchmarks.support import workloads
from benchmarks.support.servers import Server, cpu_s, running_stack
from benchmarks.support.workloads import SERVICES, protobuf_request, protobuf_span

MAX_MEMORY_MB = 600
MAX_GROWTH_RATIO = 1.05
"""Limit for the median memory of the last quarter, relative to that of the third."""

MAX_COST_RATIO = 1.3
EARLY_MINUTES, LATE_MINUTES = slice(5, 15), slice(-10, None)

WORKLOAD = workloads.Workload(is_wide=True, request_spans=50, pods=200)
SPANS_PER_S = 3_000
TICK_S = 0.1
METRICS_INTERVAL_S = 15
REFRESH_S = 5

TIMEOUT_S = 60

IDLE_S = 10
BACKLOG_S = 150
"""After the idle time, `--viewer-cost` sends this much past traffic at full speed."""

MIN_BACKLOG_SPEED = 5
"""A backlog that is not sent this much faster than real time is cut short."""

PHASE_S = 44
"""The time in which two memtables are sealed."""

RULES = """
groups:
  - name: soak
    rules:
      - alert: Errors
        expr: "{ status = error } | rate() by (resource.service.name) > 50"
        for: 1m
"""

SERVICE, HOUR = f"service={SERVICES[0]}", "since=1h"
OF_SERVICE = quote(f'{{ resource.service.name = "{SERVICES[0]}" && kind = server }}')
VIEWS = {
    "overview": (
        f"zs/services?{HOUR}&step=1m",
        "zs/services?since=2m",
        f"zs/findings?{HOUR}&incidents=true&wait=false",
        f"zs/incidents?{HOUR}&wait=false",
        "v3/trace-summaries?{search}&query.searchDepth=100",
    ),
    "errors": (f"zs/errors?{HOUR}&wait=false",),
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


class Phase(NamedTuple):
    label: str
    viewers: int
    parameters: str = ""
    length_ratio: float = 1


ANALYSES = [f"zs/{name}?{HOUR}" for name in ("findings", "errors", "service-graph")]
PHASES = (
    Phase("1 viewer", 1),
    Phase("5 viewers, maxAge as in the UI", 5, "&maxAge=5s&wait=false"),
    Phase("5 viewers without maxAge", 5, length_ratio=0.5),
)
"""Another checkout runs only the first."""


@dataclass
class Run:
    servers: list[Server]
    sends_metrics: bool = True
    stopped: threading.Event = field(default_factory=threading.Event)
    caught_up: threading.Event = field(default_factory=threading.Event)
    spans: int = 0
    trace_id: str = ""
    """A trace whose spans have been sent."""
    view_times_s: list[tuple[str, float]] = field(default_factory=list)
    """The path and the response time of each request."""
    failures: list[str] = field(default_factory=list)


def exports(run: Run, backlog_s: int) -> Iterator[tuple[str, bytes]]:
    """Yield the signal and the body of each export request when it is due."""
    rng, batches = random.Random(0), defaultdict(list)
    resources = [WORKLOAD.resource(pod) for pod in range(WORKLOAD.pods)]
    start_ns, tick = time.time_ns() - backlog_s * 10**9, 0
    due_s = time.monotonic() - backlog_s
    deadline_s = time.monotonic() + backlog_s / MIN_BACKLOG_SPEED
    while not run.stopped.wait(due_s - time.monotonic()):
        now_ns, records, bodies = start_ns + round(tick * TICK_S * 10**9), [], []
        for _ in range(round(SPANS_PER_S * TICK_S / workloads.TRACE_SPANS)):
            for pod, span in WORKLOAD.trace(rng, now_ns - 10**9):
                batches[pod].append(protobuf_span(span))
                if len(batches[pod]) == WORKLOAD.request_spans:
                    bodies.append(protobuf_request(resources[pod], batches.pop(pod)))
                    sent_id = span.trace_id.hex()
            trace_id = span.trace_id.hex()
            body = {"stringValue": f"order {trace_id[:8]} placed"}
            records.append({"timeUnixNano": now_ns, "traceId": trace_id, "body": body})
        lag_s = time.monotonic() - due_s
        if not run.caught_up.is_set() and (lag_s < 1 or time.monotonic() > deadline_s):
            # From here on, a machine that cannot keep up shows a lower rate.
            skipped = int(lag_s / TICK_S)
            due_s, tick = due_s + skipped * TICK_S, tick + skipped
            run.caught_up.set()
        if bodies:
            # Concatenated requests are a valid request.
            for request in bodies if run.caught_up.is_set() else [b"".join(bodies)]:
                yield "traces", request
            run.spans += len(bodies) * WORKLOAD.request_spans
            run.trace_id = sent_id
        yield "logs", json_request("Logs", resources[0], {"logRecords": records})
        ticks = round(METRICS_INTERVAL_S / TICK_S)
        for resource in resources[tick % ticks :: ticks] * run.sends_metrics:
            metrics = _metrics(start_ns, now_ns, tick)
            yield "metrics", json_request("Metrics", resource, {"metrics": metrics})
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


def json_request(noun: str, resource: dict[str, Any], scope: dict[str, Any]) -> bytes:
    group = {"resource": {"attributes": _attributes(resource)}, f"scope{noun}": [scope]}
    return json.dumps({f"resource{noun}": [group]}).encode()


def send(run: Run, backlog_s: int) -> None:
    connections = [
        http.client.HTTPConnection("127.0.0.1", server.otlp_http_port, TIMEOUT_S)
        for server in run.servers
    ]
    for signal, body in exports(run, backlog_s):
        kind = "x-protobuf" if signal == "traces" else "json"
        headers = {"Content-Type": f"application/{kind}"}
        for connection in connections:
            _request(run, connection, f"/v1/{signal}", body, headers)


def refresh(run: Run, server: Server, paths: list[str]) -> None:
    now = datetime.now(UTC)
    search = "&".join(
        f"query.startTime{name}={at:%Y-%m-%dT%H:%M:%SZ}"
        for name, at in (("Min", now - timedelta(hours=1)), ("Max", now))
    )
    address = server.query_url.removeprefix("http://")
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    for path in paths:
        start_s = time.perf_counter()
        target = "/api/" + path.format(search=search, trace=run.trace_id)
        _request(run, connection, target, None, {})
        run.view_times_s.append((path, time.perf_counter() - start_s))
    connection.close()


@contextmanager
def viewers(run: Run, server: Server, paths: list[str], count: int) -> Iterator[None]:
    """Run viewers whose refreshes are spread evenly over the interval."""
    stopped = threading.Event()

    def view(pause_s: float) -> None:
        while not stopped.wait(pause_s):
            refresh(run, server, paths)
            pause_s = REFRESH_S

    threads = [
        threading.Thread(target=view, args=(REFRESH_S * number / count,))
        for number in range(count)
    ]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stopped.set()
        for thread in threads:
            thread.join()


@contextmanager
def stacks(checkouts: list[Path | None]) -> Iterator[list[Server]]:
    with ExitStack() as cleanup:
        rules = cleanup.enter_context(tempfile.NamedTemporaryFile("w", suffix=".yaml"))
        print(RULES, file=rules, flush=True)
        variables = {
            "ZEROSTATE_ALERTS": rules.name,
            "ZEROSTATE_MAX_DISK": "60MB",
            "ZEROSTATE_MAX_LOG_DISK": "10MB",
            "ZEROSTATE_MAX_METRIC_DISK": "10MB",
        }
        yield [cleanup.enter_context(running_stack(c, **variables)) for c in checkouts]


@contextmanager
def traffic(run: Run, backlog_s: int = 0) -> Iterator[None]:
    """Send the same requests to all stacks. The block starts after the backlog and a trace."""
    sender = threading.Thread(target=send, args=(run, backlog_s))
    sender.start()
    try:
        while not (run.caught_up.is_set() and run.trace_id):
            time.sleep(TICK_S)
            if run.failures or not sender.is_alive():
                raise SystemExit(f"the backlog was not accepted: {run.failures[:1]}")
        yield
    finally:
        run.stopped.set()
        sender.join()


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


class Minute(NamedTuple):
    cpu_share: float
    memory_mb: list[float]
    view_times_s: list[tuple[str, float]]


def observe(run: Run, count: int) -> list[Minute]:
    """Print one line per minute."""
    pid, minutes = run.servers[0].pid, []
    print("minute  spans/s  CPU  memory: median  max  views: median      max")
    for number in range(1, count + 1):
        start_s, before_s, before_spans = time.monotonic(), cpu_s(pid), run.spans
        samples_mb = []
        for _ in range(60):
            time.sleep(1)
            samples_mb.append(memory_mb(pid))
        elapsed_s = time.monotonic() - start_s
        minute = Minute(
            (cpu_s(pid) - before_s) / elapsed_s, samples_mb, run.view_times_s
        )
        minutes.append(minute)
        run.view_times_s = []
        times_s = [time_s for _, time_s in minute.view_times_s] or [0.0]
        print(
            f"{number:6}  {(run.spans - before_spans) / elapsed_s:7,.0f}"
            f" {minute.cpu_share:4.0%}"
            f" {statistics.median(samples_mb):12.0f} MB {max(samples_mb):4.0f}"
            f" {statistics.median(times_s) * 1e3:11,.0f} ms {max(times_s) * 1e3:8,.0f}",
            flush=True,
        )
    return minutes


def costs(minutes: list[Minute]) -> dict[str, float]:
    """Return the mean milliseconds of each request and of a refresh, and the CPU percentage."""
    times_ms = defaultdict(list)
    for minute in minutes:
        for path, time_s in minute.view_times_s:
            times_ms[path].append(time_s * 1e3)
    means_ms = {path: statistics.mean(each) for path, each in times_ms.items()}
    return means_ms | {
        "refresh": sum(means_ms.values()),
        "CPU": 100 * statistics.mean(each.cpu_share for each in minutes),
    }


def has_flat_cost(minutes: list[Minute]) -> bool:
    """Print the early and the late costs, and return whether their totals are alike."""
    if len(minutes) < EARLY_MINUTES.stop - LATE_MINUTES.start:
        return True
    early, late = costs(minutes[EARLY_MINUTES]), costs(minutes[LATE_MINUTES])
    for name, cost in early.items():
        print(
            f"{name[:40]:40} {cost:7,.0f} {late[name]:7,.0f} {late[name] / cost:5.2f}"
        )
    return all(
        late[each] <= early[each] * MAX_COST_RATIO for each in ("refresh", "CPU")
    )


def viewer_cost(against: Path | None, phase_s: int, backlog_s: int) -> int:
    """Print the memory, and the CPU time and response times of each phase and stack."""
    checkouts = [None, against] if against else [None]
    unwatched, results = defaultdict(list), defaultdict(list)

    def measure(server: Server | None, phase: Phase) -> None:
        print(f"{run.spans:,} spans sent; next: {phase.label}", file=sys.stderr)
        before_s = {each: cpu_s(each.pid) for each in servers}
        start_s, before_spans, run.view_times_s = time.monotonic(), run.spans, []
        paths = [path + phase.parameters for path in ANALYSES]
        with viewers(run, server, paths, phase.viewers):
            time.sleep(phase_s * phase.length_ratio)
        elapsed_s = time.monotonic() - start_s
        rate = (run.spans - before_spans) / elapsed_s
        times_s = [time_s for _, time_s in run.view_times_s]
        for each in servers:
            used_s = cpu_s(each.pid) - before_s[each]
            if each is server:
                results[each].append((phase.label, used_s / elapsed_s, times_s, rate))
            else:
                unwatched[each].append((used_s, elapsed_s))

    with stacks(checkouts) as servers:
        time.sleep(min(IDLE_S, phase_s))
        idle_mb = {each: memory_mb(each.pid) for each in servers}
        run = Run(servers, sends_metrics=False)
        with traffic(run, backlog_s):
            for server, phases in zip(servers, (PHASES, PHASES[:1]), strict=False):
                # The first refresh fills the caches. A viewer then pauses.
                refresh(run, server, ANALYSES)
                time.sleep(min(REFRESH_S, phase_s))
                for phase in phases:
                    measure(server, phase)
            if not against:
                measure(None, Phase("no viewer", 0))
        for checkout, server in zip(checkouts, servers, strict=True):
            used_s, elapsed_s = map(sum, zip(*unwatched[server], strict=True))
            base = used_s / elapsed_s
            print(
                f"{checkout or 'this checkout'}: idle {idle_mb[server]:.0f} MB,"
                f" peak {memory_mb(server.pid, 'VmHWM'):.0f} MB\n"
                f"  {'':32}    CPU   added  views: median    max  spans/s\n"
                f"  {'no viewer':32} {base:6.1%}"
            )
            for label, share, times_s, rate in results[server]:
                print(
                    f"  {label:32} {share:6.1%} {share - base:7.1%}"
                    f" {statistics.median(times_s) * 1e3:11,.0f} ms"
                    f" {max(times_s) * 1e3:6,.0f} {rate:8,.0f}"
                )
    print(f"{len(run.failures)} failed requests", *run.failures[:10], sep="\n")
    return int(bool(run.failures))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("minutes", type=int, nargs="?", default=20)
    parser.add_argument("--views", nargs="+", choices=VIEWS, default=list(VIEWS))
    parser.add_argument("--viewers", type=int, default=1)
    parser.add_argument("--viewer-cost", action="store_true")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--phase-s", type=int, default=PHASE_S)
    parser.add_argument("--backlog-s", type=int, default=BACKLOG_S)
    arguments = parser.parse_args()
    if arguments.viewer_cost or arguments.against:
        return viewer_cost(arguments.against, arguments.phase_s, arguments.backlog_s)
    paths = [path for name in arguments.views for path in VIEWS[name]]
    with stacks([None]) as servers:
        run = Run(servers)
        with traffic(run), viewers(run, servers[0], paths, arguments.viewers):
            minutes = observe(run, arguments.minutes)
        peak_mb = memory_mb(servers[0].pid, "VmHWM")
    is_flat = has_flat_cost(minutes)
    samples_mb = [each for minute in minutes for each in minute.memory_mb]
    quarter = len(samples_mb) // 4
    third_mb = statistics.median(samples_mb[-2 * quarter : -quarter])
    last_mb = statistics.median(samples_mb[-quarter:])
    print(f"peak {peak_mb:.0f} MB; last two quarters {third_mb:.0f}, {last_mb:.0f} MB")
    print(f"{len(run.failures)} failed requests", *run.failures[:10], sep="\n")
    has_grown = last_mb > third_mb * MAX_GROWTH_RATIO
    return int(
        bool(run.failures) or peak_mb > MAX_MEMORY_MB or has_grown or not is_flat
    )


if __name__ == "__main__":
    sys.exit(main())
