"""Ingest from many concurrent services.

    python -m benchmarks.stack.many_clients [SERVICES] [SPANS_PER_BATCH] [SECONDS]
    python -m benchmarks.stack.many_clients burst [ROW...]

Each service has a persistent connection and sends a batch every `PERIOD_S` seconds, the SDK
default. Like an SDK, it retries after a rejection or a disconnect; when the export
times out, its spans count as lost. The query API is polled once a second meanwhile. All
services run in this process, which shares the machine with the stack.

With ``burst``, senders export very large requests at once and retry until all are stored.
Each row starts a new stack and reports its peak resident memory (``VmHWM``).
"""

import asyncio
import gzip
import json
import os
import random
import resource
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import grpc
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from benchmarks.support.batches import PROTOBUF, make_batch
from benchmarks.support.senders import GRPC_HEADERS
from benchmarks.support.servers import Server, cpu_s, cpu_when_idle_s, running_stack
from zerostate.stack.otlp import encode_protobuf

SERVICES = 2000
BATCH_SPANS = 20
RUN_S = 30.0
PERIOD_S = 5.0
EXPORT_TIMEOUT_S = 10.0
"""Default export timeout of the SDKs, including retries."""

MARK = b"\x5a" * 8
"""Placeholder in trace ids that is made unique for each batch."""

BURSTS = {
    "http-gzip": (48, 48, 16_000_000),
    "grpc-gzip": (48, 48, 16_000_000),
    "grpc": (48, 48, 16_000_000),
    "grpc-gzip-collector": (10, 20, 10_600_000),
}
"""The senders, requests and bytes per request of each row. A Collector has ten senders."""

BURST_SPAN_BYTES = 1300
BURST_TIMEOUT_S = 120


class Fleet:
    """The request template and the counters that all services share."""

    def __init__(self, port: int, spans: int) -> None:
        self.port = port
        self.spans = spans
        self.sent = 0
        self.acknowledged = 0
        self.errors: Counter[str] = Counter()
        self.latencies_ms: list[float] = []
        self._body = _body(spans)
        head = (
            f"POST /v1/traces HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n"
            f"Content-Type: {PROTOBUF}\r\nContent-Length: {len(self._body)}\r\n\r\n"
        )
        self._head = head.encode()

    def request(self) -> bytes:
        """Return the next HTTP request, with unique trace ids."""
        self.sent += 1
        return self._head + self._body.replace(MARK, self.sent.to_bytes(8, "big"))


class Service:
    """One traced service."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def run(self, first_s: float, end_s: float) -> None:
        """Send a batch every period, the first at `first_s` on the loop's clock."""
        loop = asyncio.get_running_loop()
        due_s = first_s
        while due_s < end_s:
            await asyncio.sleep(due_s - loop.time())
            await self._export(self._fleet.request())
            due_s = max(due_s + PERIOD_S, loop.time())
        self._disconnect()

    async def _export(self, request: bytes) -> None:
        fleet, started = self._fleet, time.perf_counter()
        backoff_s = 1.0
        try:
            async with asyncio.timeout(EXPORT_TIMEOUT_S):
                while (problem := await self._attempt(request)) is not None:
                    fleet.errors[problem] += 1
                    await asyncio.sleep(backoff_s)
                    backoff_s *= 2
        except TimeoutError:
            fleet.errors["timed out"] += 1
            self._disconnect()
            return
        fleet.acknowledged += 1
        fleet.latencies_ms.append((time.perf_counter() - started) * 1e3)

    async def _attempt(self, request: bytes) -> str | None:
        """Send the request once; return the error, or None on success."""
        try:
            if self._streams is None:
                self._streams = await asyncio.open_connection(
                    "127.0.0.1", self._fleet.port
                )
            reader, writer = self._streams
            writer.write(request)
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            await reader.readexactly(
                int(head.partition(b"content-length: ")[2].split()[0])
            )
        except (OSError, asyncio.IncompleteReadError) as error:
            self._disconnect()
            return type(error).__name__
        if b"connection: close" in head:
            self._disconnect()
        status = head.split()[1].decode()
        return None if status == "200" else status

    def _disconnect(self) -> None:
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None


