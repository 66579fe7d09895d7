"""The local executor: a child peer that runs a node's own tasks on the same machine.

It has its own identity, so its receipts, spot checks and spans are those of any executor.

It listens on loopback, accepts only its node and charges nothing. It has the node's
``worker_nice``, ``compile_timeout_s`` and ``max_task_memory_bytes``, and accepts any
time limit. The node rewrites its settings, ``local/node.json``, at every start,
restarts it if it exits, and stops it without a drain.
"""

import json
import logging
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, final

import trio

from zerostate._base.files import make_key_directory, replace_atomically
from zerostate.errors import ConfigError, P2PError
from zerostate.execution.manifest import MAX_WALL_S
from zerostate.guild import EXECUTES
from zerostate.ids import PeerId
from zerostate.node.config import NodeConfig
from zerostate.node.group.roster import MAX_NAME_CHARS
from zerostate.node.peer_names import PeerNames
from zerostate.node.task.proof import WITNESSES
from zerostate.p2p import PeerNode
from zerostate.p2p.background import RESTART_DELAY_S, open_background

DIRECTORY_NAME: Final = "local"
"""Subdirectory of the node's data directory that is the local executor's."""

START_TIMEOUT_S: Final = 30.0
"""How long the node's readiness waits for the child, which needs 2 s of CPU time."""

STOP_TIMEOUT_S: Final = 1.0
"""The child's share of the node's shutdown period, after which it is killed."""

REDIAL_S: Final = 1.0

_SUFFIX: Final = "-local"

_INHERITED: Final = {
    "worker_nice",
    "compile_timeout_s",
    "max_task_memory_bytes",
    "heartbeat_interval_s",
    "tracing",
    "otlp_endpoint",
    "sampling_rate",
    "background_sampling_rate",
    "payment_passphrase_file",
}

_logger: Final = logging.getLogger("zerostate.node")


def local_config(config: NodeConfig, requester: PeerId) -> NodeConfig:
    """Return the settings of an executor that serves only `requester`, free of charge."""
    # A witness must be independent of the requester.
    offered = {EXECUTES, *config.capabilities} - {WITNESSES}
    return NodeConfig(
        **config.model_dump(include=_INHERITED),
        service_name=config.service_name[: MAX_NAME_CHARS - len(_SUFFIX)] + _SUFFIX,
        data_dir=config.data_dir / DIRECTORY_NAME,
        allow=(requester,),
        known=(requester,),
        dht=False,
        capabilities=tuple(sorted(offered)),
        workers=config.local_workers,
        max_task_wall_s=MAX_WALL_S,
        price_base=0,
        price_per_gigafuel=0,
        export_spans=config.export_spans and not config.collect_spans,
        die_with_parent=True,
    )


@final
class LocalExecutor:
    """Runs the child, and keeps `peers` connected to it.

    Raises:
        ConfigError: The child's settings are invalid, or cannot be written.
    """

    def __init__(self, config: NodeConfig, peers: PeerNode, names: PeerNames) -> None:
        local = local_config(config, peers.peer_id)
        self._peers: Final = peers
        self._names: Final = names
        self._name: Final = local.service_name
        self._path: Final = local.data_dir / "node.json"
        self._attempted: Final = trio.Event()
        text = local.model_dump_json(exclude_defaults=True)
        try:
            make_key_directory(local.data_dir)
            replace_atomically(self._path, text.encode())
        except OSError as exc:
            raise ConfigError(f"data_dir: {self._path}: {exc.strerror}") from exc
        NodeConfig.load(self._path)

    async def wait_started(self) -> None:
        """Wait until the child is connected or has failed, up to `START_TIMEOUT_S`."""
        with trio.move_on_after(START_TIMEOUT_S):
            await self._attempted.wait()

    async def run(self) -> None:
        """Run the child until cancelled, and restart it whenever it exits."""
        while True:
            async with _open_child(self._path) as output, open_background() as nursery:
                pending = b""
                async for chunk in output:
                    *lines, pending = (pending + chunk).split(b"\n")
                    for event in map(json.loads, lines):
                        if event["event"] == "ready":
                            peer_id, address = event["peer_id"], event["addresses"][0]
                            nursery.start_soon(self._stay_connected, peer_id, address)
            self._attempted.set()
            _logger.warning(
                "the local executor exited; restarting it in %g s", RESTART_DELAY_S
            )
            await trio.sleep(RESTART_DELAY_S)

    async def _stay_connected(self, peer_id: PeerId, address: str) -> None:
        self._peers.access.local_peer = peer_id
        self._names.local = {peer_id: self._name}
        self._peers.trust(peer_id)
        while True:
            try:
                await self._peers.connect(address)
            except P2PError as exc:
                _logger.info("cannot connect to the local executor: %s", exc)
            self._attempted.set()
            await self._peers.wait_lost(peer_id)
            await trio.sleep(REDIAL_S)


@asynccontextmanager
async def _open_child(config: Path) -> AsyncIterator[trio.lowlevel.FdStream]:
    """Run a peer during the block, and yield its standard output."""
    ours, theirs = os.pipe()
    async with trio.lowlevel.FdStream(ours) as output:
        try:
            # trio would start it in a temporary thread, with which the child would die.
            child = subprocess.Popen(  # noqa: ASYNC220, S603  # our own module, no shell
                [sys.executable, "-P", "-m", "zerostate.node", f"--config={config}"],
                stdin=subprocess.DEVNULL,
                stdout=theirs,
                start_new_session=True,  # Ctrl-C is for the node alone
            )
        finally:
            os.close(theirs)
        try:
            yield output
        finally:
            child.terminate()
            deadline_s = trio.current_time() + STOP_TIMEOUT_S
            with trio.CancelScope(deadline=deadline_s, shield=True):
                async for _ in output:
                    pass
            child.kill()
            child.wait()
