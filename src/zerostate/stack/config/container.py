"""Detection of a container's own network, for ``--host auto``."""

import socket
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

_ENGINE_BRIDGES: Final = frozenset({"docker0", "podman0", "cni-podman0"})


def has_own_network(
    sysctls: Path = Path("/proc/sys/net/core"),
    interfaces: Callable[[], Iterable[tuple[int, str]]] = socket.if_nameindex,
) -> bool:
    """Return whether the process has a Linux network namespace apart from its host's.

    The result is False if that cannot be determined, so that the stack stays on loopback.
    """
    try:
        names = {path.name for path in sysctls.iterdir()}
        # Linux shows its machine-wide settings only in the initial namespace.
        if "somaxconn" not in names or "netdev_max_backlog" in names:
            return False
        # The host may itself be in a namespace, as under LXC or Docker in Docker.
        return _ENGINE_BRIDGES.isdisjoint(name for _, name in interfaces())
    except OSError:
        return False


def all_interfaces() -> str:
    """Return the wildcard address of both IP versions, or that of IPv4 if IPv6 is disabled."""
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return "0.0.0.0"  # noqa: S104  # the engine decides what is published
    return "::"