def _body(spans: int) -> bytes:
    """Return one trace of `spans` spans as an export request."""
    (group,) = make_batch(1)
    (scope,) = group.scope_spans
    selected = tuple(
        replace(span, trace_id=MARK + b"benchmrk") for span in scope.spans[:spans]
    )
    return encode_protobuf(
        [replace(group, scope_spans=(replace(scope, spans=selected),))]
    )


class UiClient:
    """A client that polls the query API and the health check."""

    def __init__(self, ready: dict[str, str]) -> None:
        self._urls = (
            f"{ready['ui']}/api/services",
            f"{ready['otlp_http']}/healthz",
        )
        self.latencies_ms: list[float] = []

    async def run(self) -> None:
        while True:
            for url in self._urls:
                started = time.perf_counter()
                await asyncio.to_thread(get, url)
                self.latencies_ms.append((time.perf_counter() - started) * 1e3)
            await asyncio.sleep(1)


def get(url: str) -> dict:
    with urllib.request.urlopen(url, timeout=EXPORT_TIMEOUT_S) as response:
        return json.load(response)


async def load(ready: dict[str, str], services: int, spans: int, run_s: float) -> None:
    """Run all services and report the outcome."""
    fleet = Fleet(int(ready["otlp_http"].rpartition(":")[2]), spans)
    ui_client = UiClient(ready)
    loop = asyncio.get_running_loop()
    before_s, started_s = cpu_s(int(ready["pid"])), loop.time()
    polling = asyncio.create_task(ui_client.run())
    async with asyncio.TaskGroup() as tasks:
        for number in range(services):
            first_s = started_s + PERIOD_S * number / services
            tasks.create_task(Service(fleet).run(first_s, started_s + run_s))
    took_s = loop.time() - started_s
    used_s = cpu_s(int(ready["pid"])) - before_s
    polling.cancel()
    await asyncio.wait([polling])
    ledger = await asyncio.to_thread(get, f"{ready['ui']}/api/zs/ledger")
    report(fleet, ui_client, ledger, took_s, used_s)


def report(
    fleet: Fleet, ui_client: UiClient, ledger: dict, took_s: float, used_s: float
) -> None:
    sent = fleet.sent * fleet.spans
    acknowledged = fleet.acknowledged * fleet.spans
    stored = ledger["store"]["spans"] + ledger["store"]["retiredSpans"]
    print(f"sent        {sent:>9,} spans in {fleet.sent:,} batches, {took_s:.0f} s")
    print(f"stored      {stored:>9,} (including duplicates from retries)")
    print(f"lost        {sent - acknowledged:>9,}")
    print(f"errors      {dict(fleet.errors) or 'none'}")
    print(f"exports     {quantiles(fleet.latencies_ms)}")
    print(f"queries     {quantiles(ui_client.latencies_ms)}")
    print(
        f"stack       {used_s / took_s:.0%} of a core, {used_s / fleet.sent * 1e6:.0f} us "
        f"per batch, rejected {ledger['refusedRequests']}"
    )
    load = os.getloadavg()[0]
    print(f"machine     {os.cpu_count()} cores, load average {load:.0f}")
    if stored < acknowledged:
        raise SystemExit(f"{acknowledged - stored} acknowledged spans are missing")


def quantiles(latencies_ms: list[float]) -> str:
    """Format the median, 99th percentile and maximum."""
    ordered = sorted(latencies_ms)
    p99 = ordered[int(len(ordered) * 0.99)]
    return (
        f"p50 {statistics.median(ordered):.1f} ms, p99 {p99:.1f} ms, "
        f"max {ordered[-1]:.1f} ms"
    )


