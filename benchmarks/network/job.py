"""Upload volume, CPU overhead and memory of ``zerostate task map``.

    python -m benchmarks.network.job [--parts 100] [--module WASM] [--keep DIR]

Starts a requester and two executors as real processes, with payment and span export, and
sums a CSV file in parts of 175 kB with examples/programs/csv_totals.go. The module is
built with Go unless --module is set. --keep retains the executors' compiled modules in
DIR, which saves their compilation in later runs.

Uploads are the bytes that the requester sends to the executors, counted by a TCP proxy.
Overhead is the CPU time of the three peers, their workers and the command, minus the CPU
time in the receipts, which is that of compiling and running the module.
"""

import argparse
import json
import os
import random
import resource
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise
from pathlib import Path
from typing import Self

from zerostate.evidence.receipt import open_receipt

ZEROSTATE = Path(sys.executable).with_name("zerostate")
SOURCE = Path(__file__).parents[2] / "examples" / "programs" / "csv_totals.go"
ROWS = 7_500
EXECUTORS = 2
TARGET_OVERHEAD_MS = 50
TARGET_UPLOAD_RATIO = 1.2
TIMEOUT_S = 60
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def main() -> None:
    """Run the job and print the measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--parts", type=int, default=100)
    parser.add_argument("--module", type=Path)
    parser.add_argument("--keep", type=Path)
    options = parser.parse_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        module = options.module or build(directory)
        expected = write_parts(directory / "parts", options.parts)
        sink = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Sink))
        threading.Thread(target=sink.serve_forever, daemon=True).start()
        common = {"otlp_endpoint": f"http://127.0.0.1:{sink.server_port}"}
        executors = []
        for number in range(EXECUTORS):
            data_dir = (options.keep or directory) / f"executor{number}"
            shutil.rmtree(data_dir / "contents", ignore_errors=True)
            peer = Peer(data_dir, capabilities=["wasm"], **common)
            executors.append(stack.enter_context(peer))
        proxies = [Proxy(peer.address()) for peer in executors]
        bootstrap = [proxy.address for proxy in proxies]
        requester = stack.enter_context(
            Peer(directory / "requester", bootstrap=bootstrap, **common)
        )
        requester.address()
        measure(module, directory, expected, [requester, *executors], proxies)


def measure(
    module: Path,
    directory: Path,
    expected: dict[str, str],
    peers: list["Peer"],
    proxies: list["Proxy"],
) -> None:
    requester, parts, outputs = peers[0], len(expected), directory / "outputs"
    command = [ZEROSTATE, "task", "map", module, directory / "parts", "--json"]
    command += ["--output-dir", outputs, "--node", requester.data_dir]
    before_s = [peer.cpu_s() for peer in peers]
    command_before_s, started_s = children_cpu_s(), time.monotonic()
    samples = []
    with subprocess.Popen(
        [*command, "--", "region", "amount"], stdout=subprocess.PIPE
    ) as job:
        while job.poll() is None:
            time.sleep(0.25)
            done = len(os.listdir(outputs)) - 1 if outputs.exists() else 0  # noqa: PTH208  # faster
            cpu_s = sum(cpu_time_s(peer.pid) for peer in peers)
            memory = [rss_bytes(peer.pid) for peer in peers]
            samples.append((done, time.monotonic(), cpu_s, memory))
        summary = json.loads(job.stdout.read())
    elapsed_s = time.monotonic() - started_s
    command_s = children_cpu_s() - command_before_s
    requester.flush()
    for peer in peers[1:]:
        peer.flush()
    used_s = [peer.cpu_s() - s for peer, s in zip(peers, before_s, strict=True)]
    if any((outputs / name).read_text() != text for name, text in expected.items()):
        sys.exit(f"wrong outputs: {summary}")
    receipts = [
        open_receipt(path.read_bytes())
        for path in (requester.data_dir / "tasks").glob("task-*/receipt")
    ]
    paid = sum(
        channel["paid"] for channel in requester.run("channel", "list")["channels"]
    )
    if paid != summary["cost"]:
        sys.exit(f"the channels paid {paid}, but the job cost {summary['cost']}")

    work_s = sum(receipt.cpu_time_ns for receipt in receipts) / 1e9
    input_bytes = sum(path.stat().st_size for path in (directory / "parts").iterdir())
    module_bytes = module.stat().st_size
    sent_bytes = sum(proxy.sent_bytes for proxy in proxies)
    ratio = (sent_bytes - EXECUTORS * module_bytes) / input_bytes
    print(
        f"{parts} parts in {elapsed_s:.1f} s; tasks per executor:",
        *summary["executors"].values(),
    )
    print(
        f"uploads: {sent_bytes / 1e6:.1f} MB = {EXECUTORS} x {module_bytes / 1e6:.1f} MB"
        f" + {ratio:.3f} x {input_bytes / 1e6:.1f} MB; target: {TARGET_UPLOAD_RATIO}"
    )
    show_overhead(parts, used_s, work_s, command_s)
    show_growth(parts, samples)


def show_overhead(
    parts: int, used_s: list[float], work_s: float, command_s: float
) -> None:
    overhead_s = sum(used_s) - work_s
    for name, cpu_s in (
        ("module (receipts)", work_s),
        ("requester", used_s[0]),
        ("executors, without the module", overhead_s - used_s[0]),
        (f"overhead of all peers; target: {TARGET_OVERHEAD_MS}", overhead_s),
        ("command, including its startup", command_s),
    ):
        print(f"{cpu_s / parts * 1000:7.1f} ms of CPU per task: {name}")


def show_growth(parts: int, samples: list[tuple[int, float, float, list[int]]]) -> None:
    """Print time and memory for each fifth of the job, after its first tenth."""
    marks = [
        next(sample for sample in samples if sample[0] >= parts * tenths // 10)
        for tenths in (1, 2, 4, 6, 8, 10)
    ]
    print("parts      wall ms/task  peers' CPU ms/task  RSS of each peer, MB")
    for (first, from_s, cpu_from_s, _), (last, to_s, cpu_to_s, memory) in pairwise(
        marks
    ):
        if tasks := last - first:
            print(
                f"{first:>4}-{last:<4}{(to_s - from_s) / tasks * 1000:14.1f}"
                f"{(cpu_to_s - cpu_from_s) / tasks * 1000:20.1f} ",
                *(f"{size / 1e6:.0f}" for size in memory),
            )


def build(directory: Path) -> Path:
    module = directory / "csv_totals.wasm"
    environment = os.environ | {"GOOS": "wasip1", "GOARCH": "wasm"}
    command = [shutil.which("go") or "go", "build", "-o", module, SOURCE]
    subprocess.run(command, env=environment, check=True)
    return module


def write_parts(directory: Path, parts: int) -> dict[str, str]:
    """Write the inputs; return the expected output for each file name."""
    directory.mkdir()
    rng, regions = random.Random(1), ("east", "north", "south", "west")  # test data
    rows = [(rng.choice(regions), rng.randrange(1000)) for _ in range(ROWS)]
    body = "".join(f"2024-05-17,{region},{amount}.00\n" for region, amount in rows)
    amounts = {name: [n for region, n in rows if region == name] for name in regions}
    totals = "".join(f"{name},{len(n)},{sum(n)}.00\n" for name, n in amounts.items())
    expected = {}
    for number in range(parts):
        name = f"part-{number:04}.csv"
        last = f"2024-05-18,zone,{number}.00\n"
        (directory / name).write_text(f"day,region,amount\n{body}{last}")
        expected[name] = f"region,count,amount\n{totals}zone,1,{number}.00\n"
    return expected


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def stat_fields(pid: int | str) -> list[str]:
    """Return the fields of /proc/PID/stat after the command name; see proc_pid_stat(5)."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def cpu_time_s(pid: int) -> float:
    """Return the CPU time of a process and of the children that it has waited for."""
    return sum(map(int, stat_fields(pid)[11:15])) / TICKS_PER_S


