"""A stack at a given rate: `python -m benchmarks.stack.capacity SPANS_PER_S [MINUTES]`.

20 services send wide spans in requests of about 512, and 300 log records per second and metrics.
Like an SDK, each retries a rejected export, and drops new ones while its queue is full. The
overview is open in headless Chromium. Halfway, a small service starts to fail.

With `--busy-engine N`, the store is ClickHouse's embedded engine, which shares one core with N
endless loops. The failure then starts five minutes before the end.

The rate is steady if no span was dropped and the stack gave no warning. Exits with 1 if the
stack exceeded its memory limit, lost an acknowledged span, or notified the outage too late.
"""

import argparse
import json
import math
import os
import random
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from queue import Full, Queue
from urllib.error import HTTPError
from urllib.request import urlopen

from playwright.sync_api import sync_playwright

from benchmarks.stack.soak import memory_mb
from benchmarks.stack.views import note_incident, send_requests
from benchmarks.support.incident_api import TIMEOUT_S, await_evaluation, export
from benchmarks.support.metered_clickhouse import running_engine
from benchmarks.support.observers import notifying_stack, open_overview
from benchmarks.support.servers import Server, cpu_s
from benchmarks.support.steady_traffic import json_request, metrics_of_pod
from benchmarks.support.workloads import (
    SERVICES,
    TRACE_SPANS,
    Template,
    Workload,
    protobuf_request,
    protobuf_span,
)
from zerostate.stack.otlp.column_decoder import decode_requests

WORKLOAD = Workload(is_wide=True, request_spans=512)
TEMPLATE_SPANS = WORKLOAD.request_spans * WORKLOAD.pods
QUEUED_REQUESTS = 4
"""The 2,048 spans that an SDK queues by default."""

RECORDS_PER_S = 300
FAILING = "checkout"
MAX_DELAY_S = 180
MAX_BUSY_DELAY_S = 300


def template_of(interval_s: float) -> Template:
    """Return one request of each service, with the traces of an interval."""
    rng, batches = random.Random(0), defaultdict(list)
    traces, first_ns = TEMPLATE_SPANS // TRACE_SPANS, time.time_ns()
    for number in range(traces):
        start_ns = first_ns + round(number * interval_s * 1e9 / traces)
        for pod, span in WORKLOAD.trace(rng, start_ns):
            batches[pod].append(protobuf_span(span))
    bodies = (protobuf_request(WORKLOAD.resource(n), e) for n, e in batches.items())
    return Template([part for body in bodies for part in decode_requests([body])[0]])


class Senders:
    def __init__(self, server: Server, spans_per_s: int) -> None:
        self._server = server
        self._interval_s = TEMPLATE_SPANS / spans_per_s
        self._template = template_of(self._interval_s)
        self._queues = [Queue(QUEUED_REQUESTS) for _ in SERVICES]
        self.stopped = threading.Event()
        self.acknowledged = [0] * len(SERVICES)
        self.dropped = 0

    def produce(self) -> None:
        # With the seed of the template, a mask would equal an id and turn it into zero.
        rng, due_s = random.Random(1), time.time()
        while not self.stopped.wait(due_s - time.time()):
            requests = self._template.copy(rng, round(due_s * 1e9))
            for queue, (body, count) in zip(self._queues, requests, strict=True):
                try:
                    queue.put_nowait((body, count))
                except Full:
                    self.dropped += count
            due_s += self._interval_s
        for queue in self._queues:
            queue.put(None)

    def send_spans(self, service: int) -> None:
        for body, count in iter(self._queues[service].get, None):
            export(self._server, "traces", body)
            self.acknowledged[service] += count

    def send_outage(self, fault_s: int) -> None:
        sent_s = int(time.time())
        while not self.stopped.wait(1):
            now_s = int(time.time())
            send_requests(self._server, range(sent_s, now_s), {FAILING: fault_s})
            sent_s = now_s

    def send_signals(self) -> None:
        start_ns, tick = time.time_ns(), 0
        while not self.stopped.wait(1):
            now_ns, resource = time.time_ns(), WORKLOAD.resource(tick % WORKLOAD.pods)
            records = [
                {"timeUnixNano": now_ns, "body": {"stringValue": f"order {n} placed"}}
                for n in range(RECORDS_PER_S)
            ]
            for noun, scope in (
                ("Logs", {"logRecords": records}),
                ("Metrics", {"metrics": metrics_of_pod(start_ns, now_ns, tick)}),
            ):
                body = json_request(noun, resource, scope)
                export(self._server, noun.lower(), body, "json")
            tick += 1


