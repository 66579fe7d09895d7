"""Incidents of a task network: `python benchmarks/network_laboratory.py DIRECTORY --seed N`.

A requester runs a steady stream of small jobs on real peers, and only it exports spans. Ten
faults are injected in a random order, with ordinary work between them. DIRECTORY keeps the
spans and the labels; without `--seed`, they are evaluated and scored again.

The laboratory runs in its own user, mount and network namespaces. It takes 22 minutes.
"""

import argparse
import json
import os
import random
import re
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import trio
from incident_api import reports
from servers import running_stack

from zerostate.cli.demo.plan import CONTRACT, chain_settings
from zerostate.client import Client
from zerostate.errors import InsufficientGasError, ZeroStateError
from zerostate.payment.chain import ChainConfig
from zerostate.payment.chain.account import open_chain
from zerostate.payment.config import KEY_FILE
from zerostate.payment.keys.key_file import load_or_create_key

PROGRAMS = Path(__file__).parents[1] / "examples" / "tasks"
CHAIN_PORT = 8545

WARM_UP_S = 90
FAULT_S = 45
RECOVERY_S = 35
ORDINARY_S = 25
REST_S = 15
TASKS_PER_S = 1.5
SLACK_S = 20

REASONS = {
    "slow": "was slow.*(?<!as fast as before); ",
    "dead": "crash",
    "suspended": "suspended",
    "disk": "disk",
    "clock": "clock",
    "loss": "^The connection to",
    "relay": "^The relay",
    "chain": "chain.* was (unreachable|stalled)",
    "funds": "out of funds",
    "wrong": "wrong result",
}
"""The pattern that the summary of each fault must match."""

ORDINARY = ("program_error", "longer_program", "large_job", "clean_shutdown")


def tree(pid: int) -> list[int]:
    """Return a process and its descendants."""
    found = [pid]
    for each in found:
        with suppress(OSError):
            for children in Path(f"/proc/{each}/task").glob("*/children"):
                found += map(int, children.read_text().split())
    return found


