"""Seeded telemetry that populates every view of the web UI. Times are seconds from `T0_NS`."""

import time
from dataclasses import replace
from random import Random
from typing import Final

import httpx

from kit.page.spans import send_shifted
from kit.processes.stack import StackProcess
from kit.stack import peers
from kit.stack.logs import log_request, text_record
from kit.stack.metrics import T0_S, metric_json, point
from kit.stack.recording import MYSQL, Recording, http
from kit.stack.running import heartbeat, logs_request
from kit.stack.spans import T0_NS, of_service, span, trace_id
from kit.stack.task_network import Network
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import ResourceSpans, SpanKind
from zerostate.units import NS_PER_S

LENGTH_S: Final = 900
OUTAGE_S: Final = range(500, 840)
"""Every request of the shop fails, and their rate triples. Most have no error status."""

FAILURES: Final = 3 * len(OUTAGE_S)
USERS: Final = [f"user-{number}" for number in range(130)]

RULES: Final = """
groups:
  - name: shop
    interval: 1s
    rules:
      - alert: Failures
        expr: ({ status = error } | count_over_time() by (resource.service.name)) > 0
"""

_JOB, _TASK, _RUNNING, _REPORTS = (number << 120 for number in range(0xA1, 0xA5))
JOB_ID: Final = trace_id(_JOB).hex()
TASK_ID: Final = trace_id(_TASK).hex()
REPORT_IDS: Final = [trace_id(_REPORTS + at_s).hex() for at_s in (2, 22)]


