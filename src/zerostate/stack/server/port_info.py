"""A stack's ports as an operator sees them: who can reach each, and what it asks for."""

from dataclasses import dataclass
from typing import Literal

from zerostate._base.loopback import is_loopback
from zerostate.stack.access.tls_files import TlsFiles

Protection = Literal["none", "token", "certificate", "bearertokenauth"]
"""What a client must show: nothing, a token of the stack's, a certificate, or a token of the
extension of this name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Port:
    """One port."""

    purpose: str
    """What it is for, in words."""

    option: str
    """What changes its number: an option of the command line, or a key of a file."""

    host: str
    """The address that it listens on."""

    number: int
    """0 for any that is free."""

    tls: TlsFiles | None = None
    """How it is encrypted; None for not at all."""

    protection: Protection = "none"
    """What clients must show."""

    @property
    def is_exposed(self) -> bool:
        """Whether other machines can reach it."""
        return not is_loopback(self.host)
