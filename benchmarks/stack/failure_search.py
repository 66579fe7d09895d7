"""The search behind a service's error figure, for rare failures without an error status.

    python -m benchmarks.stack.failure_search [--against CHECKOUT] [--spans 1000000]

Each stack receives the same hour of a Spring Boot service, which records HTTP 500 only in an
attribute. The search is the one that the stack's own figure links to.

    python -m benchmarks.stack.failure_search [--against CHECKOUT] --clickhouse

Measures ClickHouse's engine (chdb) instead, during the round of evaluation in the middle of a
slot of error groups. The stack samples so many spans, so it must search for such failures.
"""

import argparse
import json
import os
import random
import signal
import statistics
import time
import urllib.error
import urllib.parse
import urllib.request
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from http import HTTPStatus
from pathlib import Path

from benchmarks.support.incident_api import TIMEOUT_S, await_evaluation, export
from benchmarks.support.metered_clickhouse import Engine, running_engine
from benchmarks.support.servers import (
    INGESTION_ONLY,
    Server,
    cpu_s,
    cpu_when_idle_s,
    running_stack,
)
from benchmarks.support.steady_traffic import WORKLOAD
from benchmarks.support.workloads import (
    TRACE_SPANS,
    Span,
    protobuf_request,
    protobuf_span,
)

FAILURES = 15
QUERIES = 4
"""The statements of each request."""
EXPORT_REQUESTS = 400
HOUR_NS = 3600 * 10**9
ROUNDS = 5
ROUND_S = 30
SLOT_S = 600
SPANS_PER_S = 1_000
EXPORT_PODS = 25
MAX_ATTEMPTS = 3


def request_spans(rng: random.Random, start_ns: int, *, fails: bool) -> list[Span]:
    trace_id, span_id = rng.randbytes(16), rng.randbytes(8)
    route = f"/route{rng.randrange(20)}/{{id}}"
    attributes = {
        "method": "GET",
        "uri": route,
        "http.url": route.format(id=rng.randrange(10**6)),
        "status": "500" if fails else "200",
        "outcome": "SERVER_ERROR" if fails else "SUCCESS",
        "exception": "none",
    }
    spans = []
    end_ns = start_ns
    for number in range(QUERIES):
        times_ns = end_ns, end_ns + round(rng.lognormvariate(14, 0.5))
        query = {"jdbc.query[0]": f"SELECT * FROM table{number} WHERE id = ?"}
        spans.append(
            Span(trace_id, rng.randbytes(8), span_id, "query", 3, *times_ns, query)
        )
        end_ns = times_ns[1]
    name = f"http get {route}"
    return [*spans, Span(trace_id, span_id, b"", name, 2, start_ns, end_ns, attributes)]


def exports(span_count: int, first_ns: int) -> Iterator[bytes]:
    rng = random.Random(0)
    requests = span_count // (1 + QUERIES)
    failing = set(rng.sample(range(requests), FAILURES))
    for first in range(0, requests, EXPORT_REQUESTS):
        spans = [
            protobuf_span(span)
            for number in range(first, min(requests, first + EXPORT_REQUESTS))
            for span in request_spans(
                rng, first_ns + number * HOUR_NS // requests, fails=number in failing
            )
        ]
        yield protobuf_request({"service.name": "orders"}, spans)


def get(server: Server, path: str, **parameters: object) -> dict:
    url = f"{server.query_url}{path}?{urllib.parse.urlencode(parameters)}"
    with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
        return json.load(response)


def search_s(
    server: Server, query: str, times_s: dict[str, int]
) -> tuple[float, float]:
    """Return the wall time and the CPU time of a search."""
    before_s, used_s = time.perf_counter(), cpu_s(server.pid)
    traces = get(server, "/tempo/api/search", q=query, limit=20, **times_s)["traces"]
    if len(traces) != FAILURES:
        raise SystemExit(f"{query} found {len(traces)} of {FAILURES} failures")
    return time.perf_counter() - before_s, cpu_s(server.pid) - used_s


def report(label: str, values: list[float], unit: str) -> None:
    ratio = f"; ratio {values[0] / values[1]:.2f}" if values[1:] else ""
    print(f"{label}: {' and '.join(f'{each:,.2f}' for each in values)} {unit}{ratio}")


