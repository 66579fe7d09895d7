"""Memory and CPU of a stack in steady state: `python -m benchmarks.stack.soak [MINUTES]`.

200 pods send 3,000 wide spans and 300 log records per second, and metrics every 15 seconds.
The disk limits are so low that retention deletes segments after a few minutes. An alert
rule runs, and each viewer loads every page of the UI in turn, with a pause of 5 seconds.

Prints one line per minute, and then the time of each page. Exits with 1 if a request failed, if the rate was not
sustained, if the resident memory exceeded `MAX_MEMORY_MB`, or if it grew in the second half of
the run. From 25 minutes on, it also compares the last ten with minutes 5 to 15, and exits
with 1 if the CPU time or the time of a refresh has grown by more than `MAX_COST_RATIO`.
"""

import argparse
import http.client
import statistics
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from benchmarks.support.pages import PAGES, load_page
from benchmarks.support.servers import Server, cpu_s, running_stack
from benchmarks.support.steady_traffic import (
    SPANS_PER_S,
    TIMEOUT_S,
    Run,
    request,
    traffic,
)
from benchmarks.support.workloads import SERVICES

MAX_MEMORY_MB = 600
MAX_GROWTH_RATIO = 1.05
"""Limit for the median memory of the last quarter, relative to that of the third."""

MAX_COST_RATIO = 1.3
EARLY_MINUTES, LATE_MINUTES = slice(5, 15), slice(-10, None)

MIN_RATE_RATIO = 0.98
"""If the sender falls behind, the views of the last minutes become empty, and seem fast."""

CONNECTIONS = 32
REFRESH_S = 5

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
    "search": (
        f"zs/spans?{HOUR}&query.traceql={OF_SERVICE}",
        f"zs/compare?since=5m&q={OF_SERVICE}&selection={quote('{ status = error }')}",
    ),
    "trace": tuple(
        f"zs/traces/{{trace}}/{part}"
        for part in ("outline", "findings", "critical-path", "error-origin")
    ),
    "service": (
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
"""The requests of the pages besides the main ones."""


def load_other_page(run: Run, server: Server, page: str) -> float:
    address = server.query_url.removeprefix("http://")
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    start_s = time.perf_counter()
    for path in VIEWS[page]:
        target = "/api/" + path.format(trace=run.trace_id)
        request(run, connection, target, None, {})
    connection.close()
    return time.perf_counter() - start_s


@contextmanager
def viewers(run: Run, server: Server, count: int, pages: list[str]) -> Iterator[None]:
    """Run viewers whose refreshes are spread evenly over the interval."""
    stopped = threading.Event()

    def view(pause_s: float) -> None:
        while not stopped.wait(pause_s):
            for page in pages:
                if page in PAGES:
                    time_s = load_page(run, server, page, is_refresh=len(pages) == 1)
                else:
                    time_s = load_other_page(run, server, page)
                run.view_times_s.append((page, time_s))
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
    """Return the mean milliseconds of each page and of all together, and the CPU percentage."""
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
    """Print the early and the late costs, and return whether their totals are alike.

    A short run prints only those of its second half.
    """
    if len(minutes) < EARLY_MINUTES.stop - LATE_MINUTES.start:
        for name, cost in costs(minutes[len(minutes) // 2 :]).items():
            print(f"{name[:40]:40} {cost:7,.0f}")
        return True
    early, late = costs(minutes[EARLY_MINUTES]), costs(minutes[LATE_MINUTES])
    for name, cost in early.items():
        print(
            f"{name[:40]:40} {cost:7,.0f} {late[name]:7,.0f} {late[name] / cost:5.2f}"
        )
    return all(
        late[each] <= early[each] * MAX_COST_RATIO for each in ("refresh", "CPU")
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("minutes", type=int, nargs="?", default=20)
    pages = [*PAGES, *VIEWS]
    parser.add_argument("--views", nargs="+", choices=pages, default=pages)
    parser.add_argument("--viewers", type=int, default=1)
    parser.add_argument("--checkout", type=Path, help="run the stack of other code")
    arguments = parser.parse_args()
    with stacks([arguments.checkout]) as servers:
        run = Run(servers, connections=CONNECTIONS)
        with traffic(run), viewers(run, servers[0], arguments.viewers, arguments.views):
            start_s = time.monotonic()
            minutes = observe(run, arguments.minutes)
            rate = run.spans / (time.monotonic() - start_s)
        peak_mb = memory_mb(servers[0].pid, "VmHWM")
    is_flat = has_flat_cost(minutes)
    samples_mb = [each for minute in minutes for each in minute.memory_mb]
    quarter = len(samples_mb) // 4
    third_mb = statistics.median(samples_mb[-2 * quarter : -quarter])
    last_mb = statistics.median(samples_mb[-quarter:])
    print(f"peak {peak_mb:.0f} MB; last two quarters {third_mb:.0f}, {last_mb:.0f} MB")
    print(f"{len(run.failures)} failed requests", *run.failures[:10], sep="\n")
    has_grown = last_mb > third_mb * MAX_GROWTH_RATIO
    print(f"{rate:,.0f} spans per second")
    is_served = not run.failures and rate >= SPANS_PER_S * MIN_RATE_RATIO
    return int(not is_served or peak_mb > MAX_MEMORY_MB or has_grown or not is_flat)


if __name__ == "__main__":
    sys.exit(main())
