"""The search behind a service's error figure, for rare failures without an error status.

    python -m benchmarks.stack.failure_search [--against CHECKOUT] [--spans 1000000]

Each stack receives the same hour of a Spring Boot service, which records HTTP 500 only in an
attribute. The search is the one that the stack's own figure links to.
"""

import argparse
import json
import random
import statistics
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from benchmarks.support.incident_api import TIMEOUT_S, await_evaluation, export
from benchmarks.support.servers import Server, cpu_s, cpu_when_idle_s, running_stack
from benchmarks.support.workloads import Span, protobuf_request, protobuf_span

FAILURES = 15
QUERIES = 4
"""The statements of each request."""
EXPORT_REQUESTS = 400
HOUR_NS = 3600 * 10**9
ROUNDS = 5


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


def search_s(server: Server, query: str, times_s: dict[str, int]) -> float:
    before_s = time.perf_counter()
    traces = get(server, "/tempo/api/search", q=query, limit=20, **times_s)["traces"]
    if len(traces) != FAILURES:
        raise SystemExit(f"{query} found {len(traces)} of {FAILURES} failures")
    return time.perf_counter() - before_s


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
    rounds = [
        [search_s(*pair, times_s) for pair in zip(servers, queries, strict=True)]
        for _ in range(1 + ROUNDS)
    ]
    report("first search", rounds[0], "s")
    medians_s = list(map(statistics.median, zip(*rounds[1:], strict=True)))
    report("repeated search", medians_s, "s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--spans", type=int, default=1_000_000)
    arguments = parser.parse_args()
    checkouts = [None, *filter(None, [arguments.against])]
    with ExitStack() as cleanup:
        servers = [cleanup.enter_context(running_stack(each)) for each in checkouts]
        measure(servers, arguments.spans)


if __name__ == "__main__":
    main()
