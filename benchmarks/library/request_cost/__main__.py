"""CPU time per request, idle use and memory of real servers under several tracers.

    python -m benchmarks.library.request_cost [--framework F] [--request R] [--tracer T]

Each option selects a part, and can be repeated. ``--against CHECKOUT`` adds the ``zerostate run``
of another checkout. The other tracers are installed into
``.venv-bench``. It needs Linux, ``redis-server``, iproute2 and the right to create
a network namespace, in which the tracers can reach only loopback.

The servers of a framework share one core and receive requests in turns, so that a change of
the core's speed affects them all. A figure is the median of the rounds. It covers every
thread and process of the server, and includes export, but not the server's idle use.
"""

import argparse
import os
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from benchmarks.library.request_cost.servers import (
    ENVIRONMENT,
    FRAMEWORKS,
    SERVER_CORE,
    TRACERS,
    backends,
    serving,
)

REQUESTS = {"empty": "/ping", "queries": "/orders/{}"}
OTHER_TRACERS = ("opentelemetry", "sentry", "ddtrace")
WARM_UP_REQUESTS = 200
TURNS = 4
TURN_REQUESTS = 100
EXPORT_S = 1.5
"""Time after the last request within which every tracer has exported it."""
IDLE_S = 10


def cpu_during(servers, action):
    """Return the duration of `action` in seconds, and each server's CPU time in µs."""
    start_s = time.monotonic()
    before_ns = {name: server.cpu_ns() for name, server in servers.items()}
    action()
    used_us = {
        name: (server.cpu_ns() - before_ns[name]) / 1000
        for name, server in servers.items()
    }
    return time.monotonic() - start_s, used_us


def idle_use(servers):
    """Return the CPU time of each server without requests, in µs per second."""
    time.sleep(2 * EXPORT_S)
    duration_s, used_us = cpu_during(servers, lambda: time.sleep(IDLE_S))
    return {name: used / duration_s for name, used in used_us.items()}


def measure_round(servers, path, idle_us):
    """Return the CPU time of a request to each server, in µs."""

    def send():
        for _ in range(TURNS):
            for server in random.sample(list(servers.values()), len(servers)):
                server.request(path, TURN_REQUESTS)
        time.sleep(EXPORT_S)

    duration_s, used_us = cpu_during(servers, send)
    return {
        name: (used - idle_us[name] * duration_s) / (TURNS * TURN_REQUESTS)
        for name, used in used_us.items()
    }


def report_request(servers, rounds):
    count = len(rounds) * TURNS * TURN_REQUESTS
    untraced_us = statistics.median(each["untraced"] for each in rounds)
    print(f"  {'untraced':14} {untraced_us:5.0f} µs")
    added_us = {}
    for name, server in servers.items():
        if name == "untraced":
            continue
        if not server.receiver.sizes:
            sys.exit(f"{name} exported nothing:\n{server.log.read_text()}")
        added = [each[name] - each["untraced"] for each in rounds]
        added_us[name] = statistics.median(added)
        spans = server.receiver.span_count() / count
        print(
            f"  {name:14} {added_us[name]:+5.0f} µs {added_us[name] / untraced_us:+5.0%}"
            f"  ({min(added):+.0f} to {max(added):+.0f} µs)"
            f"  {sum(server.receiver.sizes) / count:.0f} bytes",
            f" {spans:.1f} spans" if spans else "",
        )
    others = [added_us[name] for name in OTHER_TRACERS if name in added_us]
    if own_us := added_us.get("zerostate"):
        if others:
            print(f"  zerostate / cheapest other tracer: {own_us / min(others):.2f}")
        if other_us := added_us.get("other"):
            print(f"  zerostate / other checkout: {own_us / other_us:.2f}")
        if sampled_us := added_us.get("zerostate-0.1"):
            print(f"  zerostate-0.1 / zerostate: {sampled_us / own_us:.2f}")


def report_resources(servers, idle_us):
    untraced_mb = servers["untraced"].memory_bytes() / 1e6
    for name, server in servers.items():
        memory_mb = server.memory_bytes() / 1e6
        print(
            f"  {name:14} {idle_us[name] / 1e6:6.3%} of a core  {memory_mb:5.1f} MB"
            f" ({memory_mb - untraced_mb:+.1f} MB, {memory_mb / untraced_mb:.2f})"
        )
    if {"zerostate", "opentelemetry"} <= servers.keys():
        ratio = idle_us["zerostate"] / idle_us["opentelemetry"]
        print(f"  idle use, zerostate / opentelemetry: {ratio:.2f}")


def measure_framework(framework, servers, options):
    requests = options.request or list(REQUESTS)
    for server in servers.values():
        server.wait_until_listening()
        for request in requests:
            server.request(REQUESTS[request], WARM_UP_REQUESTS)
    idle_us = idle_use(servers)
    for request in requests:
        for server in servers.values():
            server.receiver.clear()
        path = REQUESTS[request]
        rounds = [measure_round(servers, path, idle_us) for _ in range(options.rounds)]
        print(f"{framework}, {request}: CPU time and export per request")
        report_request(servers, rounds)
    print(f"{framework}: idle use and memory")
    report_resources(servers, idle_us)


def isolate_network():
    """Continue in a network namespace that has only loopback."""
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        os.execvp("unshare", ["unshare", "--net", *user, *sys.orig_argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--framework", action="append", choices=FRAMEWORKS)
    parser.add_argument("--request", action="append", choices=REQUESTS)
    parser.add_argument("--tracer", action="append", choices=TRACERS)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    options = parser.parse_args()
    target = f"{ENVIRONMENT.name}/.installed"
    subprocess.run(["make", "--silent", target], cwd=ENVIRONMENT.parent, check=True)
    isolate_network()
    os.sched_setaffinity(0, os.sched_getaffinity(0) - {SERVER_CORE} or {SERVER_CORE})
    sys.stdout.reconfigure(line_buffering=True)
    tracers = dict.fromkeys(["untraced", *(options.tracer or TRACERS)])
    if options.against:
        launcher = [str(options.against.absolute() / ".venv/bin/zerostate"), "run"]
        TRACERS["other"] = TRACERS["zerostate"]._replace(launcher=launcher)
        tracers["other"] = None
    with (
        tempfile.TemporaryDirectory() as directory,
        backends(Path(directory)) as variables,
    ):
        for framework in options.framework or FRAMEWORKS:
            with ExitStack() as stack:
                servers = {
                    name: stack.enter_context(
                        serving(framework, name, Path(directory), variables)
                    )
                    for name in tracers
                }
                measure_framework(framework, servers, options)


if __name__ == "__main__":
    main()
