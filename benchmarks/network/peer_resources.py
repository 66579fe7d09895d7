"""Resource use of real peers: growth during a long job, and the cost of tracing.

    python -m benchmarks.network.peer_resources growth [--tasks 10000] [--keep DIR]
    python -m benchmarks.network.peer_resources tracing

``growth`` runs one job of small tasks on two executors, with a chain and a stack. It prints
the peak resident memory of each process and the peak size of each write-ahead log for every
tenth of the job, and then verifies the outputs, the channels and the trace.

``tracing`` runs one network of a requester and an executor for each of `MODES`. Short jobs
alternate between the networks, because the speed of a shared machine drifts. Every round
starts new peers, and each figure is the median of the rounds. The CPU time of a peer includes
its workers, but not the CPU time in the receipts, which is that of the module itself and
varies by more than tracing costs. The share is relative to the untraced peer with the module.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, suppress
from http.server import ThreadingHTTPServer
from pathlib import Path
from statistics import median

from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from benchmarks.network.job import (
    TICKS_PER_S,
    ZEROSTATE,
    Peer,
    Proxy,
    Sink,
    rss_bytes,
    stat_fields,
)
from benchmarks.network.returned_spans import start, tree_cpu_s
from benchmarks.support.servers import running_stack
from zerostate.cli.demo.plan import CONTRACT
from zerostate.client import Client
from zerostate.evidence.receipt import open_receipt

PROGRAMS = Path(__file__).parents[2] / "examples" / "tasks"
SAMPLE_INTERVAL_S = 1.0

MODES = {
    "off": {"tracing": False},
    "exported": {"sampling_rate": 1.0, "collect_spans": False},
    "also returned": {"sampling_rate": 1.0},
}
"""The peers' settings. By default, an executor both exports its spans and returns them."""

LOOP = b"let sum = 0; for (let i = 0; i < 3e6; i++) sum += i; print(sum)"

WORKLOADS = {
    "tiny": ("word_count.wasm", [b"one two three\n"] * 50),
    "long": ("javascript.wasm", [LOOP] * 5),
}
"""The module and the inputs of one job."""

SETTLE_S = 0.5
"""Pause after a job, in which the executor returns its last spans."""

ROUNDS = 3
JOBS_PER_ROUND = 3
ROLES = ("requester", "executor")


def write_inputs(directory: Path, contents: list[str]) -> None:
    directory.mkdir()
    for number, content in enumerate(contents):
        (directory / f"{number:05}").write_text(content)


def map_command(requester: Peer, module: str, inputs: Path, outputs: Path) -> list:
    options = "--output-dir", outputs, "--node", requester.data_dir, "--json"
    return [ZEROSTATE, "task", "map", PROGRAMS / module, inputs, *options]


def descendants(pid: int) -> list[int]:
    found = [pid]
    for each in found:
        for children in Path(f"/proc/{each}/task").glob("*/children"):
            with suppress(OSError):
                found += map(int, children.read_text().split())
    return found[1:]


def family_cpu_s(pid: int) -> float:
    """Return the CPU time of a process and its descendants, including those that ended."""
    ended = (stat_fields(each)[13:15] for each in (pid, *descendants(pid)))
    ticks = sum(int(user) + int(system) for user, system in ended)
    return tree_cpu_s(pid) + ticks / TICKS_PER_S


def start_chain(stack: ExitStack, directory: Path, funded: list[str]) -> dict:
    """Start a development chain; return the peers' setting for it."""
    options = ["--db", directory / "chain.db", "--contract", CONTRACT]
    for name in funded:
        (directory / name).mkdir(mode=0o700)
        options += ["--fund", directory / name]
    chain = start(stack, sys.executable, "-m", "zerostate.payment.devchain", *options)
    url = json.loads(chain.stdout.readline())["url"]
    return {"url": url, "contract": CONTRACT, "confirmations": 1}


def sample_sizes(peers: list[Peer], command_pid: int) -> dict[str, int]:
    """Return the resident memory of each process and the size of each write-ahead log."""
    sizes = {"task map": rss_bytes(command_pid)}
    for peer in peers:
        name = peer.data_dir.name
        sizes[name] = rss_bytes(peer.pid)
        if workers := descendants(peer.pid):
            sizes[f"{name} workers"] = sum(map(rss_bytes, workers))
        for path in sorted(peer.data_dir.glob("*-wal")):
            sizes[f"{name} {path.name}"] = path.stat().st_size
    return sizes


