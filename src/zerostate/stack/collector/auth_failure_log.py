"""Tells an operator whose spans do not come in for want of a token."""

import ipaddress
import logging
from typing import Final, final
from urllib.parse import unquote

MAX_TOLD: Final = 100
"""Addresses that are told of; whoever has more of them fills no log."""

_log: Final = logging.getLogger(__name__)


@final
class RefusedSenders:
    """Tells the log of each address once. Shared by all receivers."""

    def __init__(self) -> None:
        """Know of nobody."""
        self._told: set[str] = set()

    def tell(self, address: str, why: str) -> None:
        """Tell of a refused request, unless its sender is known.

        Args:
            address: Where it came from: an address, or what gRPC calls a peer.
            why: What is wrong, as the sender was told.
        """
        host = _host(address)
        if host in self._told or len(self._told) >= MAX_TOLD:
            return
        self._told.add(host)
        _log.warning(
            "what %s sends is refused, which is said once: %s", host or "somebody", why
        )


def _host(address: str) -> str:
    """Return the IP address in `address`; nothing if there is none."""
    # gRPC's are ipv4:192.0.2.1:4317 and ipv6:%5B2001:db8::1%5D:4317.
    text = unquote(address)
    if text.startswith(("ipv4:", "ipv6:")):
        text = text[5:].rpartition(":")[0].strip("[]")
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        return ""
