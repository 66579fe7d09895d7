"""The private group of `network_recording.py`: its peers, their jobs and their faults."""

import importlib.util
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any

from benchmarks.accuracy.network_faults import PROGRAMS, Laboratory, tree
from benchmarks.accuracy.network_links import Network
from zerostate.client import Client, TaskResult
from zerostate.errors import ZeroStateError
from zerostate.node.group.roster import ROSTER_NAME, Roster
from zerostate.node.group.template import PeerOptions, member_config, owner_config
from zerostate.node.storage.data_dir import IDENTITY_NAME
from zerostate.node.storage.identity import load_or_create

MODULES = {"requester-a": "sha256_phases.wasm", "requester-b": "word_count.wasm"}
REQUESTERS = list(MODULES)
EXECUTORS = 9
PEER_PORT = 4101
OTLP_PORT = 4318

JOB_INTERVAL_S = 1.85
"""The mean for each requester. After 2 s without a task, it would form a new guild, which
costs more CPU time and spans than the tasks do."""
MAX_JOBS = 12
"""A longer backlog after an outage would overload the machine that all peers share."""


class Group(Laboratory):
    """A free group with the settings of `node init` and `node join`, and a host per peer.

    The second requester and the executors with even numbers accept no connections, as if
    they were behind NAT. Only the requesters export spans. With a `sampling_rate`, they
    submit single tasks, because jobs are not sampled.
    """

    def __init__(
        self, directory: Path, seed: int, sampling_rate: float | None = None
    ) -> None:
        super().__init__(directory, OTLP_PORT, seed, EXECUTORS)
        self.sampling_rate = sampling_rate
        self.names = ["owner", *self.executors, *REQUESTERS]
        self.network = Network(self.names)
        self.ids: dict[str, str] = {}
        self.jobs: list[dict[str, Any]] = []

    def launcher(self, name: str) -> list[str]:
        return ["ip", "netns", "exec", name, sys.executable]

    def start_all(self) -> None:
        directories = {name: self.directory / name / "data" for name in self.names}
        for name, data in directories.items():
            data.mkdir(mode=0o700, parents=True)
            if name in self.executors:
                mount = ["mount", "-t", "tmpfs", "-o", "size=300m,mode=700", "tmpfs"]
                subprocess.run([*mount, data], check=True)
            self.ids[name] = load_or_create(data / IDENTITY_NAME).peer_id
        members = {peer_id: name for name, peer_id in self.ids.items()}
        roster = Roster(owner=self.ids["owner"], members=members)
        for name, data in directories.items():
            (data / ROSTER_NAME).write_text(roster.model_dump_json())
            self.settings[name] = self._settings(name, data)
            self.start(name)

    def _settings(self, name: str, data: Path) -> dict[str, Any]:
        options = PeerOptions(
            data_dir=data,
            name=name,
            port=None if name in (*self.relayed, REQUESTERS[1]) else PEER_PORT,
            announce=(),
            mdns=False,
            workers=int(name in self.executors),
            otlp_endpoint=f"http://127.0.0.1:{OTLP_PORT}",
            ui_url=None,
            sampling_rate=self.sampling_rate,
        )
        owner, host = self.ids["owner"], self.network.addresses["owner"]
        address = f"/ip4/{host}/tcp/{PEER_PORT}/p2p/{owner}"
        text = (
            owner_config(options, owner, payment=False)
            if name == "owner"
            else member_config(options, owner, address)
        )
        own = {"payment": False, "export_spans": name in REQUESTERS}
        return tomllib.loads(text) | own

    def submit_jobs(self, requester: str, seed: float, stop: threading.Event) -> None:
        """Start jobs of one task at irregular intervals. Each requester has its own program."""
        chance, running = random.Random(seed), []
        while not stop.wait(JOB_INTERVAL_S * chance.uniform(0.95, 1.05)):
            inputs = [b"word " * chance.randrange(2_000, 6_000)]
            running = [each for each in running if each.is_alive()]
            if len(running) < MAX_JOBS:
                arguments = requester, MODULES[requester], inputs
                running.append(threading.Thread(target=self._log_job, args=arguments))
                running[-1].start()

    def _results(
        self, client: Client, module: Path, inputs: list[bytes]
    ) -> Iterable[TaskResult | BaseException]:
        if self.sampling_rate is None:
            return client.map(module, inputs, return_exceptions=True)
        futures = [client.submit(module, each) for each in inputs]
        return (each.exception() or each.result() for each in futures)

    def _log_job(self, requester: str, module: str, inputs: list[bytes]) -> None:
        """Run a job, and log what its client receives. Results arrive in input order."""
        names = {peer_id: name for name, peer_id in self.ids.items()}
        results: list[dict[str, Any]] = []
        job = {"requester": requester, "start": time.time(), "results": results}
        try:
            with Client(self.directory / requester / "data") as client:
                runner = client._runner  # noqa: SLF001  # `task map` prints these counts
                for each in self._results(client, PROGRAMS / module, inputs):
                    outcome = (
                        {"executor": names[each.executor]}
                        if isinstance(each, TaskResult)
                        else {"error": str(each)}
                    )
                    results.append({"after_s": time.time() - job["start"], **outcome})
            job["retried"] = runner.retried + len(runner.moves)
        except ZeroStateError as error:
            job["error"] = str(error)
        job["failed"] = len(inputs) - sum("executor" in each for each in results)
        job["end"] = time.time()
        self.jobs.append(job)
        with (self.directory.parent / "jobs.jsonl").open("a") as log:
            log.write(json.dumps(job) + "\n")

    @contextmanager
    def broken_sandbox(self, name: str) -> Iterator[None]:
        """Hide the engine's library in the peer's mount namespace, and kill its workers."""
        pid = self.processes[name].pid
        package = Path(importlib.util.find_spec("wasmtime").origin).parent
        library = next(package.rglob("*.so")).parent
        inside = ["nsenter", "--mount", "--target", str(pid)]
        subprocess.run([*inside, "mount", "-t", "tmpfs", "tmpfs", library], check=True)
        for worker in tree(pid)[1:]:
            with suppress(ProcessLookupError):
                os.kill(worker, signal.SIGKILL)
        yield
        subprocess.run([*inside, "umount", library], check=True)

    @contextmanager
    def banned(self, name: str, other: str) -> Iterator[None]:
        """Separate two peers. A firewall would not, because they also meet at the relay."""
        node = [Path(sys.executable).with_name("zerostate"), "node"]
        peer = [self.ids[other], "--node", self.directory / name / "data"]
        subprocess.run([*node, "ban", *peer, "--for", "3600"], check=True)
        yield
        subprocess.run([*node, "unban", *peer], check=True)

    def fault(self, kind: str, names: list[str]) -> AbstractContextManager[None]:
        impaired = self.network.impaired
        faults = {
            "slow_link": lambda: impaired(names, delay_s=0.4),
            "slow_requester_link": lambda: impaired(names, delay_s=0.3),
            "lossy_link": lambda: impaired(names, loss_ratio=0.2),
            "ban": lambda: self.banned(*names),
            "slow": lambda: self.slow(names[0], pause_s=0.95),
            "two_offline": lambda: impaired(names, loss_ratio=1),
            "sandbox": lambda: self.broken_sandbox(names[0]),
        }
        return faults[kind]() if kind in faults else self.event(kind, names[0])