def measure(servers: list[Server], span_count: int) -> None:
    end_s = int(time.time()) // 60 * 60 - 120
    times_s = {"start": end_s - 3660, "end": end_s + 60}
    before_s = [cpu_when_idle_s(each.pid) for each in servers]
    for body in exports(span_count, end_s * 10**9 - HOUR_NS):
        for server in servers:
            export(server, "traces", body)
    queries = []
    for server in servers:
        await_evaluation(server)
        get(server, "/api/zs/errors", **times_s)
        [service] = get(server, "/api/zs/services", **times_s)["services"]
        queries.append(service["traces"]["failed"])
    for server in servers:
        cpu_when_idle_s(server.pid)
    used_s = [cpu_s(e.pid) - s for e, s in zip(servers, before_s, strict=True)]
    report("ingestion and evaluation", used_s, "s of CPU time")
    report("length of the query", list(map(len, queries)), "characters")
    measure_searches(servers, queries, times_s)


def measure_searches(
    servers: list[Server], queries: list[str], times_s: dict[str, int]
) -> None:
    rounds = [
        [search_s(*pair, times_s) for pair in zip(servers, queries, strict=True)]
        for _ in range(1 + ROUNDS)
    ]
    for at, unit in enumerate(("s", "s of CPU time")):
        first_s, *later_s = ([each[at] for each in results] for results in rounds)
        report("first search", first_s, unit)
        medians_s = list(map(statistics.median, zip(*later_s, strict=True)))
        report("repeated search", medians_s, unit)


def round_exports(first_s: int) -> list[bytes]:
    rng, by_pod = random.Random(first_s), defaultdict(list)
    traces = ROUND_S * SPANS_PER_S // TRACE_SPANS
    for number in range(traces):
        start_ns = first_s * 10**9 + number * ROUND_S * 10**9 // traces
        for pod, span in WORKLOAD.trace(rng, start_ns):
            by_pod[pod].append(protobuf_span(span))
    bodies = [protobuf_request(WORKLOAD.resource(n), e) for n, e in by_pod.items()]
    # Concatenated messages are one request, and each request is one insert.
    return [
        b"".join(bodies[at : at + EXPORT_PODS])
        for at in range(0, len(bodies), EXPORT_PODS)
    ]


def store_rounds(engine: Engine, times_s: range) -> None:
    with running_stack(entry=INGESTION_ONLY, ZEROSTATE_STORE=engine.url) as stack:
        for first_s in times_s[::ROUND_S]:
            for body in round_exports(first_s):
                export(stack, "traces", body)
        # This aggregates the rollups, which the stacks share.
        get(stack, "/api/zs/operations", start=times_s.start, end=times_s.stop + 60)


def await_error_groups(stack: Server, times_s: range) -> None:
    for _ in range(MAX_ATTEMPTS):
        try:
            get(stack, "/api/zs/errors", start=times_s.start, end=times_s.stop)
        except urllib.error.HTTPError as error:
            # Queries time out while the engine aggregates rollups.
            if error.code != HTTPStatus.SERVICE_UNAVAILABLE:
                raise
        else:
            return
    raise SystemExit("The error groups are unavailable; run this on idle cores.")


def evaluate_and_pause_s(engine: Engine, stack: Server, times_s: range) -> float:
    """Return the engine's CPU time for a stack to catch up. The stack is stopped afterwards."""
    before_s = engine.query_cpu_s()
    os.kill(stack.pid, signal.SIGCONT)
    await_evaluation(stack)
    await_error_groups(stack, times_s)
    cpu_when_idle_s(engine.pid)
    os.kill(stack.pid, signal.SIGSTOP)
    return engine.query_cpu_s() - before_s


def measure_clickhouse(checkouts: list[Path | None]) -> None:
    first_s = (int(time.time()) - SLOT_S) // SLOT_S * SLOT_S
    slot_s = range(first_s, first_s + SLOT_S)
    earlier_s = slot_s[: SLOT_S // 2 - ROUND_S]
    with ExitStack() as cleanup:
        engine = cleanup.enter_context(running_engine())
        store_rounds(engine, earlier_s)
        stacks = []
        for checkout in checkouts:
            running = running_stack(checkout, ZEROSTATE_STORE=engine.url)
            stacks.append(cleanup.enter_context(running))
            cleanup.callback(os.kill, stacks[-1].pid, signal.SIGCONT)
            evaluate_and_pause_s(engine, stacks[-1], slot_s)
        store_rounds(engine, range(earlier_s.stop, earlier_s.stop + ROUND_S))
        used_s = [evaluate_and_pause_s(engine, each, slot_s) for each in stacks]
    report("the queries of a round", used_s, "s of the engine's CPU time")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--spans", type=int, default=1_000_000)
    parser.add_argument("--clickhouse", action="store_true")
    arguments = parser.parse_args()
    checkouts = [None, *filter(None, [arguments.against])]
    if arguments.clickhouse:
        measure_clickhouse(checkouts)
        return
    with ExitStack() as cleanup:
        servers = [cleanup.enter_context(running_stack(each)) for each in checkouts]
        measure(servers, arguments.spans)


if __name__ == "__main__":
    main()