def measure_growth(directory: Path, tasks: int) -> None:
    names = ["executor-1", "executor-2", "requester"]
    inputs, outputs = directory / "inputs", directory / "outputs"
    write_inputs(inputs, [f"word {number}\n" for number in range(tasks)])
    with ExitStack() as stack:
        backend = stack.enter_context(running_stack(None, directory / "stack"))
        common = {
            "otlp_endpoint": f"http://127.0.0.1:{backend.otlp_http_port}",
            "chain": start_chain(stack, directory, names),
        }
        executors = [
            stack.enter_context(Peer(directory / name, capabilities=["wasm"], **common))
            for name in names[:-1]
        ]
        bootstrap = [executor.address() for executor in executors]
        requester = stack.enter_context(
            Peer(directory / names[-1], bootstrap=bootstrap, **common)
        )
        requester.address()
        peers = [requester, *executors]
        peaks = defaultdict(lambda: [0] * 10)
        command = map_command(requester, "word_count.wasm", inputs, outputs)
        started_s = time.monotonic()
        with (
            (directory / "summary.json").open("w") as summary,
            subprocess.Popen(command, stdout=summary) as job,
        ):
            while job.poll() is None:
                # A process may end while it is sampled.
                with suppress(FileNotFoundError, ProcessLookupError):
                    done = len(os.listdir(outputs)) - 1  # noqa: PTH208  # faster
                    tenth = min(max(done, 0) * 10 // tasks, 9)
                    for name, size in sample_sizes(peers, job.pid).items():
                        peaks[name][tenth] = max(peaks[name][tenth], size)
                time.sleep(SAMPLE_INTERVAL_S)
        print(f"{tasks} tasks in {time.monotonic() - started_s:.0f} s")
        print(
            f"{'peak MB, up to task':30}",
            *(f"{tasks * n // 10:6}" for n in range(1, 11)),
        )
        for name, sizes in peaks.items():
            print(f"{name:30}", *(f"{size / 1e6:6.1f}" for size in sizes), flush=True)
        verify_job(directory, peers, backend.query_url)


def verify_job(directory: Path, peers: list[Peer], query_url: str) -> None:
    summary = json.loads((directory / "summary.json").read_text())
    for path in (directory / "inputs").iterdir():
        output = directory / "outputs" / path.name
        if output.read_text() != f"1 2 {path.stat().st_size}\n":
            sys.exit(f"wrong output in {output}")
    for peer in reversed(peers):
        peer.flush()
    paid, *earned = (
        sum(channel["paid"] for channel in peer.run("channel", "list")["channels"])
        for peer in peers
    )
    print(f"cost {summary['cost']}, paid {paid}, earned {sum(earned)}", flush=True)
    if not summary["cost"] == paid == sum(earned):
        sys.exit("the channels disagree with the job's cost")
    verify = [ZEROSTATE, "trace", "verify", summary["trace_id"], "--url", query_url]
    subprocess.run(verify, check=True)


class CountingSink(Sink):
    """OTLP/HTTP endpoint that counts spans, and the bytes of requests with their headers."""

    def do_POST(self) -> None:  # noqa: N802  # the standard library's naming
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/v1/traces":
            groups = TracesData.FromString(body).resource_spans
            self.server.counts.update(
                spans=sum(len(s.spans) for group in groups for s in group.scope_spans),
                bytes=len(self.raw_requestline) + len(str(self.headers)) + len(body),
            )
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Network:
    """A requester and an executor, each with its own OTLP endpoint."""

    def __init__(self, stack: ExitStack, directory: Path, settings: dict) -> None:
        self._stack, self._directory, self._settings = stack, directory, settings
        self.peers: dict[str, Peer] = {}
        self._exported: dict[str, Counter] = {}
        self._proxy = Proxy(self._start("executor", capabilities=["wasm"]))
        self._start("requester", bootstrap=[self._proxy.address])
        self._client = stack.enter_context(Client(directory / "requester"))

    def _start(self, role: str, **settings: object) -> str:
        sink = ThreadingHTTPServer(("127.0.0.1", 0), CountingSink)
        sink.counts = self._exported[role] = Counter()
        threading.Thread(target=sink.serve_forever, daemon=True).start()
        settings["otlp_endpoint"] = f"http://127.0.0.1:{sink.server_port}"
        peer = Peer(self._directory / role, **self._settings, **settings)
        self.peers[role] = self._stack.enter_context(peer)
        return peer.address()

    def _totals(self) -> Counter:
        totals = Counter(
            p2p_bytes=self._proxy.sent_bytes + self._proxy.received_bytes,
        )
        for role, peer in self.peers.items():
            peer.flush()
            totals[role, "cpu_s"] = family_cpu_s(peer.pid)
            totals.update({(role, name): n for name, n in self._exported[role].items()})
        return totals

    def run_job(self, module: str, inputs: list[bytes]) -> Counter:
        """Run a job, and return what it used."""
        before = self._totals()
        results = list(self._client.map(PROGRAMS / module, inputs))
        time.sleep(SETTLE_S)
        used = self._totals()
        used.subtract(before)
        for result in results:
            receipt = self._directory / "requester/tasks" / result.task_id / "receipt"
            used["module_s"] += open_receipt(receipt.read_bytes()).cpu_time_ns / 1e9
        used["executor", "cpu_s"] -= used["module_s"]
        return used


def run_round(directory: Path) -> dict[tuple[str, str], dict]:
    """Return the use per task and the final memory, for each workload and mode."""
    figures = {}
    with ExitStack() as stack:
        networks = {
            mode: Network(stack, directory / mode, settings)
            for mode, settings in MODES.items()
        }
        for workload, (module, inputs) in WORKLOADS.items():
            used = {mode: Counter() for mode in MODES}
            for network in networks.values():
                network.run_job(
                    module, inputs[: len(inputs) // 5]
                )  # compiles the module
            for mode in [*MODES] * JOBS_PER_ROUND:
                used[mode].update(networks[mode].run_job(module, inputs))
            for mode, network in networks.items():
                tasks = JOBS_PER_ROUND * len(inputs)
                own = Counter({name: n / tasks for name, n in used[mode].items()})
                for role, peer in network.peers.items():
                    own[role, "rss_bytes"] = rss_bytes(peer.pid)
                own["workers", "rss_bytes"] = sum(
                    map(rss_bytes, descendants(network.peers["executor"].pid))
                )
                figures[workload, mode] = own
    print(f"load average: {os.getloadavg()[0]:.1f}", flush=True)
    return figures


def compare(off: Counter, on: Counter) -> dict[str, float]:
    """Return the figures of one mode in one round, beside those without tracing."""
    rows = {"module, CPU ms per task": on["module_s"] * 1000}
    for role in ROLES:
        cpu_s, rss = (role, "cpu_s"), (role, "rss_bytes")
        untraced_s = off[cpu_s] + (off["module_s"] if role == "executor" else 0)
        spans = on[role, "spans"]
        rows |= {
            f"{role}, CPU ms per task": on[cpu_s] * 1000,
            f"{role}, added CPU ms": (on[cpu_s] - off[cpu_s]) * 1000,
            f"{role}, added CPU %": (on[cpu_s] - off[cpu_s]) / untraced_s * 100,
            f"{role}, MB": on[rss] / 1e6,
            f"{role}, added MB": (on[rss] - off[rss]) / 1e6,
            f"{role}, spans per task": spans,
            f"{role}, OTLP bytes per span": spans and on[role, "bytes"] / spans,
        }
    added_s = sum(on[role, "cpu_s"] - off[role, "cpu_s"] for role in ROLES)
    untraced_s = off["module_s"] + sum(off[role, "cpu_s"] for role in ROLES)
    return rows | {
        "both, added CPU %": added_s / untraced_s * 100,
        "workers, MB": on["workers", "rss_bytes"] / 1e6,
        "bytes between the peers per task": on["p2p_bytes"],
    }


def measure_tracing(directory: Path) -> None:
    rounds = [run_round(directory / str(number)) for number in range(ROUNDS)]
    for workload in WORKLOADS:
        print(
            f"\n{workload + ' tasks: median (range)':34}", *(f"{m:28}" for m in MODES)
        )
        columns = [
            [compare(each[workload, "off"], each[workload, mode]) for each in rounds]
            for mode in MODES
        ]
        for name in columns[0][0]:
            values = ([rows[name] for rows in column] for column in columns)
            cells = (f"{median(v):.1f} ({min(v):.1f} to {max(v):.1f})" for v in values)
            print(f"{name:34}", *(f"{cell:28}" for cell in cells))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("measurement", choices=["growth", "tracing"])
    parser.add_argument("--tasks", type=int, default=10_000)
    parser.add_argument("--keep", type=Path, help="new directory for the peers' data")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        directory = (options.keep or Path(temporary)).absolute()
        directory.mkdir(exist_ok=True)
        if options.measurement == "growth":
            measure_growth(directory, options.tasks)
        else:
            measure_tracing(directory)


if __name__ == "__main__":
    main()
