"""Query latency, side by side with Jaeger v2: `python -m benchmarks.stack.query_latency`.

Sends the same spans to a new stack and, if a `jaeger` binary is on PATH or given with
--jaeger, to a new Jaeger with in-memory storage. The first workload replays a recording of
real SDKs, by default the shop's; the second consists of generated wide spans. Both servers
are then queried in turn through Jaeger's v1 HTTP API, on one connection each, and the
size of every response is checked. Neither server caches responses.

Each query starts from a random span of the entire store: its trace, the newest traces of
its service, or those of its service with one of its string attributes. In a recording,
that attribute is random, and every copy repeats its value; in the generated workload, it
occurs in one trace. A search by duration asks for spans of that service that last at least
as long as the span, or between that and twice as long, or at least a percentile of the service.

A time is the median of `ROUNDS` queries, until the last byte of the response, and `CPU` is the
mean of the server's CPU time. The table has the median of the runs.
"""

import argparse
import json
import random
import shutil
import statistics
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import numpy as np

from benchmarks.stack.ingest import WIDE, add_recording_option, chosen_recording
from benchmarks.support.incident_api import await_evaluation
from benchmarks.support.senders import HttpSender, send_all
from benchmarks.support.servers import (
    Server,
    cpu_when_idle_s,
    running_jaeger,
    running_stack,
)
from benchmarks.support.workloads import Recording, Workload
from zerostate.stack.otlp import Span, decode_protobuf, service_name
from zerostate.stack.store.segments.write.signal import SPANS

ROUNDS = 40
SEARCH_TRACES = 20
DAY_US = 24 * 3600 * 10**6
MAX_VALUE_CHARS = 200
RARE_KEY = "request.id"
PERCENTILES = (90, 99, 99.9)


class Query(NamedTuple):
    path: str
    traces: range
    """The number of traces in a correct response."""
    spans: int | None = None


class Contents(NamedTuple):
    trace_sizes: Counter[bytes]
    percentiles_ns: dict[str, list[int]]
    """The `PERCENTILES` of the span durations of each service."""


def random_spans(bodies: list[bytes], rng: random.Random) -> Iterator[tuple[str, Span]]:
    while True:
        batch = decode_protobuf(rng.choice(bodies)).batch
        yield rng.choice(
            [
                (service_name(group.resource), span)
                for group in batch.resource_spans
                for scope in group.scope_spans
                for span in scope.spans
            ]
        )


def contents_of(bodies: list[bytes]) -> Contents:
    sizes: Counter[bytes] = Counter()
    durations_ns = defaultdict(list)
    for first in range(0, len(bodies), 100):
        segment = SPANS.segment(SPANS.decode(bodies[first : first + 100])[0])
        table: Any = segment.table
        sizes.update(table["trace_id"].to_pylist())
        for row in table.select(["service", "duration_ns"]).to_pylist():
            durations_ns[row["service"]].append(max(0, row["duration_ns"]))
    percentiles_ns = {
        service: np.percentile(values, PERCENTILES, method="higher").tolist()
        for service, values in durations_ns.items()
    }
    return Contents(sizes, percentiles_ns)


def queries(
    spans: Iterator[tuple[str, Span]], contents: Contents, rng: random.Random
) -> dict[str, list[Query]]:
    now_us = time.time_ns() // 1000

    def search(service: str, **more: str) -> Query:
        times = {"start": now_us - DAY_US, "end": now_us}
        params = {"service": service, "limit": SEARCH_TRACES, **times, **more}
        return Query(f"/api/traces?{urlencode(params)}", range(1, SEARCH_TRACES + 1))

    rows: defaultdict[str, list[Query]] = defaultdict(list)
    while len(rows["by id"]) < ROUNDS:
        service, span = next(spans)
        tags = {
            key: value
            for key, value in span.attributes
            if isinstance(value, str) and 0 < len(value) <= MAX_VALUE_CHARS
        }
        if not tags:
            continue
        key = RARE_KEY if RARE_KEY in tags else rng.choice(list(tags))
        size = contents.trace_sizes[span.trace_id]
        shortest, longest = f"{span.duration_ns}ns", f"{2 * span.duration_ns}ns"
        by_row = {
            "by id": Query(f"/api/traces/{span.trace_id.hex()}", range(1, 2), size),
            "newest 20": search(service),
            "by attribute": search(service, tags=json.dumps({key: tags[key]})),
            "by duration": search(service, minDuration=shortest),
            "duration range": search(
                service, minDuration=shortest, maxDuration=longest
            ),
        }
        for rank, ns in zip(PERCENTILES, contents.percentiles_ns[service], strict=True):
            by_row[f"duration p{rank}"] = search(service, minDuration=f"{ns}ns")
        for row, query in by_row.items():
            rows[row].append(query)
    return rows


