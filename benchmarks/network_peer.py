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
LOSS_RATIO = 0.25
PEER_NETWORK = "127.0.1."
"""Peers listen on these addresses, and the stack and the chain do not."""

SO_ATTACH_FILTER = 26
SO_DETACH_FILTER = 27
RANDOM_WORD = 0xFFFFF038
"""The offset at which a socket filter loads a random number (SKF_AD_RANDOM)."""

DROP_AT_RANDOM = b"".join(
    struct.pack("HBBI", *instruction)
    for instruction in (
        (0x20, 0, 0, RANDOM_WORD),  # Load.
        (0x35, 1, 0, int(LOSS_RATIO * 2**32)),  # Skip one if it is at least this.
        (0x06, 0, 0, 0),  # Drop the packet.
        (0x06, 0, 0, 0xFFFFFFFF),  # Keep it.
    )
)

active: set[str] = set()


def lose_packets(*, is_lossy: bool) -> None:
    """Make the kernel drop a share of the packets that arrive from other peers, or stop."""
    program = ctypes.create_string_buffer(DROP_AT_RANDOM)
    description = struct.pack("HP", len(DROP_AT_RANDOM) // 8, ctypes.addressof(program))
    option = SO_ATTACH_FILTER if is_lossy else SO_DETACH_FILTER
    for entry in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            own = socket.socket(fileno=int(entry.name))
            try:
                if PEER_NETWORK in f"{own.getsockname()}{own.getpeername()}":
                    own.setsockopt(socket.SOL_SOCKET, option, description)
            finally:
                own.detach()


def follow_switches(directory: Path) -> None:
    while True:
        was_lossy = "loss" in active
        for name in ("clock", "wrong", "loss"):
            (active.add if (directory / name).exists() else active.discard)(name)
        if was_lossy or "loss" in active:
            lose_packets(is_lossy="loss" in active)
        time.sleep(0.5)


def install() -> None:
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
