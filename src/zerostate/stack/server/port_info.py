"""The address, TLS and authentication settings of a port."""

from dataclasses import dataclass
from typing import Literal

from zerostate._base.loopback import is_loopback
from zerostate.stack.access.tls_files import TlsFiles

Protection = Literal["none", "token", "certificate", "bearertokenauth", "basicauth"]
"""The required credential: none, a stack token, a client certificate, or that of the
``bearertokenauth`` or ``basicauth`` extension."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Port:
    purpose: str

    option: str
    """The command-line option or configuration key that sets the port number."""

    host: str

    number: int
    """The port number; 0 picks a free port."""

    tls: TlsFiles | None = None

    protection: Protection = "none"

    @property
    def is_exposed(self) -> bool:
        return not is_loopback(self.host)
