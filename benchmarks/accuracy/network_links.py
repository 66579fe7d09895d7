"""Hosts in network namespaces, and a router that can delay or drop their packets.

The caller must have its own mount and network namespaces. The latter is the router.
"""

import ctypes
import fcntl
import os
import random
import select
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

ROUTER = "10.77.0.254"
IMPAIRED_TABLE = 100
MAX_PACKET_BYTES = 2**16
POLL_S = 0.1

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
CLONE_NEWNET = 0x40000000


def ip(*commands: str) -> None:
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)


def _enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


@contextmanager
def on_host(name: str) -> Iterator[None]:
    """Create the sockets of this thread on a host."""
    with (
        Path("/proc/thread-self/ns/net").open("rb") as own,
        Path("/run/netns", name).open("rb") as other,
    ):
        _enter(other.fileno())
        try:
            yield
        finally:
            _enter(own.fileno())


class Network:
    """A star of hosts. Impaired packets pass through a TUN device, so netem is not needed."""

    def __init__(self, names: list[str]) -> None:
        self.addresses = {name: f"10.77.0.{n}" for n, name in enumerate(names, 1)}
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        settings = Path("/proc/sys/net/ipv4")
        (settings / "ip_forward").write_text("1")
        for scope in ("all", "default"):
            (settings / "conf" / scope / "rp_filter").write_text("0")
        self._device = os.open("/dev/net/tun", os.O_RDWR)
        request = struct.pack("16sH22x", b"impaired", IFF_TUN_NO_PI)
        fcntl.ioctl(self._device, TUNSETIFF, request)
        ip(
            "link set lo up",
            "link set impaired up",
            f"route add default dev impaired table {IMPAIRED_TABLE}",
            "rule add priority 1 iif impaired lookup main",
        )
        for name, address in self.addresses.items():
            ip(
                f"netns add {name}",
                f"link add name {name} type veth peer name eth0 netns {name}",
                f"address add {ROUTER} peer {address} dev {name}",
                f"link set dev {name} up",
                f"-n {name} address add {address} peer {ROUTER} dev eth0",
                f"-n {name} link set lo up",
                f"-n {name} link set eth0 up",
                f"-n {name} route add default via {ROUTER}",
            )

    @contextmanager
    def impaired(
        self,
        names: list[str],
        *,
        delay_s: float = 0,
        loss_ratio: float = 0,
    ) -> Iterator[None]:
        """Impair both directions of the links of some hosts."""
        stop = threading.Event()
        thread = threading.Thread(
            target=self._forward, args=(delay_s, loss_ratio, stop), daemon=True
        )
        thread.start()
        with ExitStack() as cleanup:
            cleanup.callback(thread.join)
            cleanup.callback(stop.set)
            for address in map(self.addresses.get, names):
                for ends in (f"from {address}", f"to {address}"):
                    rule = f"priority 2 {ends} lookup {IMPAIRED_TABLE}"
                    ip(f"rule add {rule}")
                    cleanup.callback(ip, f"rule delete {rule}")
            yield

    def _forward(
        self, delay_s: float, loss_ratio: float, stop: threading.Event
    ) -> None:
        queue: deque[tuple[float, bytes]] = deque()
        while queue or not stop.is_set():
            wait_s = max(0, queue[0][0] - time.monotonic()) if queue else POLL_S
            if select.select([self._device], [], [], wait_s)[0]:
                packet = os.read(self._device, MAX_PACKET_BYTES)
                if random.random() >= loss_ratio:
                    queue.append((time.monotonic() + delay_s, packet))
            while queue and queue[0][0] <= time.monotonic():
                os.write(self._device, queue.popleft()[1])
