"""What the default spot checks cost, and how often they catch an executor.

    python -m benchmarks.network.default_checks cost CHECKOUT [--module FILE]
    python -m benchmarks.network.default_checks liars

``cost`` runs an honest job on new peers of this checkout and of another one, in turns, and
compares the CPU time of all peers and their workers. The other checkout needs its ``.venv``.

``liars`` runs a job on one executor that falsifies a seeded share of its outputs.
"""

import argparse
import json
import random
import statistics
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack
from dataclasses import replace
from http.server import ThreadingHTTPServer
from pathlib import Path

from benchmarks.network.job import ZEROSTATE, Peer, Sink, write_parts
from zerostate.cli import entry_point
from zerostate.execution.runner import TaskRunner

WORD_COUNT = Path(__file__).parents[2] / "examples" / "tasks" / "word_count.wasm"
TASKS = 200
WRONG = b"wrong\n"


def run_job(directory, programs, *words):
    """Run a job with a requester and executors; return its summary and their CPU time."""
    with ExitStack() as stack:
        sink = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Sink))
        threading.Thread(target=sink.serve_forever, daemon=True).start()
        stack.callback(sink.shutdown)
        endpoint = f"http://127.0.0.1:{sink.server_port}"
        executors = [
            stack.enter_context(
                Peer(
                    directory / f"executor{number}",
                    program=program,
                    capabilities=["wasm"],
                    otlp_endpoint=endpoint,
                )
            )
            for number, program in enumerate(programs[1:])
        ]
        bootstrap = [peer.address() for peer in executors]
        requester = stack.enter_context(
            Peer(
                directory / "node",
                program=programs[0],
                bootstrap=bootstrap,
                otlp_endpoint=endpoint,
            )
        )
        requester.wait_ready()
        peers = [requester, *executors]
        before_s = sum(peer.cpu_s() for peer in peers)
        command = [*programs[0], "task", "map", "--json", "--node", requester.data_dir]
        command += ["--output-dir", directory / "out", *words]
        job = subprocess.run(command, capture_output=True, check=False)
        return json.loads(job.stdout), sum(peer.cpu_s() for peer in peers) - before_s


def compare_cost(options):
    programs = {
        "this": [ZEROSTATE],
        "other": [options.checkout / ".venv/bin/zerostate"],
    }
    ratios = []
    for _ in range(options.rounds):
        used_s = {}
        for name, program in programs.items():
            with tempfile.TemporaryDirectory() as directory:
                inputs = Path(directory, "in")
                write_parts(inputs, TASKS)
                summary, used_s[name] = run_job(
                    Path(directory),
                    [program] * (1 + options.executors),
                    *(options.module, inputs, "--", "region", "amount"),
                )
            print(
                f"{name:6}{used_s[name]:6.1f} s  {summary['completed']} outputs, cost"
                f" {summary['cost']:,}, checks {summary['spot_checks']}"
            )
        ratios.append(used_s["this"] / used_s["other"])
    print(
        f"this / other: {statistics.median(ratios):.2f}", *(f"{r:.2f}" for r in ratios)
    )


def count_caught(options):
    caught = 0
    for seed in range(options.rounds):
        liar = [
            sys.executable,
            "-m",
            __spec__.name,
            "lie",
            str(seed),
            str(options.share),
        ]
        with tempfile.TemporaryDirectory() as directory:
            inputs = Path(directory, "in")
            write_parts(inputs, TASKS)
            # Once the only executor is caught, the remaining inputs need not wait for another.
            words = WORD_COUNT, inputs, "--queue", "3", "--retries", "0"
            summary, _ = run_job(Path(directory), [[ZEROSTATE], liar], *words)
            outputs = Path(directory, "out").glob("[!.]*")
            wrong = sum(path.read_bytes() == WRONG for path in outputs)
        caught += bool(summary["mismatches"])
        print(f"seed {seed}: checks {summary['spot_checks']}, {wrong} wrong outputs")
    print(f"caught in {caught} of {options.rounds} runs")


def run_liar(seed, share):
    """Run the ``zerostate`` command with a sandbox that falsifies `share` of its outputs."""
    honest, dice = TaskRunner._run, random.Random(seed)  # noqa: SLF001  # the injected fault

    async def run(*arguments):
        result = await honest(*arguments)
        return replace(result, output=WRONG) if dice.random() < share else result

    TaskRunner._run = run  # noqa: SLF001  # the injected fault
    sys.exit(entry_point())


def main():
    if sys.argv[1:2] == ["lie"]:
        _, seed, share, *sys.argv[1:] = sys.argv[1:]
        run_liar(int(seed), float(share))
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    commands = parser.add_subparsers(required=True)
    cost, liars = commands.add_parser("cost"), commands.add_parser("liars")
    cost.add_argument("checkout", type=Path)
    cost.add_argument("--module", type=Path, default=WORD_COUNT)
    cost.add_argument("--executors", type=int, default=2)
    cost.add_argument("--rounds", type=int, default=3)
    cost.set_defaults(run=compare_cost)
    liars.add_argument("--share", type=float, default=0.2)
    liars.add_argument("--rounds", type=int, default=10)
    liars.set_defaults(run=count_caught)
    options = parser.parse_args()
    options.run(options)


if __name__ == "__main__":
    main()
