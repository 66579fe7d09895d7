"""OTLP ingest, side by side with Jaeger v2: `python -m benchmarks.stack.ingest`.

Each row sends the same requests to a new stack and, if a `jaeger` binary is on PATH or
given with --jaeger, to a new Jaeger with in-memory storage. The stack acknowledges a
request after fdatasync; Jaeger persists nothing. The first rows replay a recording of
real SDKs, by default the shop's; the others are generated.

The line `sync floor` is a loop that only writes one request per sender to an existing
file and syncs it. No durable server can be faster or cheaper on this disk.

The warm-up fills almost two memtables. The measurement fills a whole number of
them, and CPU time is counted until the server is idle, so it includes sealing. The
stack evaluates no incidents; see `ingestion_only.py`. The senders share the machine with
the server, which lowers the throughput of both servers.
"""

import argparse
import os
import shutil
import statistics
import tempfile
import time
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from itertools import accumulate
from pathlib import Path

from pyarrow.parquet import read_metadata

from benchmarks.support.senders import (
    GrpcSender,
    GzipHttpSender,
    HttpSender,
    Sender,
    send_all,
)
from benchmarks.support.servers import (
    INGESTION_ONLY,
    Server,
    cpu_when_idle_s,
    running_jaeger,
    running_stack,
)
from benchmarks.support.workloads import Recording, Workload
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store.segments.write.memtable import Memtable

RECORDED = Recording()
NARROW = Workload(is_wide=False, request_spans=512)
WIDE = Workload(is_wide=True, request_spans=500)
SMALL = Workload(is_wide=True, request_spans=20, pods=200)

DEFAULT_ROWS = {
    "recorded": (RECORDED, 4, HttpSender),
    "recorded-32": (RECORDED, 32, HttpSender),
    "recorded-grpc": (RECORDED, 4, GrpcSender),
    "narrow": (NARROW, 4, HttpSender),
    "wide": (WIDE, 4, HttpSender),
    "small": (SMALL, 4, HttpSender),
    "wide-json": (replace(WIDE, is_json=True), 4, HttpSender),
}
"""The workload, the number of senders and the protocol of each row."""

ROWS = DEFAULT_ROWS | {
    "recorded-gzip": (RECORDED, 4, GzipHttpSender),
    "recorded-grpc-32": (RECORDED, 32, GrpcSender),
    "small-32": (SMALL, 32, HttpSender),
    "narrow-json": (replace(NARROW, is_json=True), 4, HttpSender),
    "small-json": (replace(SMALL, is_json=True), 4, HttpSender),
}

FLOOR_SYNCS = 200

WARM_UP_MEMTABLES = 1.9
"""Nearly full, so that each seal starts early enough to compete with ingest."""


@dataclass(frozen=True)
class Load:
    warm_up: list[bytes]
    """Requests as `sender` encodes them."""
    measured: list[bytes]
    measured_spans: int
    request_bytes: int
    """The mean size of an uncompressed request."""
    sender: type[Sender]


def memtable_spans(workload: Workload | Recording) -> int:
    """Return the number of spans that fill a memtable."""
    bounds, memtable = StoreBounds(), Memtable()
    if isinstance(workload, Workload):
        workload = replace(workload, is_json=False)
    for number, (body, _) in enumerate(workload.requests(bounds.generation_spans)):
        memtable.decode([body])
        memtable.publish([body], range(number, number + 1))
        if memtable.is_full(bounds):
            break
    return memtable.span_count


@lru_cache(1)
def make_load(
    workload: Workload | Recording, memtables: int, sender: type[Sender]
) -> Load:
    capacity = memtable_spans(workload)
    requests, counts, size = [], [], 0
    for body, spans in workload.requests(
        int(capacity * (WARM_UP_MEMTABLES + memtables))
    ):
        requests.append(sender.encode(body, workload.content_type))
        counts.append(spans)
        size += len(body)
    first = sum(total <= capacity * WARM_UP_MEMTABLES for total in accumulate(counts))
    spans = sum(counts[first:])
    return Load(requests[:first], requests[first:], spans, size // len(counts), sender)


def sync_floor(load: Load, senders: int) -> dict[str, float]:
    group = os.urandom(load.request_bytes * senders)
    spans = FLOOR_SYNCS * senders * load.measured_spans / len(load.measured)
    with tempfile.TemporaryFile(buffering=0) as file:
        file.write(group)
        os.fsync(file.fileno())
        before_s, started_s = time.process_time(), time.perf_counter()
        for _ in range(FLOOR_SYNCS):
            os.pwrite(file.fileno(), group, 0)
            os.fdatasync(file.fileno())
        return {
            "spans/s": spans / (time.perf_counter() - started_s),
            "cpu us/span": (time.process_time() - before_s) * 1e6 / spans,
        }


def measure(server: Server, load: Load, senders: int) -> dict[str, float]:
    send_all(server, load.warm_up, senders, load.sender)
    before_s, started_s = cpu_when_idle_s(server.pid), time.perf_counter()
    latencies_ms = send_all(server, load.measured, senders, load.sender)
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


def add_recording_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--recording",
        nargs="+",
        type=Path,
        metavar="FILE",
        help="replay these files instead of the shop's; see workloads.Recording",
    )


def chosen_recording(options: argparse.Namespace) -> Recording:
    return Recording(tuple(options.recording)) if options.recording else RECORDED


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", help=f"any of {', '.join(ROWS)}")
    parser.add_argument("--jaeger", default=shutil.which("jaeger"), metavar="BINARY")
    parser.add_argument("--plain", action="store_true", help="also run uncompiled")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="also run it")
    parser.add_argument("--runs", type=int, default=3, help="runs per median")
    parser.add_argument("--memtables", type=int, default=1, help="memtables per run")
    add_recording_option(parser)
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    stack = partial(running_stack, entry=INGESTION_ONLY)
    launchers = {"stack": stack}
    if options.jaeger:
        launchers["Jaeger"] = partial(running_jaeger, options.jaeger)
    if options.against:
        launchers["other"] = partial(stack, options.against)
    if options.plain:
        launchers["plain"] = partial(stack, ZEROSTATE_COMPILED="0")
    recording = chosen_recording(options)
    for row in options.rows or DEFAULT_ROWS:
        workload, senders, sender = ROWS[row]
        workload = recording if workload is RECORDED else workload
        load = make_load(workload, options.memtables, sender)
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
        report("sync floor", [sync_floor(load, senders) for _ in range(options.runs)])


if __name__ == "__main__":
    main()