def rss_bytes(pid: int) -> int:
    return int(stat_fields(pid)[21]) * resource.getpagesize()


class Sink(BaseHTTPRequestHandler):
    """OTLP/HTTP endpoint that discards all spans."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        pass


class Proxy:
    """TCP proxy to a peer that counts the bytes sent to it and received from it."""

    def __init__(self, address: str) -> None:
        fields = address.split("/")
        self._target = (fields[2], int(fields[4]))
        self._listener = socket.create_server(("127.0.0.1", 0))
        fields[4] = str(self._listener.getsockname()[1])
        self.address = "/".join(fields)
        self.sent_bytes = self.received_bytes = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            ends = self._listener.accept()[0], socket.create_connection(self._target)
            for pair in (ends, ends[::-1]):
                pair[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                arguments = (*pair, pair is ends)
                threading.Thread(target=self._copy, args=arguments, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket, is_sent: int) -> None:
        with suppress(OSError), source:
            while data := source.recv(1 << 18):
                if is_sent:
                    self.sent_bytes += len(data)
                else:
                    self.received_bytes += len(data)
                target.sendall(data)


class Peer:
    """A node process with default settings, except that it dials no other peers."""

    def __init__(
        self,
        data_dir: Path,
        environment: dict[str, str] | None = None,
        program: Sequence[str | Path] = (ZEROSTATE,),
        **settings: object,
    ) -> None:
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.data_dir = data_dir
        config = data_dir / "node.json"
        settings |= {"service_name": data_dir.name, "data_dir": str(data_dir)}
        config.write_text(
            json.dumps(settings | {"dht": False, "die_with_parent": True})
        )
        with (data_dir / "log").open("w") as log:
            self._process = subprocess.Popen(
                [*program, "node", "run", "--config", config, "--json"],
                stdout=subprocess.PIPE,
                stderr=log,
                env=environment,
            )
        self.pid = self._process.pid

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._process.terminate()
        self._process.communicate(timeout=TIMEOUT_S)

    def wait_ready(self) -> dict:
        return json.loads(self._process.stdout.readline())

    def address(self) -> str:
        """Wait until the peer is ready, and return its address."""
        return self.wait_ready()["addresses"][0]

    def run(self, *words: str) -> dict:
        command = [ZEROSTATE, *words, "--node", self.data_dir, "--json"]
        return json.loads(subprocess.check_output(command, timeout=TIMEOUT_S))

    def flush(self) -> None:
        """Export the remaining spans, so that their cost is included."""
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(str(self.data_dir / "control.sock"))
            control.sendall(b'{"method": "flush"}\n')
            control.recv(1024)

    def cpu_s(self) -> float:
        """Return the CPU time of the peer and all its descendants."""
        parents = {}
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                parents[int(path.name)] = int(stat_fields(path.name)[1])
        family = [self.pid]
        for pid in family:
            family += [child for child, parent in parents.items() if parent == pid]
        return sum(map(cpu_time_s, family))


if __name__ == "__main__":
    main()