def populate(stack: StackProcess) -> int:
    """Send all telemetry, and return the Unix time at which it ends.

    That is a full minute, so that each span is counted in the same minute in every run.
    """
    end_s = int(time.time() // 60 - 1) * 60
    start_s = end_s - LENGTH_S
    shift_ns = start_s * NS_PER_S - T0_NS
    random, spans = Random(5), Recording({"deployment.environment.name": "production"})
    _record_shop(spans, random)
    _record_reports(spans, random)
    _record_orders(spans, random)
    send_shifted(stack, [*spans.batch().resource_spans, *_task_network()], shift_ns)
    _post(stack, "logs", _logs(start_s))
    _post(stack, "logs", _heartbeat(end_s))
    for name in ("orders.open", "orders.late", "process.memory.usage"):
        points = [point(None, at_s - T0_S, 5) for at_s in range(start_s, end_s, 60)]
        _post(stack, "metrics", metric_json("gauge", points, name=name), "json")
    return end_s


def _record_shop(spans: Recording, random: Random) -> None:
    """Record the outage. The user's id is on a child span."""
    retries_s = [at_s + delay_s for at_s in OUTAGE_S for delay_s in (0.3, 0.6)]
    for at_s in sorted([*(at_s + 0.01 for at_s in range(LENGTH_S)), *retries_s]):
        error = "disk is full" if int(at_s) in OUTAGE_S else None
        is_marked = error and random.random() < 0.2
        top = spans.add(
            f"shop {random.choice(('GET /cart',) * 9 + ('POST /pay',))}",
            at_s,
            random.uniform(0.02, 0.06),
            facts=http(500 if error else 200),
            error="" if is_marked else None,
        )
        facts = MYSQL | {"user.id": random.choice(USERS)}
        call = {"kind": SpanKind.CLIENT, "facts": facts, "error": error}
        spans.add(
            "shop query", at_s + 0.001, random.uniform(0.005, 0.015), parent=top, **call
        )


def _record_reports(spans: Recording, random: Random) -> None:
    """Record a deployment, and traces with several requests to one service and several queries."""
    select = {
        "db.system": "postgresql",
        "db.statement": "SELECT * FROM price WHERE id = 1",
    }
    for at_s in range(2, LENGTH_S, 20):
        status = random.choice((200,) * 5 + (403,))
        time_s = random.uniform(0.5, 0.9)
        trace = _REPORTS + at_s
        top = spans.add(
            "gateway GET /report", at_s, time_s, facts=http(status), trace=trace
        )
        version = {"service.version": "v1" if at_s < 200 else "v2"}
        for offset_s in (0.01, 0.25):
            error = "no price" if random.random() < 0.15 else None
            time_s = random.uniform(0.1, 0.2)
            fields = {"facts": http(500 if error else status), "error": error}
            call = spans.add(
                "gateway GET",
                at_s + offset_s,
                time_s + 0.03,
                parent=top,
                kind=SpanKind.CLIENT,
                **fields,
            )
            served = spans.add(
                "prices GET /price",
                at_s + offset_s + 0.001,
                time_s,
                parent=call,
                resource=version,
                **fields,
            )
            for number in range(10):
                spans.add(
                    "prices SELECT",
                    at_s + offset_s + 0.002 + number * 0.009,
                    random.uniform(0.004, 0.008),
                    parent=served,
                    kind=SpanKind.CLIENT,
                    facts=select,
                    resource=version,
                )
        status = random.choice((200,) * 5 + (503,))
        spans.add(
            "gateway GET /healthz",
            at_s + 5,
            facts=http(status) | {"url.full": "http://gateway/healthz"},
        )


def _record_orders(spans: Recording, random: Random) -> None:
    """Record a queue with two partitions, retries, failures and a backlog, and a scheduled job."""
    for at_s in range(3, LENGTH_S, 10):
        facts = {
            "messaging.system": "kafka",
            "messaging.destination.name": "mails",
            "messaging.destination.partition.id": str(random.randrange(2)),
        }
        top = spans.add(
            "orders POST /order", at_s, random.uniform(0.02, 0.06), facts=http(200)
        )
        sent = spans.add(
            "orders send", at_s + 0.001, parent=top, kind=SpanKind.PRODUCER, facts=facts
        )
        if at_s > LENGTH_S - 40:
            continue
        attempts = random.choice([[None]] * 6 + [["bounced", None], ["bounced"]])
        for number, error in enumerate(attempts):
            spans.add(
                "mailer process",
                at_s + random.uniform(0.1, 2) + 3 * number,
                random.uniform(0.05, 0.2),
                parent=sent,
                kind=SpanKind.CONSUMER,
                facts=facts,
                error=error,
            )
    for at_s in range(0, LENGTH_S, 60):
        spans.add(
            "mailer clean up", at_s + 1, random.uniform(1, 2), kind=SpanKind.INTERNAL
        )


def _task_network() -> list[ResourceSpans]:
    """Return a task, a job of four tasks, and the connections and gossip of two peers."""
    network = Network()
    top = network.span("task.run", 30, 0.2, trace=_TASK)
    network.task("bob", 30, top=top)
    job = (attr.JOB_ID, "job-1")
    named = (job, (attr.JOB_NAME, "sum.wasm"), (attr.JOB_INPUTS, 4))
    spans = [span(_JOB, 1, "job.run", duration_ms=5000, attributes=named)]
    for number, run_ms in enumerate((100, 110, 120, 4000), 10):
        task = (attr.TASK_ID, f"task-{number}")
        label = (attr.TASK_LABEL, f"part-{number}.csv")
        for offset, name, attributes in (
            (0, "task.run", (task, job, label)),
            (10, "task.result", (task, (attr.PEER_ID, "bob"))),
        ):
            fields = {"parent": 1, "duration_ms": run_ms, "attributes": attributes}
            spans.append(span(_JOB, number + offset, name, **fields))
    return [
        *network.batch().resource_spans,
        of_service("alice", *spans),
        peers.peer("alice", peers.publish(1), peers.check(2, "bob")),
        peers.peer("bob", peers.deliver(2, "alice", latency_ms=4)),
    ]


def _logs(start_s: int) -> bytes:
    records = (
        text_record(
            f"disk is full at block {at_s}",
            (start_s + at_s) * NS_PER_S,
            severity_number=17,
        )
        for at_s in OUTAGE_S[::10]
    )
    return log_request(*records)


def _heartbeat(end_s: int) -> bytes:
    times = {"start_ns": (end_s - 5) * NS_PER_S, "end_ns": end_s * NS_PER_S}
    running = [replace(span(_RUNNING + at, 1, "export"), **times) for at in range(3)]
    return logs_request(heartbeat(of_service("orders", *running), frequency="10m"))


def _post(
    stack: StackProcess, signal: str, body: bytes, encoding: str = "x-protobuf"
) -> None:
    httpx.post(
        f"{stack.ready['otlp_http']}/v1/{signal}",
        content=body,
        headers={"Content-Type": f"application/{encoding}"},
    ).raise_for_status()