def time_ms(connection: HTTPConnection, query: Query) -> tuple[float, int]:
    """Return the time of a query, and the number of spans in its response."""
    started_s = time.perf_counter()
    connection.request("GET", query.path)
    response = connection.getresponse()
    body = response.read()
    took_ms = (time.perf_counter() - started_s) * 1e3
    traces, spans = body.count(b'"processes":'), body.count(b'"operationName":')
    if traces not in query.traces or query.spans not in (None, spans):
        raise SystemExit(
            f"{query.path}: {response.status}, {spans} spans: {body[:200]!r}"
        )
    return took_ms, spans


def measure(server: Server, batch: list[Query]) -> dict[str, float]:
    # Linux encodes the CPU clock of a process like this; see clock_getcpuclockid(3).
    clock = ~server.pid << 3 | 2
    with closing(HTTPConnection(urlsplit(server.query_url).netloc)) as connection:
        before_s = time.clock_gettime(clock)
        times_ms, spans = zip(*(time_ms(connection, q) for q in batch), strict=True)
        return {
            "ms": statistics.median(times_ms),
            "ms CPU": (time.clock_gettime(clock) - before_s) * 1e3 / len(batch),
            "spans": statistics.mean(spans),
        }


def report(servers: Mapping[str, Server], bodies: list[bytes], runs: int) -> None:
    rng, contents = random.Random(len(bodies)), contents_of(bodies)
    results = defaultdict(list)
    for _ in range(runs):
        for row, batch in queries(random_spans(bodies, rng), contents, rng).items():
            results[row].append({n: measure(s, batch) for n, s in servers.items()})
    for row, by_run in results.items():
        for unit in by_run[0]["stack"]:
            cells = [
                f"{name} {statistics.median(run[name][unit] for run in by_run):7.2f}"
                for name in servers
            ]
            if "Jaeger" in servers:
                ratios = [run["stack"][unit] / run["Jaeger"][unit] for run in by_run]
                each = ", ".join(f"{ratio:.2f}" for ratio in ratios)
                cells.append(f"ratio {statistics.median(ratios):.2f} ({each})")
            print(f"  {row:<16}{unit:<8}", *cells, sep="   ", flush=True)


def compare(workload: Workload | Recording, options: argparse.Namespace) -> None:
    bodies = [body for body, _ in workload.requests(options.spans)]
    with ExitStack() as running:
        servers = {"stack": running.enter_context(running_stack())}
        if options.jaeger:
            servers["Jaeger"] = running.enter_context(running_jaeger(options.jaeger))
        for server in servers.values():
            requests = (HttpSender.encode(b, workload.content_type) for b in bodies)
            send_all(server, requests, 4)
            cpu_when_idle_s(server.pid)
        # Otherwise the evaluator's next round would compete with the queries to both servers.
        await_evaluation(servers["stack"])
        cpu_when_idle_s(servers["stack"].pid)
        report(servers, bodies, options.runs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("workloads", nargs="*", help="recorded, wide or both")
    parser.add_argument("--spans", type=int, default=400_000)
    parser.add_argument("--jaeger", default=shutil.which("jaeger"), metavar="BINARY")
    parser.add_argument("--runs", type=int, default=3, help="runs per median")
    add_recording_option(parser)
    options = parser.parse_args()
    recording = chosen_recording(options)
    workloads: dict[str, Workload | Recording] = {"recorded": recording, "wide": WIDE}
    if unknown := set(options.workloads) - set(workloads):
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}")
    for name in options.workloads or workloads:
        print(f"{name}: {options.spans:,} spans")
        compare(workloads[name], options)


if __name__ == "__main__":
    main()
