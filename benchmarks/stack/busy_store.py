"""Ingest latency under query load: `python -m benchmarks.stack.busy_store DIR`.

DIR is a store created by `trace_store.py --keep DIR`; this benchmark adds spans to it. A
batch of `BATCH_SPANS` spans is sent every `PERIOD_S` seconds, first to an idle stack, then
while `QUERY_CLIENTS` clients repeat each expensive query.
"""

import argparse
import http.client
import json
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from contextlib import suppress
from pathlib import Path

from benchmarks.stack.many_clients import quantiles
from benchmarks.support.batches import PROTOBUF, make_batch
from zerostate.stack.otlp import encode_protobuf

BATCH_SPANS = 512
PERIOD_S = 0.1
RUN_S = 10.0
QUERY_CLIENTS = 4
HOUR_MS = 3_600_000


def heavy_queries(now_ms: int) -> dict[str, str]:
    """Return the request paths of expensive queries, by label."""

    def traces(**conditions: str) -> str:
        return "/api/traces?" + urllib.parse.urlencode(conditions)

    return {
        "common tag value": traces(tags='{"user.id":"user-4711"}', service="web"),
        "absent tag value": traces(tags='{"rare.7":"none"}', service="web"),
        "minimum duration": traces(service="web", minDuration="10s"),
        "1000 traces": traces(service="web", limit="1000"),
        "service graph": f"/api/dependencies?endTs={now_ms}&lookback={HOUR_MS}",
    }


def send(port: int, until_s: float) -> list[float]:
    """Send batches until `until_s`; return their latencies in ms."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    latencies_ms = []
    number = int(time.time())
    while (started_s := time.perf_counter()) < until_s:
        number += 1
        body = encode_protobuf(make_batch(number))
        sent_s = time.perf_counter()
        connection.request("POST", "/v1/traces", body, {"Content-Type": PROTOBUF})
        response = connection.getresponse()
        response.read()
        if response.status != http.client.OK:
            raise SystemExit(f"export failed with HTTP {response.status}")
        latencies_ms.append((time.perf_counter() - sent_s) * 1e3)
        time.sleep(max(0.0, started_s + PERIOD_S - time.perf_counter()))
    return latencies_ms


def query_repeatedly(url: str, until_s: float, durations_ms: list[float]) -> None:
    while (started_s := time.perf_counter()) < until_s:
        # A query that exceeds a limit is rejected, but only after doing some work.
        with (
            suppress(urllib.error.HTTPError),
            urllib.request.urlopen(url, timeout=600) as response,
        ):
            response.read()
        durations_ms.append((time.perf_counter() - started_s) * 1e3)


def load(ready: dict[str, str]) -> None:
    """Run one phase per query and print its latencies."""
    port = int(ready["otlp_http"].rpartition(":")[2])
    phases = {"none": ""} | heavy_queries(int(time.time() * 1e3))
    for name, path in phases.items():
        until_s = time.perf_counter() + RUN_S
        durations_ms: list[float] = []
        clients = [
            threading.Thread(
                target=query_repeatedly,
                args=(ready["ui"] + path, until_s, durations_ms),
            )
            for _ in range(QUERY_CLIENTS if path else 0)
        ]
        for client in clients:
            client.start()
        latencies_ms = send(port, until_s)
        for client in clients:
            client.join()
        print(f"query: {name}", f"  exports: {quantiles(latencies_ms)}", sep="\n")
        if durations_ms:
            print(f"  {len(durations_ms)} queries: {quantiles(durations_ms)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path, metavar="DIR")
    data = parser.parse_args().data
    ports = ["--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"]
    command = [sys.executable, "-m", "zerostate.stack", "--data", str(data), *ports]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as stack:
        if stack.stdout is None:
            raise SystemExit("cannot read the stack's standard output")
        ready = json.loads(stack.stdout.readline())
        try:
            load(ready)
        finally:
            stack.terminate()


if __name__ == "__main__":
    main()
