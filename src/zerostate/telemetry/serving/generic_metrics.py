"""The metrics of requests that no framework traces, as OpenTelemetry's middleware names them."""

import functools
from collections.abc import Iterable, Mapping
from importlib import import_module
from typing import Any, Final

from zerostate.telemetry.serving import conventions
from zerostate.units import NS_PER_MS, NS_PER_S

SCOPE: Final = "zerostate.http"

_BOUNDS_S: Final = (
    *(0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25),
    *(0.5, 0.75, 1, 2.5, 5, 7.5, 10),
)
"""Those that the semantic conventions advise for ``http.server.request.duration``."""

_OLD_ACTIVE: Final = (
    "http.flavor",
    "http.host",
    "http.method",
    "http.scheme",
    "http.server_name",
)
_OLD_FINISHED: Final = (
    *_OLD_ACTIVE,
    "http.status_code",
    "net.host.name",
    "net.host.port",
)
_STABLE_ACTIVE: Final = ("http.request.method", "url.scheme")
_STABLE_FINISHED: Final = (
    *_STABLE_ACTIVE,
    "error.type",
    "http.response.status_code",
    "http.route",
    "network.protocol.version",
)


def count_active(change: int, attributes: Mapping[str, Any]) -> None:
    _active_requests().add(change, _select(attributes, _OLD_ACTIVE + _STABLE_ACTIVE))


def record(
    attributes: Mapping[str, Any], duration_ns: int, sizes_bytes: Mapping[str, int]
) -> None:
    """Record a finished request.

    Args:
        attributes: Those of its span.
        sizes_bytes: The sizes of the bodies of the ``request`` and the ``response``, if known.
    """
    if conventions.chosen().old:
        labels = _select(attributes, _OLD_FINISHED)
        if route := attributes.get("http.route"):
            labels["http.target"] = route
        durations = _histogram("http.server.duration", "ms")
        durations.record(round(duration_ns / NS_PER_MS), labels)
        for side, size in sizes_bytes.items():
            _histogram(f"http.server.{side}.size", "By").record(size, labels)
    if conventions.chosen().stable:
        labels = _select(attributes, _STABLE_FINISHED)
        durations = _histogram("http.server.request.duration", "s", _BOUNDS_S)
        durations.record(duration_ns / NS_PER_S, labels)
        for side, size in sizes_bytes.items():
            _histogram(f"http.server.{side}.body.size", "By").record(size, labels)


def _select(attributes: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    return {name: attributes[name] for name in names if name in attributes}


@functools.cache
def _meter() -> Any:  # noqa: ANN401  # the metrics API is imported on first use
    return import_module("opentelemetry.metrics").get_meter(SCOPE)


@functools.cache
def _active_requests() -> Any:  # noqa: ANN401  # likewise
    return _meter().create_up_down_counter("http.server.active_requests", "{request}")


@functools.cache
def _histogram(name: str, unit: str, bounds: tuple[float, ...] | None = None) -> Any:  # noqa: ANN401  # likewise
    return _meter().create_histogram(
        name, unit, explicit_bucket_boundaries_advisory=bounds
    )
