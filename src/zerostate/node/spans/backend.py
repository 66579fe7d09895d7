"""The identity of a peer's tracing backend, which is equal for peers that share one."""

import json
import socket
from collections.abc import Callable, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import Final, final
from urllib.parse import urlsplit

import trio

from zerostate.p2p.host import ConnectionPath
from zerostate.telemetry.export.snapshot import LedgerSnapshot
from zerostate.telemetry.settings.destinations import destinations
from zerostate.telemetry.settings.effective import EffectiveConfig

Address = IPv4Address | IPv6Address

_ANY_PORT: Final = 9


class HostNetwork:
    """This process's view of the network. Its methods raise `OSError`."""

    async def resolve(self, host: str) -> Sequence[Address]:
        found = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return [ip_address(entry[4][0]) for entry in found]

    def source(self, destination: Address) -> Address:
        """Return the local address of the route to `destination`. No packet is sent."""
        is_v4 = isinstance(destination, IPv4Address)
        family = socket.AF_INET if is_v4 else socket.AF_INET6
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((str(destination), _ANY_PORT))
            return ip_address(probe.getsockname()[0])

    def namespace(self, kind: str = "net") -> str:
        """Return a globally unique name of one of this process's namespaces."""
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii")
        return f"{boot_id.strip()} {Path('/proc/self/ns', kind).readlink()}"


@final
class Backend:
    """The destination of this peer's spans.

    Args:
        name: The setting ``trace_backend``.
        stats: Returns the counters of the exporter.
    """

    def __init__(
        self,
        config: EffectiveConfig,
        name: str | None,
        stats: Callable[[], LedgerSnapshot],
        network: HostNetwork | None = None,
    ) -> None:
        self._config = config
        self._name = name
        self._stats = stats
        self._network = network or HostNetwork()
        self._successes = self._failures = 0
        self._is_failing = False

    def is_failing(self) -> bool:
        """Return whether an export has failed, and no later one is known to have succeeded."""
        successes = failures = 0
        for destination in self._stats().destinations.values():
            for error_type, durations in destination.durations.items():
                if error_type:
                    failures += durations.count
                else:
                    successes += durations.count
        if (successes, failures) != (self._successes, self._failures):
            self._is_failing = failures > self._failures
            self._successes, self._failures = successes, failures
        return self._is_failing

    async def identity(self, path: ConnectionPath | None) -> str | None:
        """Return the identity to compare with the peer on `path`; None if it is uncertain."""
        config = self._config
        if self._name is not None:
            return json.dumps(["name", self._name])
        if config.exporters != ("otlp",):
            return None  # the other exporters write to this process's output
        host, port = destinations(config)[0].target.server
        try:
            location = await self._locate(host, port, path)
        except (OSError, UnicodeError):
            return None
        if location is None:
            return None
        url = urlsplit(config.traces_url)
        route = [] if config.protocol == "grpc" else [url.path.rstrip("/"), url.query]
        # Credentials select the tenant of a hosted backend.
        headers = sorted((key.lower(), value) for key, value in config.headers.items())
        credentials = [url.username, url.password, headers]
        return json.dumps(["endpoint", location, port, route, credentials])

    async def _locate(
        self, host: str, port: int, path: ConnectionPath | None
    ) -> list[str] | None:
        """Qualify `host`, so that the result has the same meaning on every machine."""
        network = self._network
        if not port:  # a Unix socket, whose path may be relative
            file = Path.cwd() / host
            return [str(file), network.namespace(), network.namespace("mnt")]
        addresses = await network.resolve(host)
        name = host.lower().rstrip(".")
        if all(address.is_global for address in addresses):
            return [name]
        receiver = min(addresses, key=lambda address: (address.version, address))
        location = [str(receiver) if name == "localhost" else name, str(receiver)]
        if receiver.is_loopback or receiver.is_unspecified or receiver.is_link_local:
            return [*location, network.namespace()]
        scope = self._private_network(receiver, path)
        return None if scope is None else [*location, *scope]

    def _private_network(
        self, receiver: Address, path: ConnectionPath | None
    ) -> list[str] | None:
        """Name the network of a private address, as seen by the two peers on `path`.

        They obtain the same name only if each reaches the receiver from the address that
        the other one sees, which NAT, a relay or a separate interface prevents.
        """
        if path is None or not path.address.startswith(("/ip4/", "/ip6/")):
            return None
        peer = ip_address(path.address.split("/")[2])
        if peer.is_loopback or self._network.source(peer) == peer:
            return [self._network.namespace()]
        if peer.is_global:
            return None
        return sorted((str(self._network.source(receiver)), str(peer)))
