"""The most specific route of a request, from what its routers have left behind.

A route includes the prefix of a mounted application: ``/items/{id}`` in an application
at ``/v2`` is ``/v2/items/{id}``. An instrumentation omits the prefix if only WSGI
middleware or the server sets it (``SCRIPT_NAME``). Without an instrumentation, the
route comes from Werkzeug's router (Quart), or from a template or path parameters in the
scope or environment (Litestar, Bottle). If there are none, as with CherryPy, the span
is named after the path.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from opentelemetry.trace import Span

from zerostate.telemetry.serving.generic_spans import ONCE
from zerostate.telemetry.serving.messages import Carrier, routed_path

_ROUTE: Final = "http.route"
_TEMPLATE_KEYS: Final = ("route", "path_template", "route_template", "uri_template")
"""Keys of a scope or an environment, also after a prefix as in ``bottle.route``."""

_TEMPLATE_ATTRIBUTES: Final = ("path_format", "rule", "path", "pattern", "template")


class Mounted(NamedTuple):
    """The span of an instrumented application inside another, and the path it routes."""

    span: Span
    path: str


def refine(
    span: Span, carrier: Carrier, path: str, mounted: Mounted | None, matched: str
) -> str:
    """Name a server span after its most specific route, and return that, if any.

    Args:
        path: The whole path, as the server passed it.
        matched: The route that a router has reported.
    """
    try:
        route = _innermost_route(_route_of(span), carrier, path, mounted, matched)
        if not route:
            return ""
        if span.is_recording():
            method = carrier.get("method") or carrier.get("REQUEST_METHOD", "GET")
            span.set_attribute(_ROUTE, route)
            span.update_name(f"{method} {route}")
        # FastAPI sets the attribute again when it ends the span.
        if hasattr(telemetry := carrier.get("fastapi.telemetry"), "route"):
            telemetry.route = route  # type: ignore[union-attr]  # not None
    except Exception as error:  # noqa: BLE001  # the objects of any framework; logged
        ONCE.failed(error, "route", "the route of a request is unknown")
        return ""
    return route


def _innermost_route(
    known: str, carrier: Carrier, path: str, mounted: Mounted | None, matched: str
) -> str:
    """Return a route that is more specific than the `known` one, or nothing."""
    if mounted and (inner := _route_of(mounted.span)):
        return _below_mount(inner, mounted.path, path, carrier)
    # FastAPI follows its own mounts, and ends the route of any other in this way.
    if known and "fastapi.telemetry" in carrier and not known.endswith("/{path}"):
        return ""
    if template := matched or _template(carrier):
        return _below_mount(template, routed_path(carrier), path, carrier)
    route = _with_placeholders(path, _parameters(carrier))
    return "" if known or route == path else route


def _route_of(span: Span) -> str:
    return str(getattr(span, "attributes", {}).get(_ROUTE, ""))


def _template(carrier: Carrier) -> str:
    for key, value in carrier.items():
        # A mount has routes of its own, and matches only a prefix.
        if key.rpartition(".")[2] in _TEMPLATE_KEYS and not hasattr(value, "routes"):
            fields = (getattr(value, name, None) for name in _TEMPLATE_ATTRIBUTES)
            for candidate in (value, *fields):
                if isinstance(candidate, str) and candidate.startswith("/"):
                    return candidate
    return ""


def _parameters(carrier: Carrier) -> Mapping[str, object]:
    _, named = carrier.get("wsgiorg.routing_args") or ((), {})
    return carrier.get("path_params") or named or {}


def _below_mount(route: str, routed: str, path: str, carrier: Carrier) -> str:
    """Prefix `route`, which matches the end `routed` of `path`, with the rest."""
    prefix = path.removesuffix(routed) if path.endswith(routed) else ""
    prefix = _with_placeholders(prefix, _parameters(carrier)).rstrip("/")
    return f"{prefix}/{route.lstrip('^/')}"


def _with_placeholders(path: str, parameters: Mapping[str, object]) -> str:
    segments = path.split("/")
    for name, value in parameters.items():
        if (text := str(value)) and text in segments:
            segments[segments.index(text)] = f"{{{name}}}"
    return "/".join(segments)
