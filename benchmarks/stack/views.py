"""Response times of the views: `python -m benchmarks.stack.views week DIR | live`.

`week` fills a store in DIR, unless it exists, with 10 million wide spans over seven days and a
log record per trace. After the evaluation, which takes many minutes, it restarts the stack,
sends 200 spans per second, and requests each view once for each range. `!` marks an error,
and `~` an incomplete result.

`live` sends the traffic of `soak.py` to a stack with notifications, and keeps its overview open
in headless Chromium. It prints the stack's CPU time and the duration of the refreshes. Then
five small services start to fail, one after another, and it times their notifications.

With `--against CHECKOUT`, a stack of that code is measured afterwards, in the same way.
"""

import argparse
import json
import random
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import urlopen

from playwright.sync_api import sync_playwright

from benchmarks.stack import soak
from benchmarks.support import steady_traffic
from benchmarks.support.incident_api import TIMEOUT_S, export
from benchmarks.support.observers import notifying_stack, open_overview
from benchmarks.support.servers import Server, cpu_s, running_stack
from benchmarks.support.workloads import (
    SERVER,
    SERVICES,
    TRACE_SPANS,
    Span,
    Workload,
    protobuf_request,
    protobuf_span,
)

WEEK_NS = 7 * 86_400 * 10**9
WORKLOAD = Workload(is_wide=True, request_spans=2_000, pods=60)
LIVE_TRACES_PER_S = 20

STEPS = {"1h": "1m", "24h": "30m", "7d": "2h"}
"""Each range, and the step that the overview chooses for it."""

SERVICE = f"service={SERVICES[3]}"
REQUESTS = quote(f'{{ resource.service.name = "{SERVICES[3]}" && kind = server }}')
VIEWS = {
    "services": "services?step={step}",
    "findings": "findings?incidents=true&wait=false",
    "incidents": "incidents?wait=false",
    "errors": "errors?wait=false",
    "service graph": "service-graph?",
    "operations": f"operations?{SERVICE}&step={{step}}",
    "durations": f"durations?{SERVICE}&step={{step}}",
    "findings of a service": f"findings?{SERVICE}&incidents=true&wait=false",
    "errors of a service": f"errors?{SERVICE}&wait=false",
    "self time": f"self-time?q={REQUESTS}",
    "spans of a user": "spans?query.traceql=" + quote('{ span.user.id = "user-77" }'),
    "compare": f"compare?q={REQUESTS}&selection={quote('{ status = error }')}",
    "log search": "logs?words=refunded",
    "log volume": "logs/volume?",
}

SETTLING_S = 8
IDLE_SHARE = 0.03
WARM_UP_S = 30

FAULT_OFFSETS_S = {f"failing-{number}": 8 * number for number in range(5)}
"""When each service starts to fail. The times cover the phases of the periodic evaluation."""

REQUESTS_PER_S = 3
MAX_DELAY_S = 300


def send(server: Server, times_ns: range) -> None:
    """Send a trace and a log record for each time, in one request each, as a Collector would."""
    rng, spans, records = random.Random(times_ns.start), defaultdict(list), []
    for time_ns in times_ns:
        for pod, span in WORKLOAD.trace(rng, time_ns):
            spans[pod].append(protobuf_span(span))
        trace_id = span.trace_id.hex()
        body = {"stringValue": f"order {trace_id[:8]} placed"}
        records.append({"timeUnixNano": time_ns, "traceId": trace_id, "body": body})
    requests = (protobuf_request(WORKLOAD.resource(n), own) for n, own in spans.items())
    export(server, "traces", b"".join(requests))
    logs = steady_traffic.json_request(
        "Logs", WORKLOAD.resource(0), {"logRecords": records}
    )
    export(server, "logs", logs, "json")


