"""Parsing of ClickHouse URLs, separate from the store to keep CLI startup fast."""

from dataclasses import dataclass, field
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from typing_extensions import override

from zerostate.errors import ConfigError

STORE_VARIABLE: Final = "ZEROSTATE_STORE"
"""The environment variable for the URL, which keeps it out of the process list."""

_SCHEME: Final = "clickhouse"
_DEFAULT_DATABASE: Final = "default"
"""The default database of the Collector's ClickHouse exporter."""

_OPTIONS: Final = {"secure", "ca_cert"}


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreAddress:
    """The address and credentials of a ClickHouse database. `str` omits the credentials."""

    host: str
    port: int | None = None
    database: str = _DEFAULT_DATABASE
    user: str | None = None
    password: str = field(default="", repr=False)
    is_secure: bool = False
    ca_cert: str | None = None

    @classmethod
    def parse(cls, url: str) -> "StoreAddress":
        """Parse ``clickhouse://user:password@host:port/database``.

        Only the host is required. The port is the HTTP port: 8123 by default, or 8443
        with ``?secure=true``.

        Raises:
            ConfigError: The URL is invalid. The message does not quote it, because it
                may contain a password.
        """
        try:
            parts = urlsplit(url)
            port = parts.port
            options = dict(parse_qsl(parts.query, strict_parsing=bool(parts.query)))
        except ValueError:
            # The cause may quote part of the password.
            raise ConfigError(f"--store: {_HINT}") from None
        # Signs of a password that was not percent-encoded.
        is_misencoded = bool(parts.fragment) or "@" in parts.path
        if parts.scheme != _SCHEME or not parts.hostname or is_misencoded:
            raise ConfigError(f"--store: {_HINT}")
        if unknown := options.keys() - _OPTIONS:
            raise ConfigError(
                f"--store: unknown option {', '.join(sorted(unknown))}; "
                f"supported: {', '.join(sorted(_OPTIONS))}"
            )
        return cls(
            host=parts.hostname,
            port=port,
            database=unquote(parts.path.strip("/")) or _DEFAULT_DATABASE,
            user=unquote(parts.username) if parts.username else None,
            password=unquote(parts.password or ""),
            is_secure=options.get("secure", "false").lower() == "true",
            ca_cert=options.get("ca_cert"),
        )

    @override
    def __str__(self) -> str:
        port = "" if self.port is None else f":{self.port}"
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}{port}/{self.database}"


_HINT: Final = (
    "must look like clickhouse://user:password@host/database, with %40 for @ in the "
    "password, %2F for / and so on"
)
