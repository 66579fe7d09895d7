"""The CPU time of a metric data point, from its HTTP request to the memtable.

    python -m benchmarks.stack.metric_points [--against CHECKOUT] [--rounds 10]

In each round, 200 pods export 20 points as JSON, one request at a time, as in the soak.
The stacks take turns, so that other load on the machine affects them alike. They evaluate
no incidents. The first round, in which every series is new, is reported separately.
"""

import argparse
import http.client
import time
from contextlib import ExitStack, closing
from pathlib import Path

from benchmarks.support.servers import (
    INGESTION_ONLY,
    Server,
    cpu_s,
    cpu_when_idle_s,
    running_stack,
)
from benchmarks.support.steady_traffic import (
    TIMEOUT_S,
    WORKLOAD,
    Run,
    json_request,
    metrics_of_pod,
    request,
)

POINTS_PER_REQUEST = 20


def requests_of_round(start_ns: int, number: int, pods: range) -> list[bytes]:
    metrics = {"metrics": metrics_of_pod(start_ns, time.time_ns(), number)}
    return [json_request("Metrics", WORKLOAD.resource(pod), metrics) for pod in pods]


def send_cpu_s(server: Server, bodies: list[bytes]) -> float:
    """Send the requests, and return the CPU time that the stack used for them."""
    run, before_s = Run([server]), cpu_s(server.pid)
    headers = {"Content-Type": "application/json"}
    with closing(
        http.client.HTTPConnection("127.0.0.1", server.otlp_http_port, TIMEOUT_S)
    ) as connection:
        for body in bodies:
            request(run, connection, "/v1/metrics", body, headers)
    if run.failures:
        raise SystemExit(run.failures[0])
    return cpu_s(server.pid) - before_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--rounds", type=int, default=10)
    arguments = parser.parse_args()
    checkouts = [None, arguments.against] if arguments.against else [None]
    start_ns, pods = time.time_ns(), range(WORKLOAD.pods)
    with ExitStack() as stacks:
        times_s: dict[Server, list[float]] = {
            stacks.enter_context(running_stack(each, entry=INGESTION_ONLY)): []
            for each in checkouts
        }
        for server in times_s:
            # The first point creates the store of metrics.
            send_cpu_s(server, requests_of_round(start_ns, 0, range(1)))
            cpu_when_idle_s(server.pid)
        for number in range(1 + arguments.rounds):
            bodies = requests_of_round(start_ns, number, pods)
            for server, used_s in times_s.items():
                used_s.append(send_cpu_s(server, bodies))
    points, means_us = len(pods) * POINTS_PER_REQUEST, []
    for checkout, (first_s, *later_s) in zip(checkouts, times_s.values(), strict=True):
        means_us.append(sum(later_s) / len(later_s) / points * 1e6)
        print(
            f"{checkout or 'this checkout'}: {means_us[-1]:.0f} µs per point,"
            f" {first_s / points * 1e6:.0f} µs in the first round"
        )
    if arguments.against:
        print(f"ratio of CPU time: {means_us[0] / means_us[1]:.2f}")


if __name__ == "__main__":
    main()
