"""Ingestion and queries of JSON log lines, beside plain records, on a stack with 300 MB.

    python -m benchmarks.stack.json_logs [--against CHECKOUT] [--records 1000000]

Each stack receives the same lines of 1 KB, without a severity or a trace id of their own, as
a log shipper forwards them. A further stack of this version receives them as plain text with
both. Ingestion includes the evaluation, until the stack is idle.
"""

import argparse
import json
import random
import statistics
import time
import urllib.error
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from benchmarks.stack.failure_search import HOUR_NS, get, report
from benchmarks.support.incident_api import export
from benchmarks.support.servers import Server, cpu_when_idle_s, running_stack

EXPORT_RECORDS = 1_000
ERROR_SHARE = 0.001
ROUNDS = 5
WORDS = [f"word{number}" for number in range(500)]


def exports(count: int, first_ns: int) -> Iterator[tuple[bytes, bytes]]:
    """Yield each request with JSON lines, and with plain records."""
    rng = random.Random(0)
    for first in range(0, count, EXPORT_RECORDS):
        requests = ExportLogsServiceRequest(), ExportLogsServiceRequest()
        lists = []
        for request in requests:
            group = request.resource_logs.add()
            group.resource.attributes.add(
                key="service.name"
            ).value.string_value = "shop"
            lists.append(group.scope_logs.add().log_records)
        for number in range(first, min(count, first + EXPORT_RECORDS)):
            is_error = rng.random() < ERROR_SHARE
            ids = {"trace_id": rng.randbytes(16), "span_id": rng.randbytes(8)}
            fields = {
                "level": "error" if is_error else "info",
                "logger": "shop.orders",
                "message": f"request {number} done",
                **{key: value.hex() for key, value in ids.items()},
                "user": {"id": number % 5_000, "name": "José"},
                "response": " ".join(rng.choices(WORDS, k=100)),
            }
            line, time_ns = json.dumps(fields), first_ns + number * HOUR_NS // count
            lists[0].add(time_unix_nano=time_ns).body.string_value = line
            severity = 17 if is_error else 9
            plain = lists[1].add(
                time_unix_nano=time_ns, severity_number=severity, **ids
            )
            plain.body.string_value = f"app: {line}"
        yield requests[0].SerializeToString(), requests[1].SerializeToString()


def query_s(server: Server, path: str, parameters: dict[str, object]) -> float:
    """Return the median time of a query, or NaN if it fails."""
    times_s = []
    for _ in range(ROUNDS):
        before_s = time.perf_counter()
        try:
            if get(server, path, **parameters).get("partial"):
                return float("nan")
        except urllib.error.HTTPError:
            return float("nan")
        times_s.append(time.perf_counter() - before_s)
    return statistics.median(times_s)


def measure(plain: Server, servers: list[Server], count: int) -> None:
    end_s = int(time.time()) // 60 * 60 - 120
    before_s = [cpu_when_idle_s(each.pid) for each in servers]
    for lines, records in exports(count, end_s * 10**9 - HOUR_NS):
        export(plain, "logs", records)
        for server in servers:
            export(server, "logs", lines)
    used_s = [
        cpu_when_idle_s(e.pid) - s for e, s in zip(servers, before_s, strict=True)
    ]
    report("ingestion", used_s, "s of CPU time")
    cpu_when_idle_s(plain.pid)
    times_s = {"start": end_s - 3600, "end": end_s}
    for label, path, filters in (
        ("level filter", "/api/zs/logs", {"severity": "error", "limit": 1000}),
        ("chart", "/api/zs/logs/volume", {}),
        ("rare word", "/api/zs/logs", {"words": '"request 17 done"'}),
        ("chart of a field", "/api/zs/logs/volume", {"attributes": '{"user.id":"7"}'}),
    ):
        found_s = [query_s(e, path, times_s | filters) for e in (servers[0], plain)]
        report(f"{label}, JSON and plain", found_s, "s")
    for server in servers:
        evaluator = get(server, "/healthz")["incidentEvaluator"]
        print(f"failed rounds: {evaluator['failures']} of {evaluator['rounds']}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--against", type=Path, help="a checkout of another version")
    parser.add_argument("--records", type=int, default=1_000_000)
    arguments = parser.parse_args()
    with ExitStack() as stacks:
        plain, *servers = (
            stacks.enter_context(
                running_stack(checkout, ZEROSTATE_MEMORY_LIMIT="300MB")
            )
            for checkout in (None, None, *filter(None, [arguments.against]))
        )
        measure(plain, servers, arguments.records)


if __name__ == "__main__":
    main()