class Laboratory:
    """The processes, the faults and the ordinary work. Each of the last two is a context."""

    def __init__(self, directory: Path, otlp_port: int, seed: int, executors: int):
        self.directory, self.random = directory, random.Random(seed)
        self.executors = [f"executor-{number}" for number in range(1, executors + 1)]
        self.relayed = self.executors[-1]
        self.processes: dict[str, subprocess.Popen] = {}
        self.ready: dict[str, dict] = {}
        self.settings: dict[str, dict] = {}
        self.otlp_port = otlp_port
        self.script = b""
        self.max_total = 10**7

    def start(self, name: str) -> None:
        own = self.directory / name
        command = [
            Path(__file__).with_name("network_peer.py"),
            "--config",
            own / "peer.json",
        ]
        if name == "chain":
            funded = ["bank", "requester", *self.executors]
            command = [
                *("-m", "zerostate.payment.devchain", "--supervised"),
                *(
                    "--db",
                    own / "chain.db",
                    "--port",
                    CHAIN_PORT,
                    "--contract",
                    CONTRACT,
                ),
                *(
                    e
                    for peer in funded
                    for e in ("--fund", self.directory / peer / "data")
                ),
            ]
        else:
            (own / "peer.json").write_text(json.dumps(self.settings[name]))
        with (own / "log").open("a") as log:
            self.processes[name] = process = subprocess.Popen(
                [sys.executable, *map(str, command)], stdout=subprocess.PIPE, stderr=log
            )
        self.ready[name] = json.loads(process.stdout.readline())

    def start_peer(self, name: str, **settings) -> None:
        self.settings[name] = {
            "service_name": name,
            "data_dir": str(self.directory / name / "data"),
            "listen": [f"/ip4/127.0.1.{len(self.settings) + 1}/tcp/4001"],
            "otlp_endpoint": f"http://127.0.0.1:{self.otlp_port}",
            "export_spans": name == "requester",
            "workers": 1,
            **settings,
        }
        self.start(name)

    def start_all(self) -> None:
        for name in ("chain", "bank", "relay", "requester", *self.executors):
            data = self.directory / name / "data"
            data.mkdir(mode=0o700, parents=True)
            if name in self.executors:
                options = "size=300m,mode=700"
                subprocess.run(
                    ["mount", "-t", "tmpfs", "-o", options, "tmpfs", data], check=True
                )
        chain = chain_settings(CHAIN_PORT)
        self.start("chain")
        self.start_peer("relay", relay_service=True)
        self.start_peer("requester", spot_check_ratio=0.25, **chain)
        # Every peer pings every other. On one machine, that must not grow with the square.
        p2p = {"ping_interval_s": max(1.0, len(self.executors) ** 2 / 30)}
        for name in self.executors:
            route = {"bootstrap": self.ready["requester"]["addresses"][:1]}
            if name == self.relayed:
                relay = self.ready["relay"]["addresses"][0]
                route = {"listen": [], "relays": [relay]}
            self.start_peer(name, capabilities=["wasm"], p2p=p2p, **route, **chain)
        # The requester dials the relayed executor, whose address is only now known.
        circuit = f"{relay}/p2p-circuit/p2p/{self.ready[self.relayed]['peer_id']}"
        self.settings["requester"]["bootstrap"] = [circuit]
        self.end("requester", signal.SIGTERM)
        self.start("requester")

    def send(self, name: str, number: int) -> None:
        for pid in tree(self.processes[name].pid):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def end(self, name: str, number: int) -> None:
        if number == signal.SIGKILL:
            self.send(name, number)
        else:
            self.processes[name].send_signal(number)
        self.processes[name].communicate()

    def stop_all(self) -> None:
        for name in self.processes:
            self.end(name, signal.SIGKILL)
        for name in self.executors:
            subprocess.run(["umount", self.directory / name / "data"], check=False)

    def run_job(self, module: str, inputs: list[bytes]) -> None:
        price = {"base": 1_000, "per_gigafuel": 10**6, "max_total": self.max_total}
        with suppress(ZeroStateError):  # The spans record it.
            list(self.client.map(PROGRAMS / module, inputs, manifest={"price": price}))

    def run_jobs(self, pool: ThreadPoolExecutor, stop: threading.Event) -> None:
        size, choice = len(self.executors), random.Random(self.random.random())
        while not stop.wait(size / TASKS_PER_S):
            module = choice.choice(["word_count.wasm", "sha256_phases.wasm"])
            inputs = [b"word " * choice.randrange(100, 5_000) for _ in range(size)]
            if self.script and choice.random() < 0.5:
                module, inputs = "javascript.wasm", [self.script] * 3
            pool.submit(self.run_job, module, inputs)

    def victim(self) -> str:
        return self.random.choice(self.executors[:-1])

    @contextmanager
    def slow(self):
        name, stop = self.victim(), threading.Event()

        def throttle() -> None:
            while not stop.wait(0.05):
                self.send(name, signal.SIGSTOP)
                time.sleep(0.45)
                self.send(name, signal.SIGCONT)

        thread = threading.Thread(target=throttle, daemon=True)
        thread.start()
        yield name
        stop.set()
        thread.join()

    @contextmanager
    def absent(self, name: str, number: int):
        self.end(name, number)
        yield name
        self.start(name)

    @contextmanager
    def paused(self, name: str):
        self.send(name, signal.SIGSTOP)
        yield name
        self.send(name, signal.SIGCONT)

    @contextmanager
    def switched(self, fault: str):
        name = self.victim()
        (switch := self.directory / name / fault).touch()
        yield name
        switch.unlink()

    @contextmanager
    def disk(self):
        name = self.victim()
        data = self.directory / name / "data"
        with (data / "filler").open("wb") as filler:
            space = os.statvfs(data)
            os.posix_fallocate(
                filler.fileno(), 0, space.f_bavail * space.f_frsize - 2**22
            )
        yield name
        (data / "filler").unlink()

    @contextmanager
    def chain(self):
        with self.paused("chain"), self.exhausted_channels():
            yield "chain"

    @contextmanager
    def funds(self):
        trio.run(self.transfer, "requester", "bank", 0.999)
        with self.exhausted_channels():
            yield "requester"
        trio.run(self.transfer, "bank", "requester", 0.5)

    @contextmanager
    def exhausted_channels(self):
        """Raise the price cap of tasks above the deposit of every open channel."""
        usual, self.max_total = self.max_total, 2 * 10**15
        yield
        self.max_total = usual

    async def transfer(self, sender: str, receiver: str, ratio: float) -> None:
        source, target = (
            load_or_create_key(self.directory / each / "data" / KEY_FILE)
            for each in (sender, receiver)
        )
        with TemporaryDirectory() as journal:
            url = f"http://127.0.0.1:{CHAIN_PORT}"
            config = ChainConfig(data_dir=Path(journal), url=url, confirmations=1)
            async with open_chain(config, source) as chain:
                amount = int(await chain.balance(source.address) * ratio)
                while True:
                    try:
                        await chain.confirm(
                            await chain.transfer(target.address, amount)
                        )
                    except InsufficientGasError:
                        # An account keeps a reserve, which depends on the price of gas.
                        amount -= 10**14
                    else:
                        return

    @contextmanager
    def running(self, script: bytes):
        self.script = script
        yield ""
        self.script = b""

    @contextmanager
    def large_job(self):
        inputs = [b"word " * number for number in range(100)]
        thread = threading.Thread(target=self.run_job, args=("word_count.wasm", inputs))
        thread.start()
        yield ""
        thread.join()

    def event(self, kind: str):
        long_loop = b"let s = 0; for (let i = 0; i < 3e6; i++) s += i; print(s)"
        events = {
            "slow": self.slow,
            "disk": self.disk,
            "chain": self.chain,
            "funds": self.funds,
            "large_job": self.large_job,
            "dead": lambda: self.absent(self.victim(), signal.SIGKILL),
            "suspended": lambda: self.paused(self.victim()),
            "relay": lambda: self.absent("relay", signal.SIGKILL),
            "clock": lambda: self.switched("clock"),
            "loss": lambda: self.switched("loss"),
            "wrong": lambda: self.switched("wrong"),
            "program_error": lambda: self.running(b"throw new Error('bad row')"),
            "longer_program": lambda: self.running(long_loop),
            "clean_shutdown": lambda: self.absent(self.victim(), signal.SIGTERM),
        }
        return events[kind]()

    def play(self, kinds: list[str]):
        """Yield the label of each fault and each period of ordinary work."""
        self.random.shuffle(kinds)
        # A wrong result excludes its executor for an hour.
        kinds.sort(key="wrong".__eq__)
        ordinary = self.random.sample(ORDINARY, len(ORDINARY))
        time.sleep(WARM_UP_S)
        for number, fault in enumerate(kinds):
            events = (
                (ordinary[number % len(ordinary)], ORDINARY_S, REST_S),
                (fault, FAULT_S, RECOVERY_S),
            )
            for kind, length_s, pause_s in events:
                with self.event(kind) as name:
                    start_s = time.time()
                    time.sleep(length_s)
                peer_id = self.ready.get(name, {}).get("peer_id", name)
                cause = f"^({name}|{peer_id}|{name}-\\d+)$"
                yield {
                    "kind": kind,
                    "cause": cause,
                    "start": start_s,
                    "end": time.time(),
                }
                time.sleep(pause_s)


