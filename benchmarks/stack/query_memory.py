"""Peak memory of the stack under its heaviest queries: `python -m benchmarks.stack.query_memory`.

Each scenario starts a new stack, sends it spans and then runs its queries in order, so
a figure includes the caches and the unreleased memory of the earlier steps. A figure is
the peak resident memory (``VmHWM``) during one step, in units of 10**6 bytes.
"""

import argparse
import random
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from benchmarks.support.servers import Server, cpu_s, cpu_when_idle_s, running_stack
from benchmarks.support.workloads import (
    CLIENT,
    SERVICES,
    Recording,
    Span,
    Workload,
    protobuf_request,
    protobuf_span,
)

TRACE_ID = b"\x07" * 16
TRACE = TRACE_ID.hex()
COMPARE = f"/api/zs/compare?selection={quote('{ status = error }')}"
EVER = "query.startTimeMin=2020-01-01T00:00:00Z&query.startTimeMax=2099-01-01T00:00:00Z"


class Scenario(NamedTuple):
    requests: Callable[[], Iterable[bytes]]
    steps: dict[str, list[str]]
    """The paths that each step requests concurrently."""


def batches(service: str, spans: Iterator[Span], size: int) -> Iterator[bytes]:
    while batch := list(islice(spans, size)):
        yield protobuf_request({"service.name": service}, [*map(protobuf_span, batch)])


def large_trace(count: int = 1_000_000, *, fails: bool = False) -> Iterator[bytes]:
    """Yield a root with `count` - 1 consecutive children, all on its critical path.

    If it `fails`, the root and one in a thousand children have an error.
    """
    first_ns, root_id = time.time_ns() - 120 * 10**9, (1).to_bytes(8)
    spans = (
        Span(
            TRACE_ID,
            (number + 1).to_bytes(8),
            root_id if number else b"",
            "step",
            CLIENT,
            first_ns + number * 1000,
            first_ns + (number or count) * 1000 + 900,
            {"item": number, "stage": "load"},
            is_error=fails and number % 1000 == 0,
        )
        for number in range(count)
    )
    return batches("batch", spans, 10_000)


def prompts(trace_id: bytes = b"", count: int = 3_400) -> Iterator[bytes]:
    """Yield calls of a language model with prompts of 20 to 200 KB."""
    rng, first_ns = random.Random(1), time.time_ns() - 1800 * 10**9
    words = [rng.randbytes(rng.randint(1, 5)).hex() for _ in range(5_000)]
    text = " ".join(rng.choices(words, k=1_000_000))

    def excerpt(size: int) -> str:
        start = rng.randrange(len(text) - size)
        return text[start : start + size]

    spans = (
        Span(
            trace_id or rng.randbytes(16),
            rng.randbytes(8),
            b"",
            "chat",
            CLIENT,
            first_ns + number * 10**8,
            first_ns + number * 10**8 + rng.randint(1, 20) * 10**9,
            {
                "gen_ai.request.model": "model-1",
                "gen_ai.input.messages": excerpt(rng.randint(20_000, 200_000)),
                "gen_ai.output.messages": excerpt(2_000),
            },
            is_error=number % 50 == 0,
        )
        for number in range(count)
    )
    return batches("assistant", spans, 10)


def wide_spans() -> Iterator[bytes]:
    workload = Workload(is_wide=True, request_spans=500)
    return (body for body, _ in workload.requests(300_000))


def busy_store() -> Iterator[bytes]:
    yield from (body for body, _ in Recording().requests(400_000))
    yield from wide_spans()


def large_trace_in_busy_store() -> Iterator[bytes]:
    yield from large_trace()
    yield from busy_store()


FILL_CACHES = {
    f"{view}, 1 h": [f"/api/zs/{view}?since=1h"]
    for view in ("incidents", "findings", "errors", "service-graph", "operations")
} | {"search, 1,500 traces": ["/api/traces?limit=1500&tag=span.kind:server"]}

