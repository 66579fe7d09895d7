"""The addresses that a peer announces: its network interfaces and configured ones."""

import ipaddress
import logging
import time
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Final

import ifaddr

from zerostate.p2p.address import parse_peer_address

INTERFACE_CACHE_S: Final = 1
"""Maximum age of the cached interface list, which every guild announcement reads."""

Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface

_WILDCARDS: Final = {"0.0.0.0": 4, "::": 6}  # noqa: S104  # recognised, not bound

_last_interfaces: Final[list[Interface]] = []

_logger: Final = logging.getLogger("zerostate.p2p")


def local_interfaces() -> tuple[Interface, ...]:
    """Return this host's addresses with their subnets, except link-local ones.

    Listing them needs a socket. If that fails, as at the limit of open files, the last
    list is returned.
    """
    try:
        _last_interfaces[:] = _read_interfaces(
            int(time.monotonic()) // INTERFACE_CACHE_S
        )
    except OSError as exc:
        _logger.debug("cannot list the network interfaces: %s", exc)
    return tuple(_last_interfaces)


@lru_cache(maxsize=1)
def _read_interfaces(_period: int) -> tuple[Interface, ...]:
    interfaces = (
        ipaddress.ip_interface(
            f"{ip.ip if isinstance(ip.ip, str) else ip.ip[0]}/{ip.network_prefix}"
        )
        for adapter in ifaddr.get_adapters()
        for ip in adapter.ips
    )
    return tuple(entry for entry in interfaces if not entry.ip.is_link_local)


def announced_endpoints(
    bound: Iterable[str],
    configured: Iterable[str],
    interfaces: Callable[[], Sequence[Interface]] = local_interfaces,
) -> tuple[str, ...]:
    """Return the `configured` endpoints, then the `bound` ones with wildcards expanded.

    Endpoints have the form ``/ip4/<ip>/tcp/<port>``. A wildcard expands to the public
    addresses of its IP version, then the private ones, and to loopback only if the host
    has no other address.
    """
    endpoints = list(configured)
    for endpoint in bound:
        _, family, host, transport = endpoint.split("/", 3)
        if host not in _WILDCARDS:
            endpoints.append(endpoint)
            continue
        ips = [entry.ip for entry in interfaces() if entry.version == _WILDCARDS[host]]
        external = [ip for ip in ips if not ip.is_loopback]
        endpoints += [
            f"/{family}/{ip}/{transport}"
            for ip in sorted(external or ips, key=lambda ip: ip.is_private)
        ]
    return tuple(dict.fromkeys(endpoints))


def in_dial_order(
    direct: Sequence[str], relayed: Sequence[str], configured: Sequence[str]
) -> tuple[str, ...]:
    """Order a peer's addresses: direct, then relayed, then direct but private.

    A peer that uses a relay is probably behind NAT. Other peers try only its first few
    addresses, and a private one costs them a dial timeout.
    """
    if not relayed:
        return tuple(direct)
    private = [
        address
        for address in direct
        if _is_private(address) and address.rpartition("/p2p/")[0] not in configured
    ]
    return (*(a for a in direct if a not in private), *relayed, *private)


def _is_private(address: str) -> bool:
    parsed = parse_peer_address(address)
    if parsed.dns is not None:
        return False
    ip = ipaddress.ip_address(parsed.ip)
    return not ip.is_global and not ip.is_loopback
