"""Warnings about exports that fail authentication, logged once per client address."""

import ipaddress
import logging
from collections.abc import Callable
from typing import Final, final
from urllib.parse import unquote

MAX_LOGGED_HOSTS: Final = 100
"""Maximum number of addresses to log, so that clients cannot flood the server log."""

FailureListener = Callable[[str, str], None]
"""A callback that receives the IP address and the reason of every failure."""

_log: Final = logging.getLogger(__name__)


@final
class AuthFailureLog:
    """Log of authentication failures, deduplicated by address and shared by all receivers."""

    def __init__(self) -> None:
        self._logged_hosts: set[str] = set()
        self.on_failure: FailureListener | None = None

    def record(self, address: str, reason: str) -> None:
        """Log the first rejected request from `address`, an IP address or a gRPC peer string."""
        host = _host(address)
        if self.on_failure:
            self.on_failure(host, reason)
        if host in self._logged_hosts or len(self._logged_hosts) >= MAX_LOGGED_HOSTS:
            return
        self._logged_hosts.add(host)
        _log.warning(
            "rejected export from %s (logged once): %s",
            host or "unknown address",
            reason,
        )


def _host(address: str) -> str:
    # gRPC peers look like ipv4:192.0.2.1:4317 or ipv6:%5B2001:db8::1%5D:4317.
    text = unquote(address)
    if text.startswith(("ipv4:", "ipv6:")):
        text = text[5:].rpartition(":")[0].strip("[]")
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        return ""
