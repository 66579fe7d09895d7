"""The span of a request that no framework traces.

OpenTelemetry's ASGI and WSGI middleware cannot serve here: its span and its measurements
cannot be withdrawn, and it hides the length and the file of a WSGI response.
"""

import functools
import logging
import os
import re
from collections.abc import Iterable, Mapping
from time import time_ns
from typing import Any, Final, NamedTuple, final

from opentelemetry import propagate, trace
from opentelemetry.context import Context
from opentelemetry.trace import Span, SpanKind, StatusCode

from zerostate.telemetry.provider import delegate_of
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.bits import DEFERRED, DISCARDED, SAMPLED, WORK
from zerostate.telemetry.recorder.stacktrace import message_of
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.serving import conventions, generic_metrics
from zerostate.telemetry.serving.messages import ASGI, Carrier, Interface, header_values

FIRST_SERVER_ERROR: Final = 500

INCOMPLETE_RESPONSE: Final = "incomplete_response"
"""The ``error.type`` of a request whose application has returned too early."""

ONCE: Final = OnceLogger(logging.getLogger("zerostate.run"))

_CAPTURE: Final = "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_"


class Response(NamedTuple):
    status: int
    """Zero if none was sent."""
    headers: Iterable[Any]
    route: str
    error: BaseException | None
    omission: str
    """How the response is incomplete, although nothing was raised."""


@final
class GenericSpan:
    """A started server span, with its caller's context and what its metrics need."""

    def __init__(
        self, interface: Interface, carrier: Carrier, path: str, start_ns: int
    ) -> None:
        self._start_ns = start_ns
        self._is_measured = carrier.get("type") != "websocket"
        self._has_sizes = interface is ASGI
        self._is_counted = False
        self._headers = interface.headers(carrier)
        self._attributes = _request_attributes(interface, carrier, path, self._headers)
        self.parent = propagate.extract(self._headers, Context())
        # Not through the global proxy, which would take this for a framework's span.
        tracer: Any = delegate_of(_tracer())
        self.span: Span = tracer.start_span(
            _name(interface, carrier, path),
            self.parent,
            SpanKind.SERVER,
            self._attributes,
            start_time=start_ns,
        )

    def set_active(self, *, is_active: bool) -> None:
        """Add the request to the number of active ones, or remove it."""
        if not self._is_measured or is_active == self._is_counted:
            return
        self._is_counted = is_active
        try:
            generic_metrics.count_active(1 if is_active else -1, self._attributes)
        except Exception as error:  # noqa: BLE001  # the request must still be served; logged
            ONCE.failed(error, "count", "a request is not counted")

    def end(self, response: Response) -> None:
        span, failure = self.span, response.error
        outcome = {
            "http.response.status_code": response.status,
            "http.route": response.route,
        }
        try:
            if failure is not None:
                outcome["error.type"] = type(failure).__qualname__
                span.record_exception(failure, escaped=True)
                description = f"{type(failure).__name__}: {message_of(failure)}"
                span.set_status(StatusCode.ERROR, description)
            elif response.status >= FIRST_SERVER_ERROR:
                outcome["error.type"] = str(response.status)
                span.set_status(StatusCode.ERROR)
            elif response.omission:
                outcome["error.type"] = INCOMPLETE_RESPONSE
                span.set_status(StatusCode.ERROR, response.omission)
            attributes = conventions.translate(outcome)
            span.set_attributes(attributes)
            span.set_attributes(_captured_headers("response", response.headers))
            if self._is_measured:
                generic_metrics.record(
                    self._attributes | attributes,
                    max(0, time_ns() - self._start_ns),
                    self._sizes_bytes(response) if self._has_sizes else {},
                )
        except Exception as error:  # noqa: BLE001  # the request must still be served; logged
            ONCE.failed(error, "end", "a request is not fully traced")
        self.set_active(is_active=False)
        span.end()

    def withdraw(self) -> None:
        """Keep the span from being exported. That of another provider just never ends."""
        self.set_active(is_active=False)
        if isinstance(span := self.span, RecordedSpan):
            span.bits = span.bits & ~(SAMPLED | WORK) | DISCARDED
            span.built_context = None
            span.end()

    def _sizes_bytes(self, response: Response) -> dict[str, int]:
        lengths = {
            "request": self._headers.get("content-length", ""),
            "response": header_values(response.headers).get("content-length", ""),
        }
        return {side: int(text) for side, text in lengths.items() if text.isdecimal()}


def is_excluded(interface: Interface, carrier: Carrier, path: str) -> bool:
    try:
        excluded = _patterns("OTEL_PYTHON_EXCLUDED_URLS")
        return bool(excluded and excluded.search(interface.origin(carrier) + path))
    except Exception as error:  # noqa: BLE001  # the request must still be served; logged
        ONCE.failed(error, "exclude", "OTEL_PYTHON_EXCLUDED_URLS is not applied")
        return False


def start(
    interface: Interface, carrier: Carrier, path: str, start_ns: int
) -> GenericSpan | None:
    """Return a new server span, or None if the request cannot be described."""
    try:
        return GenericSpan(interface, carrier, path, start_ns)
    except Exception as error:  # noqa: BLE001  # the request must still be served; logged
        ONCE.failed(error, "start", "a request is not traced")
        return None


def _name(interface: Interface, carrier: Carrier, path: str) -> str:
    method = conventions.known_method(interface.method(carrier))
    if method != conventions.OTHER_METHOD:
        return f"{method} {path}"
    return f"HTTP {path}" if interface is ASGI else "HTTP"


def _request_attributes(
    interface: Interface, carrier: Carrier, path: str, headers: Mapping[str, str]
) -> dict[str, Any]:
    original, user_agent = interface.method(carrier), headers.get("user-agent", "")
    method = conventions.known_method(original)
    attributes = interface.attributes(carrier) | {
        "http.request.method": method,
        "http.request.method_original": None if original == method else original,
        "url.path": path,
        "user_agent.original": user_agent,
        "user_agent.synthetic.type": conventions.synthetic_type(user_agent),
        **_captured_headers("request", headers.items()),
    }
    if conventions.chosen().old:
        attributes |= interface.old_attributes(carrier, headers.get("host", ""), path)
    return conventions.translate(attributes)


def pass_on_identity(withdrawn: Span, span: Span) -> None:
    """Make `span` the parent of what middleware has recorded under `withdrawn`."""
    if not (isinstance(withdrawn, RecordedSpan) and isinstance(span, RecordedSpan)):
        return
    # A processor has already seen the ids.
    if span.parent_id == withdrawn.parent_id and not span.origin.core.processors:
        span.trace_id, span.span_id = withdrawn.trace_id, withdrawn.span_id
        span.start_time, span.built_context = withdrawn.start_time, None
        if span.bits & withdrawn.bits & DEFERRED:
            span.local_trace.continue_from(withdrawn.local_trace, span)


@functools.cache
def _tracer() -> trace.Tracer:
    return trace.get_tracer(generic_metrics.SCOPE)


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
