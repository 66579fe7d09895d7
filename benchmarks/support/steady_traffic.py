"""The spans, logs and metrics of 200 pods, sent to stacks at a steady rate."""

import http.client
import json
import random
import threading
import time
from collections import defaultdict, deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from queue import SimpleQueue
from typing import Any, NamedTuple

from benchmarks.support import workloads
from benchmarks.support.servers import Server
from benchmarks.support.workloads import protobuf_request, protobuf_span

WORKLOAD = workloads.Workload(is_wide=True, request_spans=50, pods=200)
SPANS_PER_S = 3_000
TICK_S = 0.1
METRICS_INTERVAL_S = 15
TIMEOUT_S = 60

MIN_BACKLOG_SPEED = 5
"""A backlog that is not sent this much faster than real time is cut short."""


@dataclass
class Run:
    servers: list[Server]
    sends_metrics: bool = True
    connections: int = 1
    """The exports that may be in flight at once. One alone is limited by their latency."""
    stopped: threading.Event = field(default_factory=threading.Event)
    caught_up: threading.Event = field(default_factory=threading.Event)
    spans: int = 0
    trace_id: str = ""
    """A trace whose spans have been sent."""
    view_times_s: list[tuple[str, float]] = field(default_factory=list)
    """The name and the response time of each page that a viewer has loaded."""
    failures: list[str] = field(default_factory=list)


class Tick(NamedTuple):
    exports: list[tuple[str, bytes]]
    """The signal and the body of each request."""
    span_count: int
    trace_id: str


def exports(run: Run, backlog_s: int) -> Iterator[Tick]:
    """Yield the export requests of each tick, when it is due."""
    rng, batches = random.Random(0), defaultdict(list)
    resources = [WORKLOAD.resource(pod) for pod in range(WORKLOAD.pods)]
    start_ns, tick = time.time_ns() - backlog_s * 10**9, 0
    due_s = time.monotonic() - backlog_s
    deadline_s = time.monotonic() + backlog_s / MIN_BACKLOG_SPEED
    sent_id = ""
    while not run.stopped.wait(due_s - time.monotonic()):
        now_ns, records, bodies = start_ns + round(tick * TICK_S * 10**9), [], []
        for _ in range(round(SPANS_PER_S * TICK_S / workloads.TRACE_SPANS)):
            for pod, span in WORKLOAD.trace(rng, now_ns - 10**9):
                batches[pod].append(protobuf_span(span))
                if len(batches[pod]) == WORKLOAD.request_spans:
                    bodies.append(protobuf_request(resources[pod], batches.pop(pod)))
                    sent_id = span.trace_id.hex()
            trace_id = span.trace_id.hex()
            body = {"stringValue": f"order {trace_id[:8]} placed"}
            records.append({"timeUnixNano": now_ns, "traceId": trace_id, "body": body})
        lag_s = time.monotonic() - due_s
        if not run.caught_up.is_set() and (lag_s < 1 or time.monotonic() > deadline_s):
            # From here on, a machine that cannot keep up shows a lower rate.
            skipped = int(lag_s / TICK_S)
            due_s, tick = due_s + skipped * TICK_S, tick + skipped
            run.caught_up.set()
        span_count = len(bodies) * WORKLOAD.request_spans
        if bodies and not run.caught_up.is_set():
            # Concatenated requests are a valid request.
            bodies = [b"".join(bodies)]
        due = [("traces", each) for each in bodies]
        logs = json_request("Logs", resources[0], {"logRecords": records})
        due.append(("logs", logs))
        ticks = round(METRICS_INTERVAL_S / TICK_S)
        for resource in resources[tick % ticks :: ticks] * run.sends_metrics:
            metrics = metrics_of_pod(start_ns, now_ns, tick)
            due.append(
                ("metrics", json_request("Metrics", resource, {"metrics": metrics}))
            )
        yield Tick(due, span_count, sent_id)
        due_s, tick = due_s + TICK_S, tick + 1


def metrics_of_pod(start_ns: int, now_ns: int, count: int) -> list[dict[str, Any]]:
    times = {"startTimeUnixNano": start_ns, "timeUnixNano": now_ns}
    points = [
        times | {"asInt": count, "attributes": _attributes({"shelf": str(shelf)})}
        for shelf in range(10)
    ]
    counter = {"aggregationTemporality": 2, "isMonotonic": True, "dataPoints": points}
    return [
        {"name": "orders", "sum": counter},
        {"name": "stock", "gauge": {"dataPoints": points}},
    ]


def _attributes(values: dict[str, Any]) -> list[dict[str, Any]]:
    return [{"key": k, "value": {"stringValue": v}} for k, v in values.items()]


def json_request(noun: str, resource: dict[str, Any], scope: dict[str, Any]) -> bytes:
    group = {"resource": {"attributes": _attributes(resource)}, f"scope{noun}": [scope]}
    return json.dumps({f"resource{noun}": [group]}).encode()


def send(run: Run, backlog_s: int) -> None:
    idle = SimpleQueue[list[http.client.HTTPConnection]]()
    ports = [server.otlp_http_port for server in run.servers]
    for _ in range(run.connections):
        idle.put(
            [http.client.HTTPConnection("127.0.0.1", port, TIMEOUT_S) for port in ports]
        )

    def post(export: tuple[str, bytes]) -> None:
        signal, body = export
        kind = "x-protobuf" if signal == "traces" else "json"
        headers = {"Content-Type": f"application/{kind}"}
        connections = idle.get()
        for connection in connections:
            request(run, connection, f"/v1/{signal}", body, headers)
        idle.put(connections)

    # Pods export independently, so one slow response must not hold up the following ticks.
    in_flight = deque[tuple[Tick, list[Future[None]]]]()

    def acknowledge_oldest() -> None:
        oldest, responses = in_flight.popleft()
        for response in responses:
            response.result()
        run.spans += oldest.span_count
        run.trace_id = oldest.trace_id

    with ThreadPoolExecutor(run.connections) as pool:
        for tick in exports(run, backlog_s):
            in_flight.append((tick, [pool.submit(post, e) for e in tick.exports]))
            if len(in_flight) >= run.connections:
                acknowledge_oldest()
            while in_flight and all(each.done() for each in in_flight[0][1]):
                acknowledge_oldest()
        while in_flight:
            acknowledge_oldest()


@contextmanager
def traffic(run: Run, backlog_s: int = 0) -> Iterator[None]:
    """Send the same requests to all stacks. The block starts after the backlog and a trace."""
    sender = threading.Thread(target=send, args=(run, backlog_s))
    sender.start()
    try:
        while not (run.caught_up.is_set() and run.trace_id):
            time.sleep(TICK_S)
            if run.failures or not sender.is_alive():
                raise SystemExit(f"the backlog was not accepted: {run.failures[:1]}")
        yield
    finally:
        run.stopped.set()
        sender.join()


def request(
    run: Run,
    connection: http.client.HTTPConnection,
    path: str,
    body: bytes | None,
    headers: dict[str, str],
) -> None:
    try:
        connection.request("POST" if body else "GET", path, body, headers)
        with connection.getresponse() as response:
            text = response.read()
        if response.status != http.HTTPStatus.OK:
            run.failures.append(f"{path}: {response.status} {text[:200]!r}")
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        run.failures.append(f"{path}: {error!r}")
