"""Readers of an ASGI scope and of a WSGI environment."""

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple, TypeAlias

Carrier: TypeAlias = dict[str, Any]
"""An ASGI scope or a WSGI environment."""


class Interface(NamedTuple):
    method: Callable[[Carrier], str]
    headers: Callable[[Carrier], dict[str, str]]
    attributes: Callable[[Carrier], dict[str, Any]]


def header_values(pairs: Iterable[Any]) -> dict[str, str]:
    """Return headers by their lower-case names, with repeated ones joined."""
    values: dict[str, list[str]] = {}
    for name, value in pairs:
        values.setdefault(_text(name).lower(), []).append(_text(value))
    return {name: ",".join(each) for name, each in values.items()}


def routed_path(carrier: Carrier) -> str:
    """Return the part of the path that is left for the innermost application."""
    if "REQUEST_METHOD" in carrier:
        return decoded_path(carrier.get("PATH_INFO", ""))
    return str(carrier.get("path", "")).removeprefix(carrier.get("root_path", ""))


def decoded_path(path: str) -> str:
    """Undo the Latin-1 decoding of PEP 3333, unless a framework already has."""
    try:
        return path.encode("latin-1").decode()
    except UnicodeError:
        return path


def _text(value: object) -> str:
    return value.decode("latin-1") if isinstance(value, bytes) else str(value)


def _asgi_attributes(scope: Carrier) -> dict[str, Any]:
    address, port = scope.get("server") or (None, None)
    client, _ = scope.get("client") or (None, None)
    return {
        "url.scheme": scope.get("scheme"),
        "url.query": _text(scope.get("query_string", "")),
        "network.protocol.name": "websocket" if scope["type"] == "websocket" else None,
        "network.protocol.version": scope.get("http_version"),
        "server.address": address,
        "server.port": port,
        "client.address": client,
    }


def _wsgi_attributes(environ: Carrier) -> dict[str, Any]:
    port = str(environ.get("SERVER_PORT"))
    protocol = environ.get("SERVER_PROTOCOL", "")
    return {
        "url.scheme": environ.get("wsgi.url_scheme"),
        "url.query": environ.get("QUERY_STRING"),
        "network.protocol.version": protocol.removeprefix("HTTP/"),
        "server.address": environ.get("SERVER_NAME"),
        "server.port": int(port) if port.isdecimal() else None,
        "client.address": environ.get("REMOTE_ADDR"),
    }


def _wsgi_headers(environ: Carrier) -> dict[str, str]:
    return {
        name.removeprefix("HTTP_").replace("_", "-").lower(): value
        for name, value in environ.items()
        if name.startswith(("HTTP_", "CONTENT_"))
    }


ASGI: Final = Interface(
    method=lambda scope: scope.get("method", "GET"),  # a WebSocket's scope has none
    headers=lambda scope: header_values(scope.get("headers", ())),
    attributes=_asgi_attributes,
)
WSGI: Final = Interface(
    method=lambda environ: environ.get("REQUEST_METHOD", ""),
    headers=_wsgi_headers,
    attributes=_wsgi_attributes,
)
