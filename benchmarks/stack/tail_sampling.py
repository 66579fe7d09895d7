"""CPU overhead of tail sampling: `python -m benchmarks.stack.tail_sampling`.

Three stacks receive `SPANS_PER_S` in alternation, and evaluate no incidents. The first has
no sampler, the second samples failed and slow traces and 10% of the rest, and the third
buffers and then samples everything.

Each trace has 8 spans, and 1 in 64 has an error. CPU time is the stack's, until every
trace is decided and written; ratios are to the first stack in the same round. Finally, a
sample of the failed traces is checked for completeness.
"""

import http.client
import itertools
import json
import random
import statistics
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np

from benchmarks.support.batches import BATCH_SPANS, PROTOBUF, make_batch
from benchmarks.support.servers import (
    INGESTION_ONLY,
    Server,
    cpu_when_idle_s,
    running_stack,
)
from zerostate.stack.otlp import ResourceSpans, Status, StatusCode, encode_protobuf
from zerostate.stack.pipelines.span_batch import SpanBatch

SPANS_PER_S = 100_000
CONNECTIONS = 32
ROUNDS = 3
ROUND_S = 3.0
WAIT_S = 2
TRACE_SPANS = 8
CHECKED_TRACES = 100

CONFIGURATION = """
receivers: {otlp: }
processors:
  tail_sampling:
    decision_wait: %ds
    num_traces: 1_000_000
    policies: [%s]
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [tail_sampling], exporters: [zerostate]}
"""

SELECTIVE_POLICIES = """
      {name: errors, type: status_code, status_code: {status_codes: [ERROR]}},
      {name: slow, type: latency, latency: {threshold_ms: 1000}},
      {name: others, type: probabilistic, probabilistic: {sampling_percentage: 10}}
"""
KEEP_ALL_POLICY = "{name: all, type: always_sample}"

numbers = itertools.count(1)


class Requests:
    """Request templates whose trace ids are replaced on each use."""

    def __init__(self) -> None:
        self._bodies = []
        for seed in range(40):
            body = encode_protobuf(with_error(make_batch(seed)))
            spans, _ = SpanBatch.decode(body)
            offsets = spans.spans.trace_id[:, None] + np.arange(8)
            self._bodies.append((np.frombuffer(body, np.uint8), offsets))

    def next(self) -> tuple[bytes, str]:
        """Return a request with new trace ids, and the id of its failed trace."""
        number = next(numbers)
        body, offsets = self._bodies[number % len(self._bodies)]
        new = body.copy()
        key = np.frombuffer(
            (number * 0x9E3779B97F4A7C15 % 2**64).to_bytes(8, "big"), np.uint8
        )
        new[offsets] ^= key
        failed = new[offsets[0, 0] : offsets[0, 0] + 16].tobytes().hex()
        return new.tobytes(), failed


def with_error(batch: list[ResourceSpans]) -> list[ResourceSpans]:
    """Return a batch in which the first span has failed."""
    [resource_spans] = batch
    [scope_spans] = resource_spans.scope_spans
    first = replace(scope_spans.spans[0], status=Status("", StatusCode.ERROR))
    scope_spans = replace(scope_spans, spans=(first, *scope_spans.spans[1:]))
    return [replace(resource_spans, scope_spans=(scope_spans,))]


def send(port: int, requests: Requests, spans_per_s: float) -> list[str]:
    """Send at a constant rate for `ROUND_S`; return each request's failed trace id."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    started = time.perf_counter()
    failed: list[str] = []
    while (now := time.perf_counter()) < started + ROUND_S:
        early_s = started + len(failed) * BATCH_SPANS / spans_per_s - now
        if early_s > 0:
            time.sleep(early_s)
        body, trace_id = requests.next()
        connection.request("POST", "/v1/traces", body, {"Content-Type": PROTOBUF})
        response = connection.getresponse()
        response.read()
        if response.status != http.client.OK:
            raise SystemExit(f"export failed with HTTP {response.status}")
        failed.append(trace_id)
    connection.close()
    return failed


def measure(stack: Server, requests: Requests) -> tuple[float, float, list[str]]:
    """Return spans per second, CPU microseconds per span, and the failed trace ids."""
    port, pid = stack.otlp_http_port, stack.pid
    failed: list[str] = []
    threads = [
        threading.Thread(
            target=lambda: failed.extend(
                send(port, requests, SPANS_PER_S / CONNECTIONS)
            )
        )
        for _ in range(CONNECTIONS)
    ]
    before_s = cpu_when_idle_s(pid)
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    time.sleep(WAIT_S + 1.5)
    used_s = cpu_when_idle_s(pid) - before_s
    spans = len(failed) * BATCH_SPANS
    return spans / ROUND_S, used_s * 1e6 / spans, failed


def incomplete(stack: Server, failed: list[str]) -> int:
    """Count the incomplete traces in a random sample of `failed`."""
    count = 0
    for trace_id in random.sample(failed, CHECKED_TRACES):
        with urllib.request.urlopen(
            f"{stack.query_url}/api/traces/{trace_id}"
        ) as response:
            [trace] = json.load(response)["data"]
        count += len(trace["spans"]) != TRACE_SPANS
    return count


def peak_mib(pid: int) -> int:
    """Return the peak resident memory of a process."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) // 1024


def stacks(resources: ExitStack) -> Iterator[tuple[str, Server]]:
    directory = Path(resources.enter_context(tempfile.TemporaryDirectory()))
    launch = partial(running_stack, entry=INGESTION_ONLY)
    yield "all stored", resources.enter_context(launch())
    for name, policies in (
        ("some sampled", SELECTIVE_POLICIES),
        ("all sampled", KEEP_ALL_POLICY),
    ):
        path = directory / f"{name}.yaml"
        path.write_text(CONFIGURATION % (WAIT_S, policies))
        yield name, resources.enter_context(launch(ZEROSTATE_CONFIG=str(path)))


def main() -> None:
    requests = Requests()
    with ExitStack() as resources:
        running = dict(stacks(resources))
        results: dict[str, list[tuple[float, float, list[str]]]] = {
            name: [] for name in running
        }
        for _ in range(ROUNDS + 1):
            for name, stack in running.items():
                results[name].append(measure(stack, requests))
        print(
            f"{'':<12} {'spans/s':>9} {'cpu us/span':>12} {'ratio':>6} {'MiB':>5}"
            f" {'incomplete':>10}"
        )
        # The first round loads libraries.
        base = [used_us for _, used_us, _ in results["all stored"][1:]]
        for name, rounds in results.items():
            rates, used, failed = zip(*rounds[1:], strict=True)
            ratio = statistics.median(
                cost / baseline for cost, baseline in zip(used, base, strict=True)
            )
            print(
                f"{name:<12} {statistics.median(rates):>9,.0f} {statistics.median(used):>12.1f}"
                f" {ratio:>6.2f} {peak_mib(running[name].pid):>5}"
                f" {incomplete(running[name], list(itertools.chain(*failed))):>10}"
            )


if __name__ == "__main__":
    sys.exit(main())
