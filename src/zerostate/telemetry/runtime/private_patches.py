"""The table of the private names of other projects that ZeroState replaces or calls.

A module is patched only if its version is in the range and it has all the names. The
canary tests check both against the pinned releases.
"""

import logging
from collections.abc import Callable
from operator import attrgetter
from types import ModuleType
from typing import Final, NamedTuple

from zerostate.telemetry.runtime.distributions import version_beside
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.versions import SUPPORTED, VersionRange


class Patch(NamedTuple):
    versions: VersionRange
    names: tuple[str, ...]
    loss: str = ""
    """What is missing without the patch; empty if it only saves time."""


def _contrib(suffix: str = "") -> VersionRange:
    return VersionRange(f"opentelemetry-instrumentation{suffix}", "0.52", "1")


_API: Final = SUPPORTED["opentelemetry"]
_FASTAPI: Final = VersionRange("fastapi", "0.142", "1")
_CONTRIB: Final = "opentelemetry.instrumentation"

PATCHES: Final = {
    "asyncpg": Patch(
        VersionRange("asyncpg", "0.27", "1"),
        ("Connection._copy_in", "Connection._copy_out"),
        "some queries are not traced",
    ),
    "falcon.app": Patch(
        VersionRange("falcon", "3", "5"),
        ("App._find_error_handler",),
        "handled exceptions may be missing",
    ),
    "fastapi.telemetry._api": Patch(_FASTAPI, ("_traced_operation",)),
    "fastapi.telemetry._asgi": Patch(
        _FASTAPI,
        ("_exception", "_legacy_otel", "_unconfigured"),
        "the metrics of requests are missing",
    ),
    "fastapi.telemetry._runtime": Patch(
        _FASTAPI,
        ("_configure_from_environment", "_unconfigured"),
        "its own exporters may send unredacted copies",
    ),
    **dict.fromkeys(
        ("granian.asgi", "granian.wsgi"),
        Patch(
            VersionRange("granian", "1", "3"),
            ("_callback_wrapper",),
            "only instrumented frameworks have request spans",
        ),
    ),
    "grpc._channel": Patch(
        VersionRange("grpcio", "1.42", "2"),
        ("_RPCState", "_Rendezvous.add_callback"),
        "clients of gRPC are not traced",
    ),
    "huey": Patch(
        VersionRange("huey", "2", "4"),
        (
            *("Huey._emit", "Huey._execute"),
            *("api.Serializer._deserialize", "api.Serializer._serialize"),
        ),
        "jobs are not traced",
    ),
    "loguru._handler": Patch(
        VersionRange("loguru", "0.5", "1"),
        ("Handler.emit",),
        "its records are not exported",
    ),
    f"{_CONTRIB}._semconv": Patch(
        _contrib(),
        (
            "_StabilityMode",
            "_filter_semconv_active_request_count_attr",
            "_filter_semconv_duration_attrs",
            "_report_new",
            "_report_old",
        ),
    ),
    f"{_CONTRIB}.asyncpg": Patch(
        _contrib("-asyncpg"),
        ("AsyncPGInstrumentor._do_execute",),
        "some queries are not traced",
    ),
    f"{_CONTRIB}.dbapi": Patch(
        _contrib("-dbapi"),
        ("CursorTracer._populate_span",),
        "some queries are not traced",
    ),
    f"{_CONTRIB}.django.middleware.otel_middleware": Patch(
        _contrib("-django"),
        (
            "_DjangoMiddleware._environ_activation_key",
            "_DjangoMiddleware._environ_exception_key",
            "_DjangoMiddleware._environ_token",
            "_DjangoMiddleware._excluded_urls",
            "_DjangoMiddleware._get_span_name",
            "_DjangoMiddleware._otel_request_hook",
            "_DjangoMiddleware._otel_response_hook",
            "_DjangoMiddleware._tracer",
        ),
        "an error in the instrumentation can fail a request",
    ),
    f"{_CONTRIB}.falcon": Patch(
        _contrib("-falcon"),
        ("_TraceMiddleware.process_response", "falcon"),
        "a numeric status can fail a request",
    ),
    f"{_CONTRIB}.flask": Patch(
        _contrib("-flask"), ("_InstrumentedFlask", "_excluded_urls_from_env")
    ),
    f"{_CONTRIB}.grpc._aio_client": Patch(
        _contrib("-grpc"),
        ("StreamUnaryAioClientInterceptor._wrap_unary_response",),
        "clients of grpc.aio are not traced",
    ),
    f"{_CONTRIB}.grpc._aio_server": Patch(
        _contrib("-grpc"),
        (
            "OpenTelemetryAioServerInterceptor._intercept_aio_server_stream",
            "OpenTelemetryAioServerInterceptor._intercept_aio_server_unary",
            "OpenTelemetryAioServerInterceptor._set_remote_context",
            "OpenTelemetryAioServerInterceptor._start_span",
            "_OpenTelemetryAioServicerContext",
            "_server_status",
        ),
        "servers of grpc.aio are not traced",
    ),
    f"{_CONTRIB}.grpc._client": Patch(
        _contrib("-grpc"),
        (
            "OpenTelemetryClientInterceptor._intercept",
            "OpenTelemetryClientInterceptor._intercept_server_stream",
            "OpenTelemetryClientInterceptor._trace_result",
        ),
        "clients of gRPC are not traced",
    ),
    f"{_CONTRIB}.utils": Patch(
        _contrib(),
        ("_start_internal_or_server_span",),
        "requests may lack their routes",
    ),
    "opentelemetry.metrics._internal": Patch(
        _API, ("_PROXY_METER_PROVIDER", "_ProxyMeter"), "metrics are not exported"
    ),
    "opentelemetry.trace": Patch(
        _API,
        ("_TRACER_PROVIDER_SET_ONCE", "_set_tracer_provider"),
        "the program cannot set its own tracer provider",
    ),
    "rq": Patch(
        VersionRange("rq", "1.14", "4"),
        ("Queue._enqueue_job", "Worker._shutdown"),
        "jobs are not traced",
    ),
    "starlette._exception_handler": Patch(
        VersionRange("starlette", "0.28", "2"),
        ("_lookup_exception_handler",),
        "handled exceptions may be missing",
    ),
    "structlog._base": Patch(
        # Its major version is the year, which says nothing about compatibility.
        SUPPORTED["structlog"],
        ("BoundLoggerBase._process_event",),
        "its events are not exported",
    ),
}
"""By the name of the patched module."""

_reported: Final[set[str]] = set()


def obstacle(module: ModuleType) -> str:
    """Return why `module` must not be patched, or nothing."""
    versions, names, _ = PATCHES[module.__name__]
    # A source tree has no version, so only its names decide.
    version = version_beside(module, versions.package)
    if version and not versions.includes(version):
        return f"{versions.package} {version} is not supported (only {versions})"
    for name in names:
        try:
            attrgetter(name)(module)
        except AttributeError:
            return f"{module.__name__} has no {name}"
    return ""


def can_patch(module: ModuleType) -> bool:
    """Return whether `module` may be patched, and report once what is lost if not."""
    reason, loss = obstacle(module), PATCHES[module.__name__].loss
    if reason and loss and module.__name__ not in _reported:
        _reported.add(module.__name__)
        logging.getLogger("zerostate.run").warning("telemetry: %s, so %s", reason, loss)
    return not reason


def patch_when_imported(name: str, *patches: Callable[[ModuleType], None]) -> None:
    """Apply `patches` to the module `name` of `PATCHES`, if `can_patch` allows it."""

    def apply(module: ModuleType) -> None:
        if can_patch(module):
            for patch in patches:
                patch(module)

    when_imported(name, apply)
