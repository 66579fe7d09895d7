"""The peers of `network_laboratory.py`, their work and their faults."""

import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from zerostate.cli.demo.plan import CONTRACT, chain_settings
from zerostate.errors import InsufficientGasError, ZeroStateError
from zerostate.node.group.roster import ROSTER_NAME, Roster
from zerostate.node.storage.data_dir import IDENTITY_NAME
from zerostate.node.storage.identity import load_or_create
from zerostate.payment.chain import ChainConfig
from zerostate.payment.chain.account import open_chain
from zerostate.payment.config import KEY_FILE
from zerostate.payment.keys.key_file import load_or_create_key

PROGRAMS = Path(__file__).parents[2] / "examples" / "tasks"
CHAIN_PORT = 8545

TASKS_PER_S = 1.5
MAX_JOBS = 4
"""A longer backlog after an outage would overload the machine that all peers share."""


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
        self.direct, self.relayed = self.executors[::2], self.executors[1::2]
        self.processes: dict[str, subprocess.Popen] = {}
        self.ready: dict[str, dict] = {}
        self.settings: dict[str, dict] = {}
        self.otlp_port = otlp_port
        self.script = b""
        self.max_total = 10**7

    def launcher(self, _name: str) -> list[str]:
        """Return the command that runs Python for a peer."""
        return [sys.executable]

    def start(self, name: str) -> None:
        own = self.directory / name
        command = [
            "-m",
            "benchmarks.accuracy.network_peer",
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
                [*self.launcher(name), *map(str, command)],
                stdout=subprocess.PIPE,
                stderr=log,
                # Linux divides CPU time among sessions, and each peer stands for a host.
                start_new_session=True,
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
        for name in ("chain", "bank", "owner", "requester", *self.executors):
            data = self.directory / name / "data"
            data.mkdir(mode=0o700, parents=True)
            if name in self.executors:
                options = "size=300m,mode=700"
                subprocess.run(
                    ["mount", "-t", "tmpfs", "-o", options, "tmpfs", data], check=True
                )
        chain = chain_settings(CHAIN_PORT)
        self.start("chain")
        group = self.create_group()
        self.start_peer("owner", group=group, relay_service=True, **chain)
        owner = self.ready["owner"]["addresses"][:1]
        p2p = {
            # Every peer pings every other. On one machine, that must not grow with the square.
            "ping_interval_s": max(1.0, len(self.executors) ** 2 / 30),
            # Peers must have reconnected before the next fault.
            "redial_cap_s": 8,
        }
        member = {"group": group, "bootstrap": owner, "p2p": p2p, **chain}
        # Two peers that do not listen can only be connected through the relay.
        behind_nat = {"listen": [], "relays": owner}
        for name in self.executors:
            route = behind_nat if name in self.relayed else {}
            self.start_peer(name, capabilities=["wasm"], **member, **route)
        direct = [self.ready[name]["addresses"][0] for name in self.direct]
        member["bootstrap"] = owner + direct
        self.start_peer("requester", spot_check_ratio=0.25, **member, **behind_nat)

    def create_group(self) -> str:
        """Give every peer the roster of a private group, and return the owner's id."""
        names = "owner", "requester", *self.executors
        directories = [self.directory / name / "data" for name in names]
        ids = [load_or_create(each / IDENTITY_NAME).peer_id for each in directories]
        roster = Roster(owner=ids[0], members=dict(zip(ids, names, strict=True)))
        for each in directories:
            (each / ROSTER_NAME).write_text(roster.model_dump_json())
        return roster.owner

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
        jobs = []
        while not stop.wait(size / TASKS_PER_S):
            jobs = [each for each in jobs if not each.done()]
            module = choice.choice(["word_count.wasm", "sha256_phases.wasm"])
            inputs = [b"word " * choice.randrange(100, 5_000) for _ in range(size)]
            if self.script and choice.random() < 0.5:
                module, inputs = "javascript.wasm", [self.script] * 3
            if len(jobs) < MAX_JOBS:
                jobs.append(pool.submit(self.run_job, module, inputs))

    @contextmanager
    def slow(self, name: str, pause_s: float = 0.45):
        stop = threading.Event()

        def throttle() -> None:
            while not stop.wait(0.05):
                self.send(name, signal.SIGSTOP)
                time.sleep(pause_s)
                self.send(name, signal.SIGCONT)

        thread = threading.Thread(target=throttle, daemon=True)
        thread.start()
        yield
        stop.set()
        thread.join()

    @contextmanager
    def absent(self, names: list[str], number: int):
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(lambda name: self.end(name, number), names))
            yield
            list(pool.map(self.start, names))

    @contextmanager
    def paused(self, name: str):
        self.send(name, signal.SIGSTOP)
        yield
        self.send(name, signal.SIGCONT)

    @contextmanager
    def switched(self, name: str, fault: str):
        (switch := self.directory / name / fault).touch()
        yield
        switch.unlink()

    @contextmanager
    def disk(self, name: str):
        data = self.directory / name / "data"
        with (data / "filler").open("wb") as filler:
            space = os.statvfs(data)
            os.posix_fallocate(
                filler.fileno(), 0, space.f_bavail * space.f_frsize - 2**22
            )
        yield
        (data / "filler").unlink()

    @contextmanager
    def chain(self):
        with self.paused("chain"), self.exhausted_channels():
            yield

    @contextmanager
    def funds(self):
        trio.run(self.transfer, "requester", "bank", 0.999)
        with self.exhausted_channels():
            yield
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
        yield
        self.script = b""

    @contextmanager
    def large_job(self):
        inputs = [b"word " * number for number in range(100)]
        thread = threading.Thread(target=self.run_job, args=("word_count.wasm", inputs))
        thread.start()
        yield
        thread.join()

    def event(self, kind: str, name: str):
        long_loop = b"let s = 0; for (let i = 0; i < 3e6; i++) s += i; print(s)"
        events = {
            "slow": lambda: self.slow(name),
            "disk": lambda: self.disk(name),
            "chain": self.chain,
            "funds": self.funds,
            "large_job": self.large_job,
            "dead": lambda: self.absent([name], signal.SIGKILL),
            "all_dead": lambda: self.absent(self.executors, signal.SIGKILL),
            "all_stopped": lambda: self.absent(self.executors, signal.SIGTERM),
            "suspended": lambda: self.paused(name),
            "relay": lambda: self.absent([name], signal.SIGKILL),
            "clock": lambda: self.switched(name, "clock"),
            "loss": lambda: self.switched(name, "loss"),
            "own_loss": lambda: self.switched(name, "loss"),
            "offline": lambda: self.switched(name, "offline"),
            "wrong": lambda: self.switched(name, "wrong"),
            "program_error": lambda: self.running(b"throw new Error('bad row')"),
            "longer_program": lambda: self.running(long_loop),
            "clean_shutdown": lambda: self.absent([name], signal.SIGTERM),
        }
        return events[kind]()
