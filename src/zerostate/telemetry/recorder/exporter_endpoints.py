"""Discovery of the export endpoints of SDK span processors."""

from collections.abc import Iterator
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from typing_extensions import override

MAX_DEPTH: Final = 4
"""Maximum number of wrappers followed from a processor to its exporter."""

# The SDK has no public way to an exporter's endpoint, and its private names vary.
_WRAPPED: Final = ("_batch_processor", "_exporter", "span_exporter", "_span_processors")
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class Endpoint(NamedTuple):
    """An OTLP address in a comparable form, without credentials or query."""

    host: str
    port: int
    path: str

    @override
    def __str__(self) -> str:
        return f"{self.host}:{self.port}{self.path}"


def parse_endpoint(url: object) -> Endpoint | None:
    if not isinstance(url, str):
        return None
    try:
        parts = urlsplit(url if "://" in url else f"//{url}")
        host, port = parts.hostname, parts.port or _DEFAULT_PORTS.get(parts.scheme, 443)
    except ValueError:
        return None
    if not host:
        return None
    return Endpoint(
        "localhost" if host in _LOOPBACK else host, port, parts.path.rstrip("/")
    )


def endpoints_of(component: object, depth: int = 0) -> Iterator[Endpoint]:
    """Yield the endpoints of the OTLP exporters in `component`, possibly repeatedly."""
    fields = getattr(component, "__dict__", {})
    if endpoint := parse_endpoint(fields.get("_endpoint")):
        yield endpoint
    elif depth < MAX_DEPTH:
        for wrapped in filter(None, map(fields.get, _WRAPPED)):
            for inner in wrapped if isinstance(wrapped, tuple | list) else (wrapped,):
                yield from endpoints_of(inner, depth + 1)