def view(server: Server, path: str) -> tuple[float, str]:
    """Return the response time of a request, and its mark."""
    start_s = time.perf_counter()
    try:
        with urlopen(
            f"{server.query_url}/api/zs/{path}", timeout=TIMEOUT_S
        ) as response:
            body = json.load(response)
    except HTTPError:
        return time.perf_counter() - start_s, "!"
    is_partial = body.get("partial") or body.get("complete") is False
    return time.perf_counter() - start_s, "~" if is_partial else ""


def settle(server: Server) -> None:
    """Wait until the stack has evaluated its data."""
    used_s = SETTLING_S
    while used_s > SETTLING_S * IDLE_SHARE:
        view(server, "incidents?since=5m")
        before_s = cpu_s(server.pid)
        time.sleep(SETTLING_S)
        used_s = cpu_s(server.pid) - before_s


def fill(checkout: Path | None, directory: Path, millions: float) -> None:
    end_ns, size = time.time_ns(), WORKLOAD.request_spans // TRACE_SPANS
    times_ns = range(
        end_ns - WEEK_NS, end_ns, int(WEEK_NS * TRACE_SPANS / millions / 1e6)
    )
    with running_stack(checkout, directory) as server:
        for first in range(0, len(times_ns), size):
            send(server, times_ns[first : first + size])
        settle(server)
        print(f"stored and evaluated in {cpu_s(server.pid):.0f} s of CPU time")


