"""Readers of an ASGI scope and of a WSGI environment."""

import re
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple, TypeAlias
from urllib.parse import quote, unquote

Carrier: TypeAlias = dict[str, Any]
"""An ASGI scope or a WSGI environment."""

_HTTP_PORT: Final = 80
_SIGNATURE: Final = re.compile(
    r"([?&](?:AWSAccessKeyId|Signature|X-Goog-Signature|sig)=)[^&]*"
)
"""The parameters that the semantic conventions redact, under any tracer provider."""


class Interface(NamedTuple):
    method: Callable[[Carrier], str]
    origin: Callable[[Carrier], str]
    """The scheme and the ``Host`` header, as the start of a URL."""
    headers: Callable[[Carrier], dict[str, str]]
    attributes: Callable[[Carrier], dict[str, Any]]
    """By their stable names."""
    old_attributes: Callable[[Carrier, str, str], dict[str, Any]]
    """Those without a stable counterpart, given also the ``Host`` header and the path."""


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


def _port(value: object) -> int | None:
    return int(str(value)) if str(value).isdecimal() else None


def _authority(host: object, port: object) -> str:
    return str(host or "") if _port(port) in {None, _HTTP_PORT} else f"{host}:{port}"


def _url(scheme: str, host: str, path: str, query: str) -> str:
    query = query and _SIGNATURE.sub(r"\1REDACTED", f"?{query}")
    return f"{scheme}://{host.rpartition('@')[2]}{path}{query}"


def _asgi_origin(scope: Carrier) -> str:
    hosts = (value for name, value in scope.get("headers", ()) if name == b"host")
    return f"{scope.get('scheme')}://{_text(next(hosts, ''))}"


def _wsgi_origin(environ: Carrier) -> str:
    return f"{environ.get('wsgi.url_scheme')}://{environ.get('HTTP_HOST', '')}"


def _asgi_attributes(scope: Carrier) -> dict[str, Any]:
    address, port = scope.get("server") or (None, None)
    client, client_port = scope.get("client") or (None, None)
    return {
        "url.scheme": scope.get("scheme"),
        "url.query": _text(scope.get("query_string", "")),
        "network.protocol.name": "websocket" if scope["type"] == "websocket" else None,
        "network.protocol.version": scope.get("http_version"),
        "server.address": _authority(address, port),
        "server.port": port,
        "client.address": client,
        "client.port": client_port,
    }


def _old_asgi_attributes(scope: Carrier, host: str, path: str) -> dict[str, Any]:
    authority = host or _authority(*scope.get("server") or (None, None))
    query = unquote(_text(scope.get("query_string", "")))
    return {
        "http.server_name": host,
        "http.target": path,
        "http.url": _url(scope.get("scheme", "http"), authority, path, query),
    }


def _wsgi_attributes(environ: Carrier) -> dict[str, Any]:
    protocol = environ.get("SERVER_PROTOCOL", "")
    return {
        "url.scheme": environ.get("wsgi.url_scheme"),
        "url.query": environ.get("QUERY_STRING"),
        "network.protocol.version": protocol.removeprefix("HTTP/"),
        "server.address": environ.get("HTTP_HOST"),
        "server.port": _port(environ.get("SERVER_PORT")),
        "client.address": environ.get("REMOTE_ADDR"),
        "client.port": _port(environ.get("REMOTE_PORT")),
    }


def _old_wsgi_attributes(environ: Carrier, host: str, path: str) -> dict[str, Any]:
    server = environ.get("SERVER_NAME")
    attributes = {"http.server_name": server, "net.host.name": host}
    if environ.get("REMOTE_HOST") != environ.get("REMOTE_ADDR"):
        attributes["net.peer.name"] = environ.get("REMOTE_HOST")
    if target := environ.get("RAW_URI") or environ.get("REQUEST_URI"):
        attributes["http.target"] = target
    else:
        attributes["http.url"] = _url(
            environ.get("wsgi.url_scheme", "http"),
            host or _authority(server, environ.get("SERVER_PORT")),
            quote(path, safe="/;=,"),
            environ.get("QUERY_STRING", ""),
        )
    return attributes


def _wsgi_headers(environ: Carrier) -> dict[str, str]:
    return {
        name.removeprefix("HTTP_").replace("_", "-").lower(): value
        for name, value in environ.items()
        if name.startswith(("HTTP_", "CONTENT_"))
    }


ASGI: Final = Interface(
    method=lambda scope: scope.get("method", "GET"),  # a WebSocket's scope has none
    origin=_asgi_origin,
    headers=lambda scope: header_values(scope.get("headers", ())),
    attributes=_asgi_attributes,
    old_attributes=_old_asgi_attributes,
)
WSGI: Final = Interface(
    method=lambda environ: environ.get("REQUEST_METHOD", ""),
    origin=_wsgi_origin,
    headers=_wsgi_headers,
    attributes=_wsgi_attributes,
    old_attributes=_old_wsgi_attributes,
)
