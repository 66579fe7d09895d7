"""Listen address of the health and metrics server."""

import ipaddress
import socket
from dataclasses import dataclass
from typing import Final, Self

from typing_extensions import override

from zerostate._base.loopback import is_loopback

_MAX_PORT: Final = 65535


@dataclass(frozen=True, slots=True)
class ListenAddress:
    """A parsed address such as ``127.0.0.1:8470``, ``[::1]:8470`` or ``localhost:8470``."""

    host: str
    """An IP address."""

    port: int
    """TCP port; 0 selects a free port."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse ``host:port``.

        Raises:
            ValueError: The host is not an IP address or localhost, or the port is invalid.
        """
        host, separator, port = text.rpartition(":")
        host = host.removeprefix("[").removesuffix("]")
        if host == "localhost":
            host = "127.0.0.1"
        try:
            ipaddress.ip_address(host)
        except ValueError:
            separator = ""
        if not separator or not port.isascii() or not port.isdecimal():
            raise ValueError(
                f"invalid address {text!r}: expected an IP address and port, such as 127.0.0.1:8470"
            )
        if int(port) > _MAX_PORT:
            raise ValueError(f"invalid address {text!r}: port must be <= {_MAX_PORT}")
        return cls(host, int(port))

    @override
    def __str__(self) -> str:
        return f"{self.url_host}:{self.port}"

    @property
    def url_host(self) -> str:
        """The host in URL form, with brackets around an IPv6 address."""
        return f"[{self.host}]" if ":" in self.host else self.host

    @property
    def family(self) -> socket.AddressFamily:
        return socket.AF_INET6 if ":" in self.host else socket.AF_INET

    @property
    def is_loopback(self) -> bool:
        return is_loopback(self.host)
