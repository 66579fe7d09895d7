"""The sender of the request being processed, which ``from_context`` actions read."""

from collections.abc import Iterable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Final


@dataclass(frozen=True, slots=True)
class ClientInfo:
    """A client's IP address, headers (with lower-case names) and authentication data."""

    address: str = ""
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    auth: Mapping[str, str] = field(default_factory=dict, repr=False)

    def lookup(self, key: str) -> str | None:
        """Return ``client.address``, ``auth.NAME`` or ``[metadata.]NAME``; None if absent."""
        if key == "client.address":
            return self.address or None
        if key.startswith("auth."):
            return self.auth.get(key.removeprefix("auth."))
        header = key.removeprefix("metadata.").lower()
        values = [value for name, value in self.headers if name == header]
        return ";".join(values) if values else None


_UNKNOWN: Final = ClientInfo()
_client: Final[ContextVar[ClientInfo]] = ContextVar("client")


def current_client() -> ClientInfo:
    return _client.get(_UNKNOWN)


def set_client(address: str, headers: Iterable[tuple[str, str]] = ()) -> None:
    """Record the client for the current task, and for the tasks and threads that it starts."""
    _client.set(ClientInfo(address, tuple(headers)))


def set_client_auth(**auth: str) -> None:
    _client.set(replace(current_client(), auth=auth))
