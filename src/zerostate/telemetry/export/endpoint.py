"""Parsing of receiver URLs and gRPC target names."""

from ipaddress import ip_address
from typing import Final
from urllib.parse import SplitResult, urlsplit

from zerostate.errors import ConfigError

_SCHEMES: Final = ("http", "https")
_HTTPS_PORT: Final = 443
_SOCKET_SCHEMES: Final = ("unix", "unix-abstract")
_NAME_SCHEMES: Final = ("dns", "ipv4", "ipv6", *_SOCKET_SCHEMES)
"""Supported gRPC target schemes (see "gRPC Name Resolution")."""


def parse_endpoint(url: str, *, example: str) -> SplitResult:
    """Split a receiver URL; raise `ConfigError`, citing `example`, if it is invalid."""
    try:
        parts = urlsplit(url)
        is_usable = bool(parts.hostname) and parts.port != 0
    except ValueError as exc:
        raise ConfigError(f"url: {url!r}: {exc}; for example, use {example}") from exc
    if not is_usable or has_invalid_chars(url) or parts.scheme not in _SCHEMES:
        raise ConfigError(
            f"url: {url!r} is not an http or https URL; for example, use {example}"
        )
    if parts.username is not None:
        raise ConfigError(
            "url: must not contain credentials; send an authorization header instead"
        )
    return parts


def has_invalid_chars(url: str) -> bool:
    return not url.isascii() or any(c.isspace() or c < " " for c in url)


def is_grpc_name(url: str) -> bool:
    """Return whether `url` is a gRPC target such as ``dns:///host:port``."""
    return url.partition(":")[0] in _NAME_SCHEMES


def parse_grpc_name(url: str) -> tuple[str, int]:
    """Parse a gRPC target into (host, port), or (path, 0) for a Unix socket.

    Raises:
        ConfigError: The target has no host.
    """
    scheme, _, rest = url.partition(":")
    if scheme in _SOCKET_SCHEMES:
        host, port = rest, 0
    else:
        try:
            parts = urlsplit(f"//{rest.rpartition('/')[2].partition(',')[0]}")
            host, port = parts.hostname or "", parts.port or _HTTPS_PORT
        except ValueError:
            host, port = "", 0
    if not host or has_invalid_chars(url):
        raise ConfigError(
            f"url: {url!r} has no host; for example, use dns:///localhost:4317"
        )
    return host, port


def is_local(host: str) -> bool:
    """Return whether `host` always refers to the local host."""
    name = host.lower().rstrip(".")
    if name == "localhost" or name.endswith(".localhost"):
        return True
    try:
        address = ip_address(name)
    except ValueError:
        return False
    # Connecting to 0.0.0.0 reaches the local host.
    return address.is_loopback or address.is_unspecified