@contextmanager
def light_traffic(server: Server) -> Iterator[None]:
    def repeat() -> None:
        while not stopped.wait(1):
            end_ns = time.time_ns() - 10**9
            send(server, range(end_ns - 10**9, end_ns, 10**9 // LIVE_TRACES_PER_S))

    stopped, sender = threading.Event(), threading.Thread(target=repeat)
    sender.start()
    try:
        yield
    finally:
        stopped.set()
        sender.join()


def week(checkout: Path | None, arguments: argparse.Namespace) -> dict[str, float]:
    directory = arguments.directory / ("other" if checkout else "own")
    if not directory.exists():
        fill(checkout, directory, arguments.millions)
    times_s = []
    print(f"{'seconds':24}", *(f"{each:>7} " for each in STEPS))
    with running_stack(checkout, directory) as server:
        settle(server)
        with light_traffic(server):
            for name, path in VIEWS.items():
                paths = (f"{path.format(step=s)}&since={r}" for r, s in STEPS.items())
                row = [view(server, each) for each in paths]
                print(
                    f"{name:24}", *(f"{s:7.2f}{mark:1}" for s, mark in row), flush=True
                )
                times_s += [time_s for time_s, _ in row]
    derived_bytes, span_bytes = (
        sum(path.stat().st_size for path in directory.glob(pattern))
        for pattern in ("incidents.db", "*.parquet")
    )
    return {
        "all first views (s)": sum(times_s),
        "views above a second": sum(each > 1 for each in times_s),
        "incidents.db (MB)": derived_bytes / 1e6,
        "span segments (MB)": span_bytes / 1e6,
    }


def note_incident(notified_s: dict[str, float], alert: dict) -> None:
    """Record the time of the first incident of each environment."""
    labels = alert["labels"]
    if labels["alertname"] == "ZeroStateIncident":
        notified_s.setdefault(labels.get("environment", ""), time.time())


def send_requests(server: Server, times_s: range, faults_s: dict[str, int]) -> None:
    """Send the requests of services, each in its own environment, which fail from a time on."""
    rng, requests = random.Random(times_s.start), []
    starts_ns = range(
        times_s.start * 10**9, times_s.stop * 10**9, 10**9 // REQUESTS_PER_S + 1
    )
    for name, fault_s in faults_s.items():
        spans = []
        for start_ns in starts_ns:
            ids = rng.randbytes(16), rng.randbytes(8), b""
            span = Span(*ids, "GET /", SERVER, start_ns, start_ns + 10**7, {})
            spans.append(
                protobuf_span(span._replace(is_error=start_ns >= fault_s * 10**9))
            )
        resource = {"service.name": name, "deployment.environment.name": name}
        requests.append(protobuf_request(resource, spans))
    export(server, "traces", b"".join(requests))


def send_faults(
    server: Server, faults_s: dict[str, int], notified_s: dict[str, float]
) -> None:
    """Send requests every second, until all faults have been notified."""
    sent_s = int(time.time())
    while missing := faults_s.keys() - notified_s.keys():
        if sent_s > max(faults_s.values()) + MAX_DELAY_S:
            raise TimeoutError(f"no notification for {sorted(missing)}")
        now_s = int(time.time())
        send_requests(server, range(sent_s, now_s), faults_s)
        sent_s = now_s
        time.sleep(1)


def refresh_times_s(requests: list[dict]) -> list[float]:
    """Return the durations of the refreshes. Each begins by listing the services."""
    periods_ms = []
    for each in sorted(requests, key=lambda each: each["startTime"]):
        if each["name"].endswith("/api/v3/services"):
            periods_ms.append([each["startTime"], each["responseEnd"]])
        # The navigation bar also polls the alerts, between the refreshes.
        elif periods_ms and not each["name"].endswith("/alerts"):
            periods_ms[-1][1] = max(periods_ms[-1][1], each["responseEnd"])
    return [(end_ms - start_ms) / 1e3 for start_ms, end_ms in periods_ms]


def live(checkout: Path | None, arguments: argparse.Namespace) -> dict[str, float]:
    notified_s = {}
    with (
        notifying_stack(checkout, partial(note_incident, notified_s)) as server,
        steady_traffic.traffic(steady_traffic.Run([server]), arguments.backlog_s),
        sync_playwright() as playwright,
        ThreadPoolExecutor() as pool,
    ):
        view(server, "incidents?since=5m")
        first_s = int(time.time()) + WARM_UP_S + arguments.length_s
        faults_s = {name: first_s + each for name, each in FAULT_OFFSETS_S.items()}
        faults = pool.submit(send_faults, server, faults_s, notified_s)
        page = open_overview(playwright, server)
        page.evaluate("performance.setResourceTimingBufferSize(1e6)")
        page.wait_for_timeout(WARM_UP_S * 1e3)
        page.evaluate("performance.clearResourceTimings()")
        before_s = cpu_s(server.pid)
        page.wait_for_timeout(arguments.length_s * 1e3)
        used_s = cpu_s(server.pid) - before_s
        # The last refresh may still be under way.
        entries = (
            "performance.getEntriesByType('resource').map((each) => each.toJSON())"
        )
        times_s = refresh_times_s(page.evaluate(entries))[:-1]
        faults.result()
        delays_s = [notified_s[name] - at_s for name, at_s in faults_s.items()]
        return {
            "CPU (% of a core)": 100 * used_s / arguments.length_s,
            "refreshes": len(times_s),
            "median refresh (s)": statistics.median(times_s),
            "mean refresh (s)": statistics.mean(times_s),
            "mean notification delay (s)": statistics.mean(delays_s),
            "longest notification delay (s)": max(delays_s),
            "peak memory (MB)": soak.memory_mb(server.pid, "VmHWM"),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    measurements = parser.add_subparsers(required=True)
    of_week, of_live = map(measurements.add_parser, ("week", "live"))
    of_week.add_argument("directory", type=Path)
    of_week.add_argument("--millions", type=float, default=10)
    of_live.add_argument("--backlog-s", type=int, default=900)
    of_live.add_argument("--length-s", type=int, default=180)
    for each, measure in ((of_week, week), (of_live, live)):
        each.add_argument("--against", type=Path, metavar="CHECKOUT")
        each.set_defaults(measure=measure)
    arguments = parser.parse_args()
    own = arguments.measure(None, arguments)
    other = arguments.measure(arguments.against, arguments) if arguments.against else {}
    for name, value in own.items():
        base = other.get(name)
        comparison = f" against {base:.2f}: {value / base:.2f}" if base else ""
        print(f"{name}: {value:.2f}{comparison}")


if __name__ == "__main__":
    main()
