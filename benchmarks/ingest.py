"""OTLP/HTTP ingest, side by side with Jaeger v2: `python benchmarks/ingest.py`.

Each row sends the same requests to a new stack and, if a `jaeger` binary is on PATH or
given with --jaeger, to a new Jaeger with in-memory storage. The stack acknowledges a
request after fdatasync; Jaeger persists nothing.

The warm-up fills almost two memtables. The measurement fills a whole number of
them, and CPU time is counted until the server is idle, so it includes sealing. The
senders share the machine with the server, which lowers the throughput of both servers.
"""

import argparse
import shutil
import socket
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from itertools import accumulate

from pyarrow.parquet import read_metadata
from servers import Server, cpu_when_idle_s, running_jaeger, running_stack
from workloads import Workload

from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.segments.write.memtable import Memtable

NARROW = Workload(is_wide=False, request_spans=512)
WIDE = Workload(is_wide=True, request_spans=500)
SMALL = Workload(is_wide=True, request_spans=20, pods=200)

ROWS = {
    "narrow": (NARROW, 4),
    "wide": (WIDE, 4),
    "small": (SMALL, 4),
    "small-32": (SMALL, 32),
    "narrow-json": (replace(NARROW, is_json=True), 4),
    "wide-json": (replace(WIDE, is_json=True), 4),
    "small-json": (replace(SMALL, is_json=True), 4),
}
"""The workload and the number of senders of each row."""

WARM_UP_MEMTABLES = 1.9
"""Nearly full, so that each seal starts early enough to compete with ingest."""


@dataclass(frozen=True)
class Load:
    warm_up: list[bytes]
    """Complete HTTP requests."""
    measured: list[bytes]
    measured_spans: int


def memtable_spans(workload: Workload) -> int:
    """Return the number of spans that fill a memtable."""
    bounds, memtable = StoreBounds(), Memtable()
    requests = replace(workload, is_json=False).requests(bounds.generation_spans)
    for number, (body, _) in enumerate(requests):
        memtable.decode([body])
        memtable.publish([body], range(number, number + 1))
        if memtable.is_full(bounds):
            break
    return memtable.span_count


@lru_cache(1)
def make_load(workload: Workload, memtables: int) -> Load:
    capacity = memtable_spans(workload)
    requests, counts = [], []
    for body, spans in workload.requests(
        int(capacity * (WARM_UP_MEMTABLES + memtables))
    ):
        head = (
            "POST /v1/traces HTTP/1.1\r\nHost: 127.0.0.1\r\n"
            f"Content-Type: {workload.content_type}\r\n"
            f"Content-Length: {len(body)}\r\n\r\n"
        )
        requests.append(head.encode() + body)
        counts.append(spans)
    first = sum(total <= capacity * WARM_UP_MEMTABLES for total in accumulate(counts))
    return Load(requests[:first], requests[first:], sum(counts[first:]))


def send(port: int, requests: Iterator[bytes]) -> list[float]:
    """Send requests on one connection until none is left; return the latencies in ms."""
    latencies_ms = []
    with (
        socket.create_connection(("127.0.0.1", port)) as connection,
        connection.makefile("rb") as responses,
    ):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for request in requests:
            started_s = time.perf_counter()
            connection.sendall(request)
            status, length = responses.readline(), 0
            while line := responses.readline().strip().lower():
                if line.startswith(b"content-length:"):
                    length = int(line.partition(b":")[2])
            body = responses.read(length)
            if b" 200 " not in status or b"rejected" in body:
                raise SystemExit(f"export failed: {status!r} {body!r}")
            latencies_ms.append((time.perf_counter() - started_s) * 1e3)
    return latencies_ms


def send_all(server: Server, requests: list[bytes], senders: int) -> list[float]:
    shared = [iter(requests)] * senders
    with ThreadPoolExecutor(senders) as threads:
        results = threads.map(partial(send, server.otlp_http_port), shared)
        return [latency for latencies in results for latency in latencies]


def measure(server: Server, load: Load, senders: int) -> dict[str, float]:
    send_all(server, load.warm_up, senders)
    before_s, started_s = cpu_when_idle_s(server.pid), time.perf_counter()
    latencies_ms = send_all(server, load.measured, senders)
    took_s = time.perf_counter() - started_s
    used_s = cpu_when_idle_s(server.pid) - before_s
    figures = {
        "spans/s": load.measured_spans / took_s,
        "cpu us/span": used_s * 1e6 / load.measured_spans,
        "p99 ms": statistics.quantiles(latencies_ms, n=100)[-1],
    }
    if segments := list(server.directory.glob("*.parquet")):
        spans = sum(read_metadata(path).num_rows for path in segments)
        figures["B/span"] = sum(path.stat().st_size for path in segments) / spans
    return figures


def report(name: str, runs: list[dict[str, float]]) -> None:
    cells = (
        f"{statistics.median(run[unit] for run in runs):>12,.2f} {unit}"
        for unit in runs[0]
    )
    print(f"  {name:<14}", *cells, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", help=f"any of {', '.join(ROWS)}")
    parser.add_argument("--jaeger", default=shutil.which("jaeger"), metavar="BINARY")
    parser.add_argument("--plain", action="store_true", help="also run uncompiled")
    parser.add_argument("--runs", type=int, default=3, help="runs per median")
    parser.add_argument("--memtables", type=int, default=2, help="memtables per run")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    launchers = {"stack": running_stack}
    if options.jaeger:
        launchers["Jaeger"] = partial(running_jaeger, options.jaeger)
    if options.plain:
        launchers["plain"] = partial(running_stack, ZEROSTATE_COMPILED="0")
    for row in options.rows or ROWS:
        workload, senders = ROWS[row]
        load = make_load(workload, options.memtables)
        print(f"{row}: {workload.request_spans} spans per request, {senders} senders")
        runs = {name: [] for name in launchers}
        for _ in range(options.runs):
            for name, launch in launchers.items():
                with launch() as server:
                    runs[name].append(measure(server, load, senders))
        for name, results in runs.items():
            report(name, results)
            if name != "stack":
                ratios = [
                    {unit: ours[unit] / theirs[unit] for unit in theirs}
                    for ours, theirs in zip(runs["stack"], results, strict=True)
                ]
                report(f"stack / {name}", ratios)


if __name__ == "__main__":
    main()
