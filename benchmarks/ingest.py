"""Durable OTLP/HTTP ingest throughput: `python benchmarks/ingest.py`.

`CONNECTIONS` senders in this process export to one stack process. A batch has `BATCH_SPANS`
spans with 8 attributes, two of them unique per span, and is acknowledged after fdatasync.
CPU is the stack's user and system time until its segments are written. The senders share
the machine with the stack, which lowers spans/s.

CPU times vary between machines and runs, so each row also gives the ratio to the time that
the protobuf library needs just to parse the same requests, measured in the same run.
"""

import gzip
import http.client
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    encode_protobuf,
    resource_spans_to_json,
)

BATCH_SPANS = 512
PAYLOADS = 160
"""More than fit in a segment, so that no segment repeats the unique attributes."""

CONNECTIONS = 4
RUN_S = 5.0
WARM_UP_S = 3.0
"""Covers the first segment, whose write imports some libraries."""

PROTOBUF = "application/x-protobuf"

REQUESTS = 1_000
"""Requests per measurement. They are prepared in advance, each with new trace ids."""

MARK = b"benchm"
"""The start of every trace id, which is replaced so that no span is dropped as a copy."""

Sample = tuple[int, list[float]]
Compressor = Callable[[bytes], bytes]
Encoding = tuple[list[bytes], dict[str, str]]
"""The request bodies and their headers."""

numbers = itertools.count(1)


def make_batch(seed: int) -> list[ResourceSpans]:
    """Return a batch of traces with 8 spans each."""
    spans = []
    for number in range(BATCH_SPANS):
        span = seed * BATCH_SPANS + number
        trace = span // 8 + 1
        start_ns = time.time_ns()
        parent = (span - 1).to_bytes(8, "big") if number % 8 > 1 else b""
        spans.append(
            Span(
                trace_id=MARK
                + (trace * 0x9E3779B97F4A7C15 % 2**80).to_bytes(10, "big"),
                span_id=(span + 1).to_bytes(8, "big"),
                parent_span_id=parent,
                name=f"operation-{number % 19}",
                kind=1 + number % 5,
                start_ns=start_ns,
                end_ns=start_ns + 1_000_000 + span % 77_777,
                attributes=(
                    ("request.id", f"{span * 0x9E3779B97F4A7C15 % 2**64:016x}"),
                    ("queue.wait_ms", span / 7),
                    ("user.id", f"user-{span * 7919 % 10_000}"),
                    ("network.peer.port", 1024 + span * 31 % 28_000),
                    ("http.request.method", "GET"),
                    ("http.response.status_code", 200),
                    ("url.path", f"/api/v1/{number % 19}"),
                    ("cache.hit", number % 2 == 0),
                ),
            )
        )
    resource = Resource((("service.name", f"service-{seed % 5}"),))
    return [ResourceSpans(resource, (ScopeSpans(Scope("bench", "1"), tuple(spans)),))]


def encoded(
    payloads: list[bytes], encode: Compressor, headers: dict[str, str]
) -> Encoding:
    """Return `REQUESTS` requests with distinct spans."""
    bodies = []
    for payload in itertools.islice(itertools.cycle(payloads), REQUESTS):
        old, new = MARK, next(numbers).to_bytes(len(MARK), "big")
        if headers["Content-Type"] != PROTOBUF:
            old, new = old.hex().encode(), new.hex().encode()
        bodies.append(encode(payload.replace(old, new)))
    return bodies, headers


def send(port: int, encoding: Encoding, first: int, run_s: float) -> Sample:
    """Send for up to `run_s` seconds; return the request count and the latencies in ms."""
    bodies, headers = encoding
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    end = time.perf_counter() + run_s
    latencies_ms = []
    sent = 0
    for body in bodies[first::CONNECTIONS]:
        if (started := time.perf_counter()) >= end:
            break
        connection.request("POST", "/v1/traces", body, headers)
        response = connection.getresponse()
        response.read()
        if response.status != http.client.OK:
            raise SystemExit(f"export failed with HTTP {response.status}")
        latencies_ms.append((time.perf_counter() - started) * 1e3)
        sent += 1
    connection.close()
    return sent, latencies_ms


