"""The attributes of a generic span, in the HTTP conventions that the user has chosen.

Names and values are those of OpenTelemetry's ASGI and WSGI middleware, so that the same
queries and alert rules apply.
"""

import functools
import os
from collections.abc import Mapping
from http import HTTPMethod
from typing import Any, Final, NamedTuple

OTHER_METHOD: Final = "_OTHER"

_METHODS: Final = frozenset({*HTTPMethod.__members__, "QUERY"})
_ALL_METHODS: Final = "OTEL_PYTHON_INSTRUMENTATION_HTTP_CAPTURE_ALL_METHODS"
_SYNTHETIC_AGENTS: Final = {"alwayson": "test", "bingbot": "bot", "googlebot": "bot"}

_OLD_NAMES: Final = {
    "client.address": "net.peer.ip",
    "client.port": "net.peer.port",
    "http.request.method": "http.method",
    "http.request.method_original": None,
    "http.response.status_code": "http.status_code",
    "network.protocol.version": "http.flavor",
    "server.address": "http.host",
    "server.port": "net.host.port",
    "url.path": None,
    "url.query": None,
    "url.scheme": "http.scheme",
    "user_agent.original": "http.user_agent",
}
"""By the stable name; None if there is no counterpart. Other names are the same in both."""


class Conventions(NamedTuple):
    old: bool
    stable: bool


@functools.cache
def chosen() -> Conventions:
    listed = os.environ.get("OTEL_SEMCONV_STABILITY_OPT_IN", "").split(",")
    options = {option.strip() for option in listed}
    if "http/dup" in options:
        return Conventions(old=True, stable=True)
    return Conventions(old="http" not in options, stable="http" in options)


def translate(stable: Mapping[str, Any]) -> dict[str, Any]:
    """Return the non-empty attributes under their names in the chosen conventions."""
    conventions, attributes = chosen(), {}
    for name, value in stable.items():
        if not value:
            continue
        if conventions.stable:
            attributes[name] = value
        if conventions.old and (old_name := _OLD_NAMES.get(name, name)):
            attributes[old_name] = value
    return attributes


def known_method(method: str) -> str:
    """Return `method` or a placeholder, because clients can invent any number of them."""
    method = method.upper()
    return (
        method if method in _METHODS or os.environ.get(_ALL_METHODS) else OTHER_METHOD
    )


def synthetic_type(user_agent: str) -> str | None:
    user_agent = user_agent.lower()
    for word, kind in _SYNTHETIC_AGENTS.items():
        if word in user_agent:
            return kind
    return None
