"""Where a ClickHouse is, as people write it. Apart from the store, to load fast."""

from dataclasses import dataclass, field
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from typing_extensions import override

from zerostate.errors import ConfigError

STORE_VARIABLE: Final = "ZEROSTATE_STORE"
"""Environment variable for the address, which keeps it out of the list of processes."""

_SCHEME: Final = "clickhouse"
_DEFAULT_DATABASE: Final = "default"
"""Where the Collector's exporter writes unless told otherwise."""

_OPTIONS: Final = {"secure", "ca_cert"}


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreAddress:
    """A database of a ClickHouse server, and who asks for it.

    As text it has no credentials.
    """

    host: str
    port: int | None = None
    database: str = _DEFAULT_DATABASE
    user: str | None = None
    password: str = field(default="", repr=False)
    is_secure: bool = False
    ca_cert: str | None = None

    @classmethod
    def parse(cls, url: str) -> "StoreAddress":
        """Return what `url` says: ``clickhouse://user:password@host:port/database``.

        All but the host may be missing. The port is that of HTTP: 8123, or 8443 with
        ``?secure=true``.

        Raises:
            ConfigError: It is no such address. The message shows nothing of it, for a
                password may be in it.
        """
        try:
            parts = urlsplit(url)
            port = parts.port
            options = dict(parse_qsl(parts.query, strict_parsing=bool(parts.query)))
        except ValueError:
            # It may quote a part of the password.
            raise ConfigError(f"--store: {_HINT}") from None
        # These are of a password that was not written as it has to be.
        is_torn = bool(parts.fragment) or "@" in parts.path
        if parts.scheme != _SCHEME or not parts.hostname or is_torn:
            raise ConfigError(f"--store: {_HINT}")
        if unknown := options.keys() - _OPTIONS:
            raise ConfigError(
                f"--store: has no option {', '.join(sorted(unknown))}; "
                f"there are {', '.join(sorted(_OPTIONS))}"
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