def record(directory: Path, seed: int, executors: int, kinds: list[str]) -> None:
    labels, stop = [], threading.Event()
    with ExitStack() as cleanup:
        stack = cleanup.enter_context(running_stack(None, directory / "stack"))
        laboratory = Laboratory(
            directory / "peers", stack.otlp_http_port, seed, executors
        )
        pool = ThreadPoolExecutor(100)
        cleanup.callback(laboratory.stop_all)
        laboratory.start_all()
        laboratory.client = Client(directory / "peers" / "requester" / "data")
        cleanup.callback(stop.set)
        threading.Thread(
            target=laboratory.run_jobs, args=(pool, stop), daemon=True
        ).start()
        for label in laboratory.play(kinds):
            labels.append(label)
            (directory / "labels.json").write_text(json.dumps(labels, indent=1))


def score(directory: Path) -> None:
    labels = json.loads((directory / "labels.json").read_text())
    for stored in (directory / "stack").glob("incidents.db*"):
        stored.unlink()
    with running_stack(None, directory / "stack") as stack:
        found = reports(stack, labels[0]["start"] - WARM_UP_S, time.time())
    faults, right = [each for each in labels if each["kind"] in REASONS], 0
    for label in faults:
        own = [
            each
            for each in found
            if label["start"] - SLACK_S <= each.start_s <= label["end"]
            and re.search(label["cause"], each.cause)
        ][:1]
        is_right = any(re.search(REASONS[label["kind"]], each.summary) for each in own)
        right += is_right
        found = [each for each in found if each not in own]
        verdict = "right" if is_right else "no reason" if own else "missed"
        print(f"{label['kind']:10} {verdict:10}", *(each.summary for each in own))
    for each in found:
        earlier = [
            label["kind"] for label in labels if label["start"] <= each.start_s + 5
        ]
        print(f"{'':10} {'other':10} {each.summary} (after {earlier[-1:]})")
    print(
        f"{right} of {len(faults)} with the peer and the reason; {len(found)} other reports"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("directory", type=Path)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--executors", type=int, default=3)
    parser.add_argument("--faults", nargs="+", choices=REASONS, default=list(REASONS))
    arguments = parser.parse_args()
    if os.getpid() != 1:
        # As the first process of its namespace, it takes all others with it when it ends.
        namespaces = "--map-root-user", "--mount-proc", "--net", "--pid", "--kill-child"
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    directory = arguments.directory.absolute()
    if arguments.seed is not None:
        record(directory, arguments.seed, arguments.executors, arguments.faults)
    score(directory)
    sys.stdout.flush()
    os._exit(0)  # Jobs that still wait for the stopped peers have threads.


if __name__ == "__main__":
    main()
