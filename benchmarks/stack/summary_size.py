"""The size of the summaries of detection: `python -m benchmarks.stack.summary_size`.

It imports simulated hours of 100 services, with 5 and with 50 operations each.
"""

import random
import sqlite3
import tempfile
import time
from contextlib import closing
from pathlib import Path

from benchmarks.stack import soak
from benchmarks.support.incident_api import await_evaluation, export
from benchmarks.support.servers import running_stack
from benchmarks.support.workloads import Span, protobuf_request, protobuf_span

SERVICES = 100
REQUESTS_PER_S = 100
SIZE_MINUTES = 150
"""Enough to fill the lookback of the two finest resolutions."""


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


def main() -> None:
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


if __name__ == "__main__":
    main()
