"""Cost of evaluating incidents: `python -m benchmarks.stack.evaluation_cost cpu | size`.

`cpu` sends the traffic of `soak.py` to this stack and to that of `--against CHECKOUT` at the
same time: after idling, without a reader, and with one that waits for the evaluation. `size`
imports simulated hours of 100 services, with 5 and with 50 operations each.
"""

import argparse
import random
import sqlite3
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from benchmarks.stack import soak
from benchmarks.support import steady_traffic
from benchmarks.support.incident_api import POLL_S, await_evaluation, export, listing
from benchmarks.support.servers import cpu_s, cpu_when_idle_s, running_stack
from benchmarks.support.workloads import Span, protobuf_request, protobuf_span

IDLE_S = 60
BACKLOG_S = 150
BUSY_S = 180

SERVICES = 100
REQUESTS_PER_S = 100
SIZE_MINUTES = 150
"""Enough to fill the lookback of the two finest resolutions."""


def cpu(checkouts: list[Path | None]) -> None:
    with ExitStack() as cleanup:
        servers = [cleanup.enter_context(running_stack(each)) for each in checkouts]

        def measure(label: str, length_s: int, poll_s: int = 0) -> None:
            before_s = [cpu_s(each.pid) for each in servers]
            for _ in range(length_s // (poll_s or length_s)):
                time.sleep(poll_s or length_s)
                for server in servers if poll_s else ():
                    listing(server, "10m")
            used_s = [cpu_s(e.pid) - s for e, s in zip(servers, before_s, strict=True)]
            peaks = [f"{soak.memory_mb(each.pid, 'VmHWM'):.0f} MB" for each in servers]
            ratio = f"; ratio {used_s[0] / used_s[-1]:.2f}" if used_s[-1] else ""
            times = " and ".join(f"{each:.2f} s" for each in used_s)
            print(
                f"{label}, {length_s} s: CPU {times}{ratio}; peak {' and '.join(peaks)}"
            )

        for server in servers:
            cpu_when_idle_s(server.pid)
        measure("idle", IDLE_S)
        run = steady_traffic.Run(servers)
        with steady_traffic.traffic(run, BACKLOG_S):
            time.sleep(30)
            measure(f"{steady_traffic.SPANS_PER_S:,} spans per second", BUSY_S)
            measure(f"the same, read every {POLL_S} s", BUSY_S, POLL_S)


def minute_of_traffic(rng: random.Random, start_s: int, operations: int) -> bytes:
    """Return the requests of all services. Each runs a query, so an operation has 3 series."""
    requests = []
    for service in range(SERVICES):
        spans, query = (
            [],
            {"db.system": "postgresql", "server.address": f"db{service % 10}"},
        )
        for _ in range(60 * REQUESTS_PER_S // SERVICES):
            trace_id, span_id = rng.randbytes(16), rng.randbytes(8)
            start_ns = round((start_s + rng.uniform(0, 60)) * 10**9)
            query_ns, own_ns = (round(rng.lognormvariate(16, 0.6)) for _ in range(2))
            name = f"GET /route{rng.randrange(operations)}"
            end_ns = start_ns + query_ns
            spans += [
                Span(trace_id, span_id, b"", name, 2, start_ns, end_ns + own_ns, {}),
                Span(
                    trace_id,
                    rng.randbytes(8),
                    span_id,
                    "SELECT",
                    3,
                    start_ns,
                    end_ns,
                    query,
                ),
            ]
        resource = {"service.name": f"service{service}"}
        requests.append(protobuf_request(resource, list(map(protobuf_span, spans))))
    return b"".join(requests)


def size() -> None:
    first_s = (int(time.time()) // 60 - SIZE_MINUTES) * 60
    for operations in (5, 50):
        rng = random.Random(0)
        with tempfile.TemporaryDirectory() as root:
            with running_stack(None, Path(root)) as server:
                for minute in range(SIZE_MINUTES):
                    body = minute_of_traffic(rng, first_s + minute * 60, operations)
                    export(server, "traces", body)
                await_evaluation(server)
                peak_mb = soak.memory_mb(server.pid, "VmHWM")
            with running_stack(None, Path(root)) as server:
                export(
                    server,
                    "traces",
                    minute_of_traffic(rng, first_s + SIZE_MINUTES * 60, operations),
                )
                await_evaluation(server)
                live_mb = soak.memory_mb(server.pid, "VmHWM")
            file = Path(root, "incidents.db")
            with closing(sqlite3.connect(file)) as database:
                [(pages,)] = database.execute("PRAGMA page_count")
                [(page_bytes,)] = database.execute("PRAGMA page_size")
            span_bytes = sum(
                each.stat().st_size for each in Path(root).glob("*.parquet")
            )
        per_hour = 60 / SIZE_MINUTES / 10**6
        print(
            f"{SERVICES * operations * 3:,} series: peak {peak_mb:.0f} MB during the import and"
            f" {live_mb:.0f} MB after a restart; per hour, {pages * page_bytes * per_hour:.1f} MB"
            f" of summaries and {span_bytes * per_hour:.1f} MB of spans"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("measurement", choices=("cpu", "size"))
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    arguments = parser.parse_args()
    checkouts = [None, *([arguments.against] if arguments.against else [])]
    if arguments.measurement == "size":
        size()
    else:
        cpu(checkouts)


if __name__ == "__main__":
    main()
