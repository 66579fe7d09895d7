"""Listening sockets, bound before startup so that port conflicts are reported clearly."""

import errno
import ipaddress
import logging
import os
import socket
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from zerostate.errors import ConfigError, PortInUseError
from zerostate.stack.server.port_info import Port

BACKLOG: Final = 4096
"""The listen backlog, sized for many services starting together. The kernel caps it at
``net.core.somaxconn``."""

SEND_TIMEOUT_MS: Final = 30_000
"""Timeout for a client that has stopped reading its response."""

USER_TIMEOUT: Final[int | None] = getattr(socket, "TCP_USER_TIMEOUT", None)
"""The option with which Linux enforces `SEND_TIMEOUT_MS`. Elsewhere, `Connection` does."""

_ALLOWS_OVERLAP: Final = sys.platform != "linux"
"""Whether one program can listen on a port of an address, and another on the wildcard."""

_ERROR_NETNAME_DELETED, _WSAEACCES = 64, 10013

IPV4: Final = 4

IPV6_LOOPBACK: Final = "::1"

_log: Final = logging.getLogger(__name__)


def listen_on_all(host: str, ports: Mapping[str, int]) -> list[socket.socket]:
    """Bind all `ports` of `host`; if any bind fails, no socket is left open.

    Args:
        host: An IP address or ``localhost``.
        ports: Port numbers by command-line option; 0 picks a free port.

    Raises:
        PortInUseError: Ports are in use; reports all of them.
        ConfigError: The address is not local, or a port is privileged.
    """
    in_use: dict[str, int] = {}
    with ExitStack() as opened:
        sockets = []
        for option, port in ports.items():
            try:
                sockets.append(opened.enter_context(listen(host, port, option)))
            except PortInUseError:
                in_use[option] = port
        if in_use:
            raise _in_use(host, in_use)
        opened.pop_all()
    return sockets


def listen_on_ports(ports: Sequence[Port]) -> list[socket.socket]:
    """Like `listen_on_all`, but for ports that may be on different hosts."""
    ports_by_host: dict[str, dict[str, int]] = {}
    for port in ports:
        ports_by_host.setdefault(port.host, {})[port.option] = port.number
    with ExitStack() as opened:
        socket_of = {}
        for host, numbers in ports_by_host.items():
            sockets = listen_on_all(host, numbers)
            for option, listening in zip(numbers, sockets, strict=True):
                socket_of[option] = opened.enter_context(listening)
        opened.pop_all()
    return [socket_of[port.option] for port in ports]


@contextmanager
def handing_over(listening: socket.socket) -> Iterator[None]:
    """Close a socket, so that a library can bind its port within this context.

    Meanwhile, Linux does not give that port to a program that asks for a free one. Other
    systems have no way to keep it from those programs only.
    """
    address = listening.getsockname()
    with socket.socket(listening.family, socket.SOCK_STREAM) as placeholder:
        listening.close()
        if not _ALLOWS_OVERLAP:
            _allow_restart(placeholder)
            # The library reports a port that is in use.
            with suppress(OSError):
                placeholder.bind(address)
        yield


def listen(host: str, port: int, option: str) -> socket.socket:
    """Like `listen_on_all`, for one port. `option` names it in error messages."""
    try:
        family, _, _, _, address = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
    except OSError as error:
        raise ConfigError(
            f"cannot resolve host {host!r} ({error.strerror}); change --host"
        ) from error
    listening = socket.socket(family, socket.SOCK_STREAM)
    try:
        _allow_restart(listening)
        if address[0] == "::":
            # Only Windows defaults to IPv6 only.
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if port and _ALLOWS_OVERLAP:
            _probe_overlap(family, str(address[0]), port)
        if USER_TIMEOUT:
            # Inherited by connections, so that a stalled client cannot pin a response.
            listening.setsockopt(socket.IPPROTO_TCP, USER_TIMEOUT, SEND_TIMEOUT_MS)
        # Also inherited. Otherwise a small response body waits 40 ms for the delayed ACK
        # of its headers; asyncio sets this only if the socket names its protocol.
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        listening.bind(address)
        listening.listen(BACKLOG)
    except OSError as error:
        listening.close()
        if _is_taken(error):
            raise _in_use(host, {option: port}) from error
        raise ConfigError(
            f"cannot listen on port {port} of {host} ({error.strerror}); "
            f"change --host or {option}"
        ) from error
    listening.setblocking(False)
    return listening


def _allow_restart(listening: socket.socket) -> None:
    # Otherwise a restart must wait for old connections to leave TIME_WAIT. Windows does
    # not wait, and there the option would take the port from a running server.
    if os.name != "nt":
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def _probe_overlap(family: socket.AddressFamily, host: str, port: int) -> None:
    """Raise `OSError` if another program would share the clients of `host` and `port`."""
    wildcard = "::" if family == socket.AF_INET6 else "0.0.0.0"  # noqa: S104  # never listens
    if host == wildcard:
        family, other = socket.AF_INET, "127.0.0.1"
    else:
        other = wildcard
    with socket.socket(family) as probe:
        _allow_restart(probe)
        probe.bind((other, port))


def _is_taken(error: OSError) -> bool:
    # Windows denies access to a port that is held exclusively, or reserved by Hyper-V.
    return (
        error.errno == errno.EADDRINUSE or getattr(error, "winerror", 0) == _WSAEACCES
    )


def is_disconnect(error: object) -> bool:
    """Return whether `error` means only that a client has gone away."""
    is_reset = getattr(error, "winerror", 0) == _ERROR_NETNAME_DELETED
    return is_reset or isinstance(error, ConnectionError)


def listen_on_ipv6_loopback(port: int, option: str) -> socket.socket | None:
    """Bind `port` of ``::1``; return None if it is in use or IPv6 is unavailable."""
    try:
        return listen(IPV6_LOOPBACK, port, option)
    except PortInUseError:
        _log.warning(
            "port %d of ::1 is in use, so clients of localhost may reach another "
            "program; use 127.0.0.1 in their URLs, or change %s",
            port,
            option,
        )
    except (ConfigError, OSError) as error:
        _log.debug("not listening on ::1: %s", error)
    return None


def _in_use(host: str, in_use: Mapping[str, int]) -> PortInUseError:
    ports = " and ".join(f"port {port}" for port in in_use.values())
    return PortInUseError(
        f"{ports} of {host} {'is' if len(in_use) == 1 else 'are'} in use, perhaps by "
        f"another stack; stop it, or change {' and '.join(in_use)} (0 picks a free "
        "port)"
    )


def port_of(listening: socket.socket) -> int:
    port: int = listening.getsockname()[1]
    return port


def wildcard_address() -> str:
    """Return the wildcard bind address, dual-stack if supported."""
    return "::" if socket.has_dualstack_ipv6() else "0.0.0.0"  # noqa: S104  # intended


def url_host(host: str) -> str:
    """Return the URL host with which a local client reaches the bind address `host`."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host
    if address.is_unspecified:
        return "127.0.0.1" if address.version == IPV4 else "[::1]"
    return host if address.version == IPV4 else f"[{host}]"
