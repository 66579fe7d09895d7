"""The span and the duration metric of a request that no framework traces.

OpenTelemetry's ASGI and WSGI middleware cannot serve here: its span and its measurements
cannot be withdrawn, and it hides the length and the file of a WSGI response.
"""

import functools
import logging
import os
import re
from collections.abc import Iterable, Mapping
from http import HTTPMethod
from importlib import import_module
from time import time_ns
from typing import Any, Final, NamedTuple

from opentelemetry import propagate, trace
from opentelemetry.context import Context
from opentelemetry.trace import Span, SpanKind, StatusCode

from zerostate.telemetry.provider import delegate_of
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.bits import DISCARDED, SAMPLED
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.serving.messages import Carrier, Interface, header_values
from zerostate.units import NS_PER_S

SCOPE: Final = "zerostate.http"
FIRST_SERVER_ERROR: Final = 500

ONCE: Final = OnceLogger(logging.getLogger("zerostate.run"))

_BOUNDS_S: Final = (
    *(0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25),
    *(0.5, 0.75, 1, 2.5, 5, 7.5, 10),
)
"""Those that the semantic conventions advise for ``http.server.request.duration``."""

_METHODS: Final = frozenset(method.value for method in HTTPMethod)
_CAPTURE: Final = "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_"


class Response(NamedTuple):
    status: int
    """Zero if none was sent."""
    headers: Iterable[Any]
    route: str
    error: BaseException | None


def start(
    interface: Interface, carrier: Carrier, path: str, start_ns: int
) -> tuple[Span, Context] | None:
    """Return a new server span and its caller's context; None for an excluded URL."""
    try:
        method, headers = interface.method(carrier), interface.headers(carrier)
        attributes = interface.attributes(carrier)
        excluded = _patterns("OTEL_PYTHON_EXCLUDED_URLS")
        url = f"{attributes['url.scheme']}://{headers.get('host', '')}{path}"
        if excluded and excluded.search(url):
            return None
        attributes |= {
            "http.request.method": method,
            "url.path": path,
            "user_agent.original": headers.get("user-agent"),
            **_captured_headers("request", headers.items()),
        }
        parent = propagate.extract(headers, Context())
        # Not through the global proxy, which would take this for a framework's span.
        tracer: Any = delegate_of(_tracer())
        span = tracer.start_span(
            f"{method} {path}" if method in _METHODS else "HTTP",
            parent,
            SpanKind.SERVER,
            {key: value for key, value in attributes.items() if value},
            start_time=start_ns,
        )
    except Exception as error:  # noqa: BLE001  # the request must still be served; logged
        ONCE.failed(error, "start", "a request is not traced")
        return None
    return span, parent


def end(span: Span, method: str, start_ns: int, response: Response) -> None:
    outcome: dict[str, str | int] = {}
    if response.status:
        outcome["http.response.status_code"] = response.status
    if response.route:
        outcome["http.route"] = response.route
    try:
        if isinstance(response.error, Exception):
            outcome["error.type"] = type(response.error).__qualname__
            span.record_exception(response.error, escaped=True)
        elif response.status >= FIRST_SERVER_ERROR:
            outcome["error.type"] = str(response.status)
        if "error.type" in outcome:
            span.set_status(StatusCode.ERROR)
        span.set_attributes(outcome)
        span.set_attributes(_captured_headers("response", response.headers))
        outcome["http.request.method"] = method if method in _METHODS else "_OTHER"
        _durations().record(max(0, time_ns() - start_ns) / NS_PER_S, outcome)
    except Exception as error:  # noqa: BLE001  # the request must still be served; logged
        ONCE.failed(error, "end", "a request is not fully traced")
    span.end()


def withdraw(span: Span) -> None:
    """Keep `span` from being exported. That of another provider just never ends."""
    if isinstance(span, RecordedSpan):
        span.bits = span.bits & ~SAMPLED | DISCARDED
        span.built_context = None
        span.end()


def pass_on_identity(withdrawn: Span, span: Span) -> None:
    """Make `span` the parent of what middleware has recorded under `withdrawn`."""
    if not (isinstance(withdrawn, RecordedSpan) and isinstance(span, RecordedSpan)):
        return
    # A processor has already seen the ids.
    if span.parent_id == withdrawn.parent_id and not span.origin.core.processors:
        span.trace_id, span.span_id = withdrawn.trace_id, withdrawn.span_id
        span.start_time, span.built_context = withdrawn.start_time, None


@functools.cache
def _tracer() -> trace.Tracer:
    return trace.get_tracer(SCOPE)


@functools.cache
def _durations() -> Any:  # noqa: ANN401  # the metrics API is imported on first use
    meter = import_module("opentelemetry.metrics").get_meter(SCOPE)
    return meter.create_histogram(
        "http.server.request.duration",
        "s",
        explicit_bucket_boundaries_advisory=_BOUNDS_S,
    )


@functools.cache
def _patterns(variable: str, flags: int = 0) -> re.Pattern[str] | None:
    """Return the union of the comma-separated regular expressions in `variable`."""
    listed = map(str.strip, os.environ.get(variable, "").split(","))
    union = "|".join(filter(None, listed))
    return re.compile(union, flags) if union else None


def _captured_headers(side: str, pairs: Iterable[Any]) -> Mapping[str, list[str]]:
    wanted = _patterns(f"{_CAPTURE}SERVER_{side.upper()}", re.IGNORECASE)
    if wanted is None:
        return {}
    secret = _patterns(f"{_CAPTURE}SANITIZE_FIELDS", re.IGNORECASE)
    attributes = {}
    for name, value in header_values(pairs).items():
        if wanted.fullmatch(name):
            key = f"http.{side}.header.{name.replace('-', '_')}"
            attributes[key] = [
                "[REDACTED]" if secret and secret.search(name) else value
            ]
    return attributes