def burst(row: str) -> None:
    """Send the requests of a row of `BURSTS` and report the stack's peak memory."""
    senders, requests, request_bytes = BURSTS[row]
    spans = request_bytes // BURST_SPAN_BYTES
    template = _large_body(spans)
    bodies = [template.replace(MARK, os.urandom(8)) for _ in range(requests)]
    if row == "http-gzip":
        bodies = [gzip.compress(body, 1) for body in bodies]
    export = _export_http if row == "http-gzip" else _export_grpc
    with running_stack() as stack, ThreadPoolExecutor(senders) as pool:
        before_s, started_s = cpu_s(stack.pid), time.perf_counter()

        def send(body: bytes) -> None:
            while not export(stack, body, is_gzip="gzip" in row):
                if time.perf_counter() > started_s + BURST_TIMEOUT_S:
                    raise SystemExit(f"not stored within {BURST_TIMEOUT_S} s")
                time.sleep(random.uniform(1, 5))

        list(pool.map(send, bodies))
        took_s = time.perf_counter() - started_s
        used_s = cpu_when_idle_s(stack.pid) - before_s
        status = Path(f"/proc/{stack.pid}/status").read_text()
        ledger = get(f"{stack.query_url}/api/zs/ledger")
    peak_mb = int(status.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6
    print(
        f"{row:<20} peak {peak_mb:>5,.0f} MB, {took_s:.0f} s, {used_s:.1f} s of CPU, "
        f"rejected {ledger['refusedRequests']}"
    )
    if (stored := ledger["store"]["spans"]) != requests * spans:
        raise SystemExit(f"stored {stored} of {requests * spans} spans")


def _large_body(count: int) -> bytes:
    """Return a request of `count` spans, each with a distinct, compressible value."""
    request, now_ns = ExportTraceServiceRequest(), time.time_ns()
    spans = request.resource_spans.add().scope_spans.add().spans
    for _ in range(count):
        span = spans.add(
            trace_id=MARK + os.urandom(8),
            span_id=os.urandom(8),
            name="query",
            start_time_unix_nano=now_ns,
            end_time_unix_nano=now_ns + 10**6,
        )
        value = span.attributes.add(key="db.query.text").value
        value.string_value = os.urandom(30).hex() * 20
    return request.SerializeToString()


def _export_http(stack: Server, body: bytes, *, is_gzip: bool) -> bool:
    """Return whether the request was stored, or False after a retryable error."""
    url = f"http://127.0.0.1:{stack.otlp_http_port}/v1/traces"
    coding = "gzip" if is_gzip else "identity"
    headers = {"Content-Type": PROTOBUF, "Content-Encoding": coding}
    try:
        urllib.request.urlopen(urllib.request.Request(url, body, headers)).close()
    except urllib.error.HTTPError as error:
        if error.code != 503:
            raise
        return False
    return True


def _export_grpc(stack: Server, body: bytes, *, is_gzip: bool) -> bool:
    """Like `_export_http`, on a connection of its own."""
    with grpc.insecure_channel(
        f"127.0.0.1:{stack.otlp_grpc_port}",
        [("grpc.use_local_subchannel_pool", 1)],
        grpc.Compression.Gzip if is_gzip else None,
    ) as channel:
        try:
            channel.unary_unary(GRPC_HEADERS[b":path"].decode())(body)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.UNAVAILABLE:
                raise
            return False
    return True


def main() -> None:
    if sys.argv[1:2] == ["burst"]:
        for row in sys.argv[2:] or BURSTS:
            burst(row)
        return
    arguments = [float(argument) for argument in sys.argv[1:]]
    defaults = (SERVICES, BATCH_SPANS, RUN_S)
    services, spans, run_s = (*arguments, *defaults[len(arguments) :])
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with tempfile.TemporaryDirectory() as data:
        ports = ["--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"]
        command = [sys.executable, "-m", "zerostate.stack", "--data", data, *ports]
        # Linux schedules by session, so give the stack its own, as a service would
        # have.
        with subprocess.Popen(
            command, stdout=subprocess.PIPE, text=True, start_new_session=True
        ) as stack:
            if stack.stdout is None:
                raise SystemExit("cannot read the stack's standard output")
            ready = json.loads(stack.stdout.readline())
            try:
                asyncio.run(load(ready, int(services), int(spans), run_s))
            finally:
                stack.terminate()


if __name__ == "__main__":
    main()
