"""The requester's CPU time per task and per MB, beside that of another checkout.

    python -m benchmarks.network.job_requester CHECKOUT [--rounds 3]

Each version runs two executors and two requesters, with payment and span export. One
requester reaches the executors directly, and is the relay of the other. The versions take
turns, and the figures are the medians of the rounds. They count the node, not its client.
The cores must be idle: a starved job lasts longer, and is charged the node's periodic work.

Like a compressor, the module writes a quarter as much as it reads. The cost per MB is that
of a task with a large input, minus that of a task with a small one, per MB of input.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import threading
from collections import defaultdict
from contextlib import ExitStack
from http.server import ThreadingHTTPServer
from itertools import product
from pathlib import Path
from statistics import median

import wasmtime

from benchmarks.network.job import EXECUTORS, Peer, Sink
from zerostate.client import Client

SMALL_TASKS, SMALL_BYTES = 60, 1_000
LARGE_TASKS, LARGE_BYTES = 8, 4_000_000
TARGET_RATIOS = {"task": 0.7, "MB": 0.5}
ROUTES = ("direct", "relayed")

# Bytes 0 to 7 are the I/O vector, and bytes 8 to 11 receive the size.
FIRST_QUARTER = """
(module
  (type $io (func (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (type $io)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (type $io)))
  (memory (export "memory") 80)
  (func (export "_start") (local $size i32)
    (loop $more
      (i32.store (i32.const 0) (i32.add (i32.const 16) (local.get $size)))
      (i32.store (i32.const 4) (i32.const 1000000))
      (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 8)))
      (local.set $size (i32.add (local.get $size) (i32.load (i32.const 8))))
      (br_if $more (i32.load (i32.const 8))))
    (i32.store (i32.const 0) (i32.const 16))
    (i32.store (i32.const 4) (i32.div_u (local.get $size) (i32.const 4)))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))
"""


def environments(checkout: Path) -> list[dict[str, str]]:
    """Return the environment of the other version, and that of this one."""
    roots = checkout.absolute(), Path(__file__).parents[2]
    both = [os.environ | {"PYTHONPATH": str(root / "src")} for root in roots]
    probe = "from zerostate.compiled.finder import *; print(end=fallback_reason())"
    if any(subprocess.check_output([sys.executable, "-c", probe], env=e) for e in both):
        print("One version has no compiled modules, so neither uses them.")
        return [each | {"ZEROSTATE_COMPILED": "0"} for each in both]
    return both


def start_network(
    stack: ExitStack, directory: Path, environment: dict[str, str]
) -> dict[str, Peer]:
    """Start the peers of one version, and return the requester of each route."""
    sink = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Sink))
    threading.Thread(target=sink.serve_forever, daemon=True).start()

    def start(name: str, **settings: object) -> Peer:
        settings["otlp_endpoint"] = f"http://127.0.0.1:{sink.server_port}"
        return stack.enter_context(Peer(directory / name, environment, **settings))

    direct = start("direct", relay_service=True, p2p={"relay_circuit_bytes": 1 << 32})
    # Two peers that do not listen can only be connected through the relay.
    relay = direct.address()
    behind_nat = {"listen": [], "relays": [relay]}
    executors = [
        start(f"executor{number}", capabilities=["wasm"], **behind_nat)
        for number in range(EXECUTORS)
    ]
    routes = [f"{relay}/p2p-circuit/p2p/{e.wait_ready()['peer_id']}" for e in executors]
    relayed = start("relayed", bootstrap=routes, **behind_nat)
    relayed.wait_ready()
    return {"direct": direct, "relayed": relayed}


def task_cpu_ms(requester: Peer, module: Path, tasks: int, size_bytes: int) -> float:
    """Run a job, check its results, and return the requester's CPU time per task."""
    inputs = [os.urandom(size_bytes) for _ in range(tasks)]
    before_s = requester.cpu_s()
    with Client(requester.data_dir) as client:
        for data, result in zip(inputs, client.map(module, inputs), strict=True):
            if result.output != data[: size_bytes // 4] or not result.price:
                sys.exit("a task has a wrong output or no price")
    requester.flush()
    return (requester.cpu_s() - before_s) / tasks * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if not (options.checkout / "src" / "zerostate").is_dir():
        parser.error(f"{options.checkout} has no src/zerostate; expected a checkout")
    costs_ms = defaultdict(list)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        module = directory / "first_quarter.wasm"
        module.write_bytes(wasmtime.wat2wasm(FIRST_QUARTER))
        networks = [
            start_network(stack, directory / str(version), environment)
            for version, environment in enumerate(environments(options.checkout))
        ]
        for network, route in product(networks, ROUTES):
            # The first job forms the guild and opens the channels.
            task_cpu_ms(network[route], module, 20, SMALL_BYTES)
        for _, route, version in product(range(options.rounds), ROUTES, (0, 1)):
            requester = networks[version][route]
            small_ms = task_cpu_ms(requester, module, SMALL_TASKS, SMALL_BYTES)
            large_ms = task_cpu_ms(requester, module, LARGE_TASKS, LARGE_BYTES)
            added_mb = (LARGE_BYTES - SMALL_BYTES) / 1e6
            costs_ms[route, "task", version].append(small_ms)
            costs_ms[route, "MB", version].append((large_ms - small_ms) / added_mb)
    print("CPU time, ms        other    this   ratio  target")
    for route, (unit, target) in product(ROUTES, TARGET_RATIOS.items()):
        other, own = (median(costs_ms[route, unit, version]) for version in (0, 1))
        print(
            f"{route:8}per {unit:5}{other:8.1f}{own:8.1f}{own / other:8.2f}{target:8}"
        )


if __name__ == "__main__":
    main()
