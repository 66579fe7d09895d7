"""Names of the databases, hosts and services that client spans call."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.tables.conventions import PEER_KEYS, first_of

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
    database_host: str = ""
    database_port: str = ""

    @classmethod
    def of(cls, attributes: Mapping[str, object]) -> "Peer":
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
        if self.is_database and self.database_host and not (self.host or self.ip):
            return Peer(host=self.database_host, port=self.database_port).name
        host = self.host or self.ip
        # Socket paths and peer ids are case-sensitive.
        if host.startswith("/") or (not self.host and host.isalnum()):
            return host
        if host.count(":") > 1 and not host.startswith("["):
            host = f"[{host}]"
        address = f"{host}:{self.port}" if host and self.port else host
        return _DEFAULT_PORT.sub("", address.lower())
