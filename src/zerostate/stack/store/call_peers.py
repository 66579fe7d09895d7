"""Names of the databases, hosts and services that client spans call."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from zerostate.stack.otlp import AnyValue

PEER_KEYS: Final = {
    "service": ("service.peer.name", "peer.service"),
    "system": ("db.system.name", "db.system"),
    "database": ("db.namespace", "db.name", "db.redis.database_index"),
    "host": ("server.address", "net.peer.name"),
    "port": ("server.port", "net.peer.port", "network.peer.port", "net.sock.peer.port"),
    "authority": ("url.full", "http.url"),
    "ip": ("network.peer.address", "net.sock.peer.addr", "net.peer.ip"),
}
"""The attributes of each field of `Peer`, in order of precedence."""

TOPIC_KEYS: Final = ("messaging.destination.name", "messaging.destination")
"""Messaging span attributes that name the topic or queue, in order of precedence."""

AUTHORITY_PATTERN: Final = "^[a-zA-Z]+://(?:[^/?#]*@)?(?P<value>[^/?#]*)"
"""Captures the host and port of a URL, without credentials. Valid in Python and RE2."""

_AUTHORITY: Final = re.compile(AUTHORITY_PATTERN)
_DEFAULT_PORT: Final = re.compile(r":(?:80|443)$")


class Peer(NamedTuple):
    """The attributes of a client span that identify its callee. Missing fields are empty."""

    service: str = ""
    system: str = ""
    database: str = ""
    host: str = ""
    port: str = ""
    authority: str = ""
    ip: str = ""

    @classmethod
    def of(cls, attributes: Mapping[str, AnyValue]) -> "Peer":
        fields = {name: first_of(attributes, keys) for name, keys in PEER_KEYS.items()}
        url = _AUTHORITY.match(fields["authority"])
        return cls(**fields | {"authority": url["value"] if url else ""})

    @property
    def is_database(self) -> bool:
        return bool(self.system or self.database)

    @property
    def name(self) -> str:
        """The service name, else ``system://host:port/database``, else ``host:port``."""
        address = self._address
        if self.service or not self.is_database:
            return self.service or address
        if address:
            server = f"{self.system or 'db'}://{address}"
            return f"{server}/{self.database}" if self.database else server
        return "/".join(part for part in (self.system, self.database) if part)

    @property
    def _address(self) -> str:
        # Some clients record the port only after connecting, but always record the URL.
        if self.authority and not (self.host and self.port):
            return _DEFAULT_PORT.sub("", self.authority.lower())
        host = self.host or self.ip
        if host.startswith("/"):
            return host
        if host.count(":") > 1 and not host.startswith("["):
            host = f"[{host}]"
        address = f"{host}:{self.port}" if host and self.port else host
        return _DEFAULT_PORT.sub("", address.lower())


def first_of(attributes: Mapping[str, AnyValue], keys: tuple[str, ...]) -> str:
    """Return the first non-empty string or integer among `keys`, as text."""
    values = (attributes.get(key) for key in keys)
    return next((str(v) for v in values if v != "" and type(v) in (str, int)), "")
