"""Sockets taken before anything is started, so that a taken port is told plainly."""

import errno
import ipaddress
import socket
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Final

from zerostate.errors import ConfigError, PortInUseError
from zerostate.stack.server.port_info import Port

BACKLOG: Final = 4096
"""Connections that may wait to be accepted: all services that start together. The system
may allow fewer (``net.core.somaxconn``)."""

UNREAD_TIMEOUT_MS: Final = 30_000
"""How long a client may take nothing of what it is sent, in milliseconds."""

IPV4: Final = 4
"""`ipaddress`'s number of IPv4."""


def listen_on_all(host: str, ports: Mapping[str, int]) -> list[socket.socket]:
    """Return a socket that listens on each port of `host`, or none at all.

    Args:
        host: An IP address or ``localhost``.
        ports: The ports by their names on the command line; 0 for any that is free.

    Raises:
        PortInUseError: Other processes have ports; names all of these at once.
        ConfigError: The address is none of this machine's, or a port is reserved.
    """
    taken: dict[str, int] = {}
    with ExitStack() as opened:
        sockets = []
        for option, port in ports.items():
            try:
                sockets.append(opened.enter_context(listen(host, port, option)))
            except PortInUseError:
                taken[option] = port
        if taken:
            raise _in_use(host, taken)
        opened.pop_all()
    return sockets


def listen_on_ports(ports: Sequence[Port]) -> list[socket.socket]:
    """Return a socket that listens on each port, or none at all.

    Raises:
        PortInUseError: As for `listen_on_all`, of the ports of one address.
        ConfigError: As for `listen_on_all`.
    """
    wanted: dict[str, dict[str, int]] = {}
    for port in ports:
        wanted.setdefault(port.host, {})[port.option] = port.number
    with ExitStack() as opened:
        socket_of = {}
        for host, numbers in wanted.items():
            found = listen_on_all(host, numbers)
            for option, listening in zip(numbers, found, strict=True):
                socket_of[option] = opened.enter_context(listening)
        opened.pop_all()
    return [socket_of[port.option] for port in ports]


def listen(host: str, port: int, option: str) -> socket.socket:
    """Return a socket that listens on `host` and `port`.

    Args:
        host: An IP address or ``localhost``.
        port: The port, 0 for any that is free.
        option: The command line's name of the port, for the error.

    Raises:
        PortInUseError: Another process has the port.
        ConfigError: The address is none of this machine's, or the port is reserved.
    """
    try:
        family, _, _, _, address = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
    except OSError as error:
        raise ConfigError(
            f"host: {host!r} is no address of this machine ({error.strerror}); "
            "change --host"
        ) from error
    listening = socket.socket(family, socket.SOCK_STREAM)
    try:
        # Without it a restart has to wait for the old connections to time out.
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        # Connections inherit it. Without it, who stops reading holds an answer forever.
        listening.setsockopt(
            socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNREAD_TIMEOUT_MS
        )
        listening.bind(address)
        listening.listen(BACKLOG)
    except OSError as error:
        listening.close()
        if error.errno == errno.EADDRINUSE:
            raise _in_use(host, {option: port}) from error
        raise ConfigError(
            f"port {port} of {host} cannot be listened on ({error.strerror}); "
            f"change --host or {option}"
        ) from error
    listening.setblocking(False)
    return listening


def _in_use(host: str, taken: Mapping[str, int]) -> PortInUseError:
    ports = " and ".join(f"port {port}" for port in taken.values())
    return PortInUseError(
        f"{ports} of {host} {'is' if len(taken) == 1 else 'are'} in use, perhaps by "
        f"another stack; stop that one, or change {' and '.join(taken)} (0 picks a free "
        "port)"
    )


def port_of(listening: socket.socket) -> int:
    """Return the port that a socket listens on."""
    port: int = listening.getsockname()[1]
    return port


def every_address() -> str:
    """Return what to listen on for all addresses of this machine."""
    return "::" if socket.has_dualstack_ipv6() else "0.0.0.0"  # noqa: S104  # as asked for


def url_host(host: str) -> str:
    """Return how a client on this machine writes `host` in a URL."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host
    if address.is_unspecified:
        return "127.0.0.1" if address.version == IPV4 else "[::1]"
    return host if address.version == IPV4 else f"[{host}]"
