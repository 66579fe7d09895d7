"""Writable copies of the data in tests/data/released, with a clock that matches its age."""

import gzip
import json
import os
import shutil
import sqlite3
import threading
import time
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from functools import partial
from pathlib import Path

from architecture.repository import ROOT
from kit.processes.stack import StackProcess
from zerostate.evidence.ethereum import EthAddress
from zerostate.node.app import open_layers
from zerostate.node.config import NodeConfig
from zerostate.node.storage.data_dir import IDENTITY_NAME
from zerostate.node.storage.identity import load_or_create
from zerostate.payment.devchain import serve_devchain
from zerostate.payment.devchain.chain import load_genesis
from zerostate.stack.__main__ import main as stack_main
from zerostate.testing import SpanRecorder
from zerostate.testing.network import MemoryNetwork
from zerostate.units import NS_PER_S

RELEASES = sorted(path.parent for path in ROOT.glob("tests/data/released/*/facts.json"))

HOUR_S = 3600
ALERT_TIMEOUT_S = 60

FAST_FORWARD_FACTOR = 10
FAST_FORWARD_NS = 100 * NS_PER_S
"""The time that a shifted clock gains: several periodic checks, but no idle timeout."""


class ReleaseClock:
    """Clock that starts one hour after the data was generated."""

    def __init__(self, created_unix_s: int) -> None:
        self._offset_ns = (created_unix_s + HOUR_S) * NS_PER_S - time.monotonic_ns()

    def wall_ns(self) -> int:
        return time.monotonic_ns() + self._offset_ns

    def monotonic_ns(self) -> int:
        return time.monotonic_ns()


def run_stack_at(start_unix_s):
    """Run a stack whose wall clock starts at the given time, and is fast at first."""
    started_ns = time.monotonic_ns()

    def time_ns():
        elapsed_ns = time.monotonic_ns() - started_ns
        gained_ns = min(elapsed_ns * FAST_FORWARD_FACTOR, FAST_FORWARD_NS)
        return start_unix_s * NS_PER_S + elapsed_ns + gained_ns

    time.time_ns = time_ns
    time.time = lambda: time_ns() / NS_PER_S
    return stack_main()


def wait_for_alert(webhook, status, service):
    """Wait for a notification about `service`, and return all that were received."""
    while True:
        requests = list(webhook.requests)
        alerts = [a for each in requests for a in json.loads(each.payload)["alerts"]]
        if any(
            (each["status"], each["labels"].get("service")) == (status, service)
            for each in alerts
        ):
            return alerts
        assert webhook.wait_for_requests(len(requests) + 1, ALERT_TIMEOUT_S), alerts


class Released:
    """Copy of a release's data, decompressed and with owner-only permissions."""

    def __init__(self, release: Path, directory: Path) -> None:
        self.directory = directory
        shutil.copytree(release, directory, dirs_exist_ok=True)
        for path in list(directory.rglob("*.gz")):
            path.with_suffix("").write_bytes(gzip.decompress(path.read_bytes()))
            path.unlink()
        for path in directory.rglob("*"):
            path.chmod(0o700 if path.is_dir() else 0o600)
        self.facts = json.loads((directory / "facts.json").read_text())
        self.clock = ReleaseClock(self.facts["created_unix_s"])
        self.chain: dict[str, object] = {}

    def stack(self, *arguments, **environ):
        """Return a stack on the data, with a retention period that outlasts its age."""
        env = {**os.environ, "ZEROSTATE_KEEP": "50y", **environ}
        return StackProcess(self.directory / "stack", *arguments, env=env)

    def incident_stack(self, start_unix_s, *arguments, data="incidents"):
        """Return a stack on the data with incidents, whose clock starts at the given time."""
        return StackProcess(
            self.directory / data,
            *arguments,
            env={**os.environ, "ZEROSTATE_KEEP": "50y"},
            main=partial(run_stack_at, start_unix_s),
        )

    def change_error_ids(self, data):
        """Make a directory look as if its release had had other rules of grouping.

        Returns the new, former id of each group.
        """
        with closing(sqlite3.connect(self.directory / data / "incidents.db")) as db, db:
            ids = {key: key[::-1] for (key,) in db.execute("select id from errors")}
            db.executemany("update errors set id = ?2 where id = ?1", ids.items())
            if db.execute("pragma table_info(error_ids)").fetchall():
                db.execute("delete from error_ids")
        path = self.directory / data / "triage.json"
        text = path.read_text()
        for key, former in ids.items():
            text = text.replace(f'"{key}":', f'"{former}":')
        path.write_text(text)
        return ids

    @contextmanager
    def running_chain(self):
        chain_dir = self.directory / "chain"
        genesis = load_genesis(chain_dir / "genesis.json")
        server = serve_devchain(
            chain_dir / "chain.db",
            genesis=genesis,
            host="127.0.0.1",
            port=0,
            clock=self.clock,
        )
        thread = threading.Thread(target=server.run)
        thread.start()
        (contract,) = genesis.code
        self.chain = {
            "url": server.url,
            "contract": EthAddress(contract),
            "confirmations": 1,
            "poll_s": 0.05,
        }
        try:
            yield server.chain
        finally:
            server.close()
            thread.join()

    @asynccontextmanager
    async def running_peers(self):
        """Run alice and bob on their data directories, connected in memory."""
        network = MemoryNetwork()
        async with AsyncExitStack() as stack:
            peers = []
            for name, capabilities in (("alice", ()), ("bob", ("wasm",))):
                data_dir = self.directory / name
                identity = load_or_create(data_dir / IDENTITY_NAME)
                config = NodeConfig(
                    service_name=name,
                    data_dir=data_dir,
                    capabilities=capabilities,
                    chain=self.chain,
                    channel_window_s=600,
                )
                opened = open_layers(
                    config,
                    identity,
                    SpanRecorder().provider,
                    opener=network.opener(identity),
                    clock=self.clock,
                )
                peers.append(await stack.enter_async_context(opened))
            alice, bob = peers
            await alice.peers.connect(bob.peers.addresses[0])
            yield alice, bob