LARGE_TRACE = {
    "search": ["/api/traces?service=batch"],
    "summaries": [f"/api/v3/trace-summaries?query.serviceName=batch&{EVER}"],
    **{
        view.partition("?")[0]: [f"/api/zs/traces/{TRACE}/{view}"]
        for view in (
            *("outline", "critical-path?form=columns", "findings", "error-origin"),
            *("conversation", "mentions?text=load", "values?of=span.item"),
        )
    },
    "4 views at once": [
        f"/api/zs/traces/{TRACE}/{view}"
        for view in ("outline", "findings", "error-origin", "values?of=span.item")
    ],
    "task, job, links": [f"/api/zs/{v}/{TRACE}" for v in ("tasks", "jobs", "links")],
    "by id, Jaeger v1": [f"/api/traces/{TRACE}"],
    "by id, Jaeger v3": [f"/api/v3/traces/{TRACE}"],
    "by id, Tempo": [f"/tempo/api/v2/traces/{TRACE}"],
}

CONCURRENT = {
    "64 queries": [COMPARE, f"/api/traces?service={SERVICES[1]}&limit=1500"] * 32
}

SCENARIOS = {
    "trace": Scenario(partial(large_trace, fails=True), LARGE_TRACE),
    "prompts": Scenario(
        prompts,
        {
            "compare": [COMPARE],
            "search, 100 traces": ["/api/traces?service=assistant&limit=100"],
            "search, 1,500 traces": ["/api/traces?service=assistant&limit=1500"],
            "span search": [f"/api/zs/spans?{EVER}"],
        },
    ),
    "conversation": Scenario(
        partial(prompts, TRACE_ID),
        {
            "outline": [f"/api/zs/traces/{TRACE}/outline"],
            "by id, Jaeger v1": [f"/api/traces/{TRACE}"],
            "by id, Tempo": [f"/tempo/api/v2/traces/{TRACE}"],
        },
    ),
    "concurrent": Scenario(wide_spans, CONCURRENT),
    "full-caches": Scenario(
        large_trace_in_busy_store, FILL_CACHES | LARGE_TRACE | CONCURRENT
    ),
}


def fetch(
    request: str | urllib.request.Request, max_mib: int | None = None
) -> tuple[int, int]:
    """Return the status and the size of the response."""
    try:
        response = urllib.request.urlopen(request)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        parts = iter(lambda: response.read(2**20), b"")
        return response.status, sum(map(len, islice(parts, max_mib)))


def export(server: Server, body: bytes) -> None:
    url = f"http://127.0.0.1:{server.otlp_http_port}/v1/traces"
    headers = {"Content-Type": "application/x-protobuf"}
    while (status := fetch(urllib.request.Request(url, body, headers))[0]) != 200:
        if status not in (429, 503):
            raise SystemExit(f"export failed with status {status}")
        time.sleep(0.3)


def report(server: Server, step: str, details: str = "") -> None:
    """Print the peak since the last call."""
    status = Path(f"/proc/{server.pid}/status").read_text()
    peak_mb = int(status.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6
    Path(f"/proc/{server.pid}/clear_refs").write_text("5")
    print(f"  {step:<22}{peak_mb:5.0f} MB   {details}", flush=True)


def query(server: Server, step: str, paths: list[str], max_mib: int | None) -> None:
    before_s = cpu_s(server.pid)
    with ThreadPoolExecutor(len(paths)) as threads:
        responses = list(
            threads.map(lambda p: fetch(server.query_url + p, max_mib), paths)
        )
    used_s = cpu_when_idle_s(server.pid) - before_s
    statuses = dict(Counter(status for status, _ in responses))
    sent_mb = sum(size for _, size in responses) / 1e6
    report(server, step, f"{used_s:5.1f} s CPU, {sent_mb:.0f} MB sent, {statuses}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("scenarios", nargs="*", help=f"any of {', '.join(SCENARIOS)}")
    parser.add_argument("--max-mib", type=int, help="read only this much of a response")
    options = parser.parse_args()
    if unknown := set(options.scenarios) - set(SCENARIOS):
        parser.error(f"unknown scenarios: {', '.join(sorted(unknown))}")
    for name in options.scenarios or SCENARIOS:
        print(name)
        with running_stack() as server:
            report(server, "start")
            for body in SCENARIOS[name].requests():
                export(server, body)
            cpu_when_idle_s(server.pid)
            report(server, "ingest")
            for step, paths in SCENARIOS[name].steps.items():
                query(server, step, paths, options.max_mib)


if __name__ == "__main__":
    main()
