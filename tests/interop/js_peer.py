"""Driver for the js-libp2p peer in ``js/peer.mjs``."""

import json
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import trio

from interop.npm_packages import install_locked
from kit.processes.requirements import require
from zerostate.evidence.identity import Identity

FOLDER: Final = Path(__file__).with_name("js")
LOCK: Final = FOLDER / "package-lock.json"

START_TIMEOUT_S: Final = 30
RESPONSE_TIMEOUT_S: Final = 30


def node_with_packages() -> str:
    """Return the path of Node, installing the peer's packages if necessary."""
    node = require("node")
    install_locked(FOLDER)
    return node


class JsPeer:
    """A running peer, created by `js_peer`."""

    def __init__(self, process: trio.Process) -> None:
        self.peer_id = ""
        self.address = ""
        self._process = process
        self._messages: list[dict] = []
        self._received = trio.Condition()
        self._last_number = 0

    async def read(self) -> None:
        """Collect the peer's output until it exits."""
        buffer = b""
        async for part in self._process.stdout:
            *lines, buffer = (buffer + part).split(b"\n")
            async with self._received:
                self._messages.extend(json.loads(line) for line in lines)
                self._received.notify_all()

    async def call(self, do: str, **arguments: object) -> dict:
        """Send a command and return its result."""
        self._last_number += 1
        command = {"number": self._last_number, "do": do, **arguments}
        await self._process.stdin.send_all(json.dumps(command).encode() + b"\n")
        response = await self._wait_for(response_to=self._last_number)
        assert "error" not in response, response["error"]
        return response

    async def event(self, name: str) -> dict:
        """Wait for and consume the next event with that name."""
        return await self._wait_for(event=name)

    async def _wait_for(self, **fields: object) -> dict:
        with trio.fail_after(RESPONSE_TIMEOUT_S):
            async with self._received:
                while True:
                    for message in self._messages:
                        if fields.items() <= message.items():
                            self._messages.remove(message)
                            return message
                    await self._received.wait()
        raise AssertionError


@asynccontextmanager
async def js_peer(identity: Identity, node: str) -> AsyncIterator[JsPeer]:
    """Run a js-libp2p peer with the key of `identity`, using the executable `node`."""
    process = await trio.lowlevel.open_process(
        [node, "peer.mjs", identity.seed.hex()],
        cwd=FOLDER,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    try:
        async with trio.open_nursery() as nursery:
            peer = JsPeer(process)
            nursery.start_soon(peer.read)
            with trio.fail_after(START_TIMEOUT_S):
                ready = await peer.event("ready")
            peer.peer_id, peer.address = ready["peer_id"], ready["address"]
            yield peer
            nursery.cancel_scope.cancel()
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            await process.stdin.aclose()
            await process.stdout.aclose()
