"""Adapters for the telemetry that FastAPI has had since version 0.142."""

# ruff: noqa: ANN401, SLF001  # FastAPI is optional, and has no public hooks

import functools
import os
import sys
import traceback
from collections.abc import Callable
from contextlib import nullcontext
from importlib import metadata
from typing import Any, Final

from opentelemetry import trace

from zerostate.telemetry.log_export.escaped_errors import note_escaped
from zerostate.telemetry.recorder.unrecorded import UnrecordedSpan, skip_child
from zerostate.telemetry.runtime.private_patches import patch_when_imported
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context
from zerostate.telemetry.serving.request import CURRENT

MAX_HOSTS: Final = 64
MAX_HOST_BYTES: Final = 260
"""Limits of the cache of Host headers, which together allow about 60 KB."""

_NO_SPAN: Final = nullcontext()

_FIRST_VERSION: Final = (0, 142)

_ASGI_MIDDLEWARE: Final = "opentelemetry.instrumentation.asgi"

_PROVIDER_OPTIONS: Final = ("tracer_provider", "meter_provider", "logger_provider")

_INSTRUMENTATION_SETTINGS: Final = (
    "OTEL_PYTHON_FASTAPI_",
    "OTEL_PYTHON_EXCLUDED_URLS",
    "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_",
)
"""Prefixes of the variables that only OpenTelemetry's instrumentation reads."""


def traces_itself() -> bool:
    try:
        version = tuple(map(int, metadata.version("fastapi").split(".")[:2]))
    except (metadata.PackageNotFoundError, ValueError):
        return False
    return version >= _FIRST_VERSION


def needs_instrumentation() -> bool:
    """Return whether to activate it. FastAPI then turns its own telemetry off."""
    is_configured = any(n.startswith(_INSTRUMENTATION_SETTINGS) for n in os.environ)
    return is_configured or not traces_itself()


def adapt_fastapi() -> None:
    patch_when_imported(
        "fastapi.telemetry._asgi", _adapt_requests, _record_exceptions, _cache_hosts
    )
    patch_when_imported("fastapi.telemetry._api", _skip_unsampled_operations)


def _adapt_requests(module: Any) -> None:
    from opentelemetry.metrics import MeterProvider  # noqa: PLC0415  # FastAPI has imported it

    is_unconfigured, has_middleware = module._unconfigured, module._legacy_otel
    plain_stack: object = None

    def is_unexported(provider: object) -> bool:
        # The global meter provider stays unset, although its metrics are exported.
        return is_unconfigured(provider) and not isinstance(provider, MeterProvider)

    def is_traced(stack: object) -> bool:
        nonlocal plain_stack
        request = CURRENT.get()
        is_outermost = request and _has_tracing(request.carrier) and request.hand_over()
        # Mounted in a traced application, FastAPI would start a second trace.
        if not is_outermost and (_is_served() or (request and request.is_pending)):
            return True
        # An application builds a new stack when its middleware changes.
        if stack is not plain_stack and not has_middleware(stack):
            plain_stack = stack
        return stack is not plain_stack

    module._unconfigured, module._legacy_otel = is_unexported, is_traced


def _has_tracing(scope: dict[str, Any]) -> bool:
    """Return False if the application has turned FastAPI's own spans off."""
    telemetry = getattr(scope.get("app"), "_native_telemetry", None)
    return telemetry is None or bool(telemetry.config.get("tracing", True))


def _is_served() -> bool:
    """Return whether the current span is that of a request in progress."""
    if SPAN_KEY not in get_context():
        return False
    span = trace.get_current_span()
    if span.is_recording():
        return getattr(span, "kind", None) is trace.SpanKind.SERVER
    # An unsampled span reveals neither its kind nor its end.
    return span is not trace.INVALID_SPAN and any(
        frame.f_globals.get("__name__") == _ASGI_MIDDLEWARE
        for frame, _ in traceback.walk_stack(sys._getframe())
    )


def _cache_hosts(module: Any) -> None:
    """Parse each Host header once, instead of at each request."""
    describe = getattr(module, "_server_attributes", None)
    if describe is None:
        return

    @functools.lru_cache(MAX_HOSTS)
    def describe_host(host: bytes, scheme: str) -> Any:
        return describe({"headers": [(b"host", host)], "scheme": scheme})

    def describe_server(scope: dict[str, Any]) -> Any:
        for name, value in scope["headers"]:
            if name == b"host":
                if type(value) is bytes and len(value) <= MAX_HOST_BYTES:
                    return describe_host(value, scope.get("scheme", "http")).copy()
                break
        return describe(scope)

    module._server_attributes = describe_server


def _skip_unsampled_operations(module: Any) -> None:
    """Start no spans for the dependencies, endpoint and response of an unsampled request."""
    trace_operation = module._traced_operation

    def trace_if_sampled(*args: object, **kwargs: object) -> object:
        span = getattr(kwargs.get("request_telemetry"), "span", None)
        if type(span) is UnrecordedSpan and skip_child():
            return _NO_SPAN
        return trace_operation(*args, **kwargs)

    module._traced_operation = trace_if_sampled


def _record_exceptions(module: Any) -> None:
    """Add an unhandled exception to the request's span; FastAPI only logs it.

    A printed tree and the file of a run have no log records.
    """
    report = module._exception

    def report_and_record(*, scope: dict[str, Any], exc: BaseException) -> None:
        request = scope.get("fastapi.telemetry")
        # FastAPI lists each exception once, and omits the normal end of a WebSocket.
        reported = getattr(request, "_exceptions", ())
        count = len(reported)
        report(scope=scope, exc=exc)
        span = getattr(request, "span", None)
        if span is None or not isinstance(exc, Exception):
            return
        note_escaped(exc, span.get_span_context())
        if len(reported) > count and span.is_recording():
            span.record_exception(exc, escaped=True)

    module._exception = report_and_record


def prevent_second_export(is_exported: Callable[[], bool]) -> None:
    """Keep FastAPI from adding its own exporters for the tracer's endpoint.

    Args:
        is_exported: Whether the tracer exports the spans of the global provider.
    """

    def adapt(module: Any) -> None:
        configure = module._configure_from_environment

        def configure_if_needed(config: dict[str, object]) -> None:
            has_provider = any(config.get(name) for name in _PROVIDER_OPTIONS)
            has_meters = not module._unconfigured(module.metrics.get_meter_provider())
            if has_provider or has_meters or not is_exported():
                configure(config)

        module._configure_from_environment = configure_if_needed

    patch_when_imported("fastapi.telemetry._runtime", adapt)
