"""A peer of `network_laboratory.py`: a node whose faults are switched on by files.

The files are named after the faults, and lie beside the configuration file.
"""

import ctypes
import socket
import struct
import sys
import threading
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from zerostate.clock import SystemClock
from zerostate.execution.runner import TaskRunner
from zerostate.node.__main__ import main

CLOCK_OFFSET_NS = -600 * 10**9
LOSS_RATIOS = {"loss": 0.25, "offline": 1.0}
PEER_NETWORK = "127.0.1."
"""Peers listen on these addresses, and the stack and the chain do not."""

SO_ATTACH_FILTER = 26
RANDOM_WORD = 0xFFFFF038
"""The offset at which a socket filter loads a random number (SKF_AD_RANDOM)."""

active: set[str] = set()


def loss_ratio() -> float:
    return max(ratio * (name in active) for name, ratio in LOSS_RATIOS.items())


def lose_packets(connection: socket.socket) -> None:
    """Make the kernel drop the current share of the packets that arrive at a socket."""
    instructions = (
        (0x20, 0, 0, RANDOM_WORD),  # Load.
        (0x35, 1, 0, int(loss_ratio() * 0xFFFFFFFF)),  # Skip one if at least this.
        (0x06, 0, 0, 0),  # Drop the packet.
        (0x06, 0, 0, 0xFFFFFFFF),  # Keep it.
    )
    code = b"".join(struct.pack("HBBI", *each) for each in instructions)
    program = ctypes.create_string_buffer(code)
    description = struct.pack("HP", len(instructions), ctypes.addressof(program))
    connection.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, description)


def filter_connections() -> None:
    for entry in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            own = socket.socket(fileno=int(entry.name))
            try:
                if PEER_NETWORK in f"{own.getsockname()}{own.getpeername()}":
                    lose_packets(own)
            finally:
                own.detach()


def filter_dial(event: str, arguments: tuple) -> None:
    if event == "socket.connect" and PEER_NETWORK in str(arguments[1]):
        lose_packets(arguments[0])


def follow_switches(directory: Path) -> None:
    while True:
        was_lossy = loss_ratio() > 0
        for name in ("clock", "wrong", *LOSS_RATIOS):
            (active.add if (directory / name).exists() else active.discard)(name)
        if was_lossy or loss_ratio():
            filter_connections()
        time.sleep(0.5)


def install() -> None:
    sys.addaudithook(filter_dial)
    run = TaskRunner._run  # noqa: SLF001  # the fault is injected here

    async def falsify(*arguments):
        honest = await run(*arguments)
        return replace(honest, output=b"wrong\n") if "wrong" in active else honest

    TaskRunner._run = falsify  # noqa: SLF001  # see above
    SystemClock.wall_ns = lambda _: (
        time.time_ns() + (CLOCK_OFFSET_NS if "clock" in active else 0)
    )


if __name__ == "__main__":
    install()
    switches = Path(sys.argv[-1]).parent
    threading.Thread(target=follow_switches, args=(switches,), daemon=True).start()
    sys.exit(main())