def get(server: Server, path: str) -> dict:
    try:
        with urlopen(server.query_url + path, timeout=TIMEOUT_S) as response:
            return json.load(response)
    except HTTPError as error:
        return json.load(error)


def observe(server: Server, senders: Senders, minutes: int) -> None:
    """Print one line per minute."""
    with sync_playwright() as playwright:
        page = open_overview(playwright, server)
        for number in range(1, minutes + 1):
            start_s, before_s = time.monotonic(), cpu_s(server.pid)
            before_spans = sum(senders.acknowledged)
            page.wait_for_timeout(60_000)
            health = get(server, "/healthz")
            elapsed_s = time.monotonic() - start_s
            evaluated_s = int(health["incidentEvaluator"]["lastSuccessUnixNano"]) / 1e9
            print(
                f"{number:3} {(sum(senders.acknowledged) - before_spans) / elapsed_s:7,.0f}"
                f" spans/s, CPU {(cpu_s(server.pid) - before_s) / elapsed_s:4.0%},"
                f" peak {memory_mb(server.pid, 'VmHWM'):.0f} MB,"
                f" evaluated {time.time() - evaluated_s:.0f} s ago",
                *health.get("warnings", ()),
                flush=True,
            )


def stored_spans(server: Server) -> int:
    rows = get(server, "/api/zs/operations?since=24h")["operations"]
    return sum(each["calls"] for each in rows if each["service"] != FAILING)


@contextmanager
def busy_engine(loops: int) -> Iterator[str]:
    """Yield the URL of an engine that competes with other programs for one core."""
    core = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0)))]
    with ExitStack() as cleanup:
        engine = cleanup.enter_context(running_engine(core, is_metered=False))
        for _ in range(loops):
            loop = subprocess.Popen([*core, sys.executable, "-c", "while True: pass"])
            cleanup.enter_context(loop)
            cleanup.callback(loop.kill)
        yield engine.url


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("spans_per_s", type=int)
    parser.add_argument("minutes", type=int, nargs="?", default=10)
    parser.add_argument("--limit-mb", type=int, default=600)
    parser.add_argument("--store", default="", metavar="URL")
    parser.add_argument("--checkout", type=Path)
    parser.add_argument("--busy-engine", type=int, default=0, metavar="N")
    arguments = parser.parse_args()
    if not arguments.busy_engine:
        return measure(arguments, arguments.minutes * 30, MAX_DELAY_S)
    with busy_engine(arguments.busy_engine) as arguments.store:
        healthy_s = arguments.minutes * 60 - MAX_BUSY_DELAY_S
        return measure(arguments, healthy_s, MAX_BUSY_DELAY_S)


def measure(arguments: argparse.Namespace, healthy_s: int, max_delay_s: int) -> int:
    notified_s = {}
    with notifying_stack(
        arguments.checkout,
        partial(note_incident, notified_s),
        ZEROSTATE_MEMORY_LIMIT=f"{arguments.limit_mb}MB",
        ZEROSTATE_STORE=arguments.store,
    ) as server:
        senders = Senders(server, arguments.spans_per_s)
        fault_s = int(time.time()) + healthy_s
        with ThreadPoolExecutor(len(SERVICES) + 3) as pool:
            tasks = [
                pool.submit(senders.produce),
                pool.submit(senders.send_signals),
                pool.submit(senders.send_outage, fault_s),
                *(pool.submit(senders.send_spans, n) for n in range(len(SERVICES))),
            ]
            try:
                time.sleep(5)
                observe(server, senders, arguments.minutes)
            finally:
                senders.stopped.set()
        for task in tasks:
            task.result()
        delay_s = notified_s.get(FAILING, math.inf) - fault_s
        print(f"outage notified after {delay_s:.0f} s", flush=True)
        stopped_s = time.monotonic()
        await_evaluation(server)
        print(f"caught up {time.monotonic() - stopped_s:.0f} s after the last export")
        stored, peak_mb = stored_spans(server), memory_mb(server.pid, "VmHWM")
        disk_bytes = sum(each.stat().st_size for each in server.directory.rglob("*"))
    acknowledged = sum(senders.acknowledged)
    print(
        f"{acknowledged:,} spans acknowledged, {stored:,} stored, {senders.dropped:,} dropped"
        f" by senders\npeak {peak_mb:.0f} MB, {disk_bytes / stored:.0f} bytes on disk per span"
        f"\nincidents in {sorted(notified_s)}"
    )
    is_orderly = stored == acknowledged and 0 < delay_s <= max_delay_s
    return int(not is_orderly or peak_mb > arguments.limit_mb)


if __name__ == "__main__":
    sys.exit(main())
