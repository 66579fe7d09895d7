"""HTTP proxy selection from environment variables.

Follows the rules of requests and gRPC, which the OpenTelemetry SDK uses, except that a
local receiver is never contacted through a remote proxy, which could not reach it.
"""

import os
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote, urlsplit

from zerostate._base.no_proxy import is_exempt
from zerostate.errors import ConfigError
from zerostate.telemetry.export.endpoint import is_local

GRPC: Final = "grpc"
"""Pseudo-scheme that selects gRPC's proxy variables."""

_VARIABLES: Final = {
    "http": ("http_proxy", "all_proxy"),
    "https": ("https_proxy", "all_proxy"),
    GRPC: ("grpc_proxy", "https_proxy", "http_proxy"),
}
_NO_PROXY_VARIABLES: Final = {
    "http": ("no_proxy",),
    "https": ("no_proxy",),
    GRPC: ("no_grpc_proxy", "no_proxy"),
}
_DEFAULT_PORT: Final = 80


@dataclass(frozen=True, slots=True)
class Proxy:
    host: str
    port: int
    user: str = field(default="", repr=False)
    """``name:password``, percent-encoded."""

    @property
    def url(self) -> str:
        """The proxy's URL, including the password."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"http://{self.user}{'@' if self.user else ''}{host}:{self.port}"

    @property
    def headers(self) -> dict[str, str]:
        """Proxy authentication headers, which must not be forwarded to the receiver."""
        if not self.user:
            return {}
        user = b64encode(unquote(self.user).encode()).decode("ascii")
        return {"Proxy-Authorization": f"Basic {user}"}


def find_proxy(
    scheme: str, host: str, port: int, environ: Mapping[str, str] = os.environ
) -> Proxy | None:
    """Return the proxy for a receiver; None for a direct connection.

    Invalid proxy URLs are ignored.
    """
    variable = proxy_variable(scheme, host, port, environ)
    try:
        proxy = parse_proxy(environ[variable]) if variable else None
    except ConfigError:
        return None
    is_reachable = proxy is None or is_local(proxy.host) or not is_local(host)
    return proxy if is_reachable else None


def proxy_variable(
    scheme: str, host: str, port: int, environ: Mapping[str, str] = os.environ
) -> str | None:
    """Return the name of the proxy variable that applies to a receiver, or None."""
    variable = _first_set(_VARIABLES[scheme], environ)
    if variable is None or not environ[variable].strip():
        return None
    exceptions = _first_set(_NO_PROXY_VARIABLES[scheme], environ)
    is_direct = exceptions is not None and is_exempt(environ[exceptions], host, port)
    return None if is_direct else variable


def _first_set(names: tuple[str, ...], environ: Mapping[str, str]) -> str | None:
    for name in names:
        # In a CGI script, HTTP_PROXY holds the client's "Proxy" header.
        is_forged = name == "http_proxy" and "REQUEST_METHOD" in environ
        for spelling in (name,) if is_forged else (name, name.upper()):
            if spelling in environ:
                return spelling
    return None


def parse_proxy(text: str) -> Proxy:
    """Parse a proxy's URL; the scheme is optional.

    Raises:
        ConfigError: Not an HTTP proxy. The message does not quote `text`, which may
            contain a password.
    """
    text = text.strip()
    invalid = ConfigError("invalid HTTP proxy URL; expected http://host:port")
    try:
        parts = urlsplit(text if "://" in text else f"http://{text}")
        port = parts.port or _DEFAULT_PORT
    except ValueError as exc:
        raise invalid from exc
    if not parts.hostname or not text.isascii() or parts.scheme != "http":
        raise invalid
    return Proxy(parts.hostname, port, parts.netloc.rpartition("@")[0])