def cpu_s(pid: int) -> float:
    """Return the CPU seconds that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def cpu_when_idle_s(pid: int) -> float:
    """Wait until a process is idle and return its CPU seconds."""
    before_s = -1.0
    while (used_s := cpu_s(pid)) > before_s:
        before_s = used_s
        time.sleep(0.5)
    return used_s


def reference_us(bodies: list[bytes]) -> float:
    """Return the CPU time that the protobuf library needs to parse one span."""
    started_s = time.thread_time()
    for body in bodies:
        ExportTraceServiceRequest.FromString(body)
    return (time.thread_time() - started_s) * 1e6 / (len(bodies) * BATCH_SPANS)


def measure(ready: dict[str, str], encoding: Encoding, protobuf: list[bytes]) -> str:
    """Return the cells of one row of the table."""
    port, pid = int(ready["otlp_http"].rpartition(":")[2]), int(ready["pid"])
    samples: list[Sample] = []
    threads = [
        threading.Thread(
            target=lambda index=index: samples.append(
                send(port, encoding, index, RUN_S)
            )
        )
        for index in range(CONNECTIONS)
    ]
    reference = [reference_us(protobuf)]
    before_s, started = cpu_when_idle_s(pid), time.perf_counter()
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    took_s = time.perf_counter() - started
    spans = sum(count for count, _ in samples) * BATCH_SPANS
    used_us = (cpu_when_idle_s(pid) - before_s) * 1e6 / spans
    ratio = used_us / statistics.mean([*reference, reference_us(protobuf)])
    latencies_ms = sorted(latency for _, latencies in samples for latency in latencies)
    p50 = statistics.median(latencies_ms)
    p99 = latencies_ms[int(len(latencies_ms) * 0.99)]
    return f"{spans / took_s:>9,.0f} {used_us:>12.1f} {ratio:>10.1f} {p50:>8.1f} {p99:>8.1f}"


@contextmanager
def running_stack(**variables: str) -> Iterator[dict[str, str]]:
    """Run a stack with an empty store; yield its readiness message."""
    with tempfile.TemporaryDirectory() as data:
        ports = ["--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"]
        with subprocess.Popen(
            [sys.executable, "-m", "zerostate.stack", "--data", data, *ports],
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, **variables},
        ) as stack:
            if stack.stdout is None:
                raise SystemExit("cannot read the stack's standard output")
            yield json.loads(stack.stdout.readline())
            stack.terminate()


def main() -> None:
    """Measure each encoding, with and without compiled modules."""
    batches = [make_batch(seed) for seed in range(PAYLOADS)]
    protobuf = [encode_protobuf(batch) for batch in batches]
    json_bodies = [
        json.dumps(resource_spans_to_json(batch)).encode() for batch in batches
    ]
    json_type = "application/json"
    compress = partial(gzip.compress, compresslevel=6)
    warm_up = encoded(protobuf, bytes, {"Content-Type": PROTOBUF})
    encodings = {
        "protobuf": encoded(protobuf, bytes, {"Content-Type": PROTOBUF}),
        "protobuf, gzip": encoded(
            protobuf,
            compress,
            {"Content-Type": PROTOBUF, "Content-Encoding": "gzip"},
        ),
        "JSON, gzip": encoded(
            json_bodies,
            compress,
            {"Content-Type": json_type, "Content-Encoding": "gzip"},
        ),
    }
    for variant, variable in {"compiled": "1", "plain Python": "0"}.items():
        print(
            f"{variant:<16} {'spans/s':>9} {'cpu us/span':>12} {'x protobuf':>10}"
            f" {'p50 ms':>8} {'p99 ms':>8}"
        )
        with running_stack(ZEROSTATE_COMPILED=variable) as ready:
            send(
                int(ready["otlp_http"].rpartition(":")[2]),
                warm_up,
                0,
                WARM_UP_S,
            )
            for name, encoding in encodings.items():
                print(f"  {name:<14} {measure(ready, encoding, protobuf)}", flush=True)


if __name__ == "__main__":
    main()
