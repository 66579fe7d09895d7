"""The table of the private names of other projects that ZeroState replaces, calls or reads.

A module is patched, or its frames are read, only if its version is in the range and it has
all the names. The canary tests check both against the pinned and the newest releases.
"""

import logging
from collections.abc import Callable
from operator import attrgetter
from types import ModuleType
from typing import Final, NamedTuple

from zerostate.telemetry.runtime.distributions import version_beside
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_frames import Frame, Role
from zerostate.telemetry.runtime.versions import SUPPORTED, VersionRange


class Patch(NamedTuple):
    versions: VersionRange
    names: tuple[str, ...] = ()
    loss: str = ""
    """What is missing without the patch; empty if it only saves time."""
    frames: tuple[Frame, ...] = ()
    """The functions that are recognised on a stack."""


def _contrib(suffix: str = "") -> VersionRange:
    return VersionRange(f"opentelemetry-instrumentation{suffix}", "0.52", "1")


def _joins(*functions: str) -> Frame:
    return Frame(Role.JOIN, functions)


STANDARD_LIBRARY: Final = VersionRange("python", "3.11")
JINJA_TEMPLATE: Final = "__jinja_template__"

# The major versions of Django say nothing about compatibility.
_DJANGO: Final = VersionRange("django", "2.2")
_GRANIAN_3: Final = VersionRange("granian", "3", "4")
_TRIO: Final = VersionRange("trio", "0.23.2", "1")
_NO_REQUESTS: Final = "only instrumented frameworks have request spans"
_NO_THREADS: Final = "profiles lack the lines that run in its worker threads"
_NO_TASKS: Final = "profiles may lack tasks, or show the event loop instead"
_NO_JOINS: Final = "profiles may show a wait instead of the work that is awaited"
_API: Final = SUPPORTED["opentelemetry"]
_FASTAPI: Final = VersionRange("fastapi", "0.142", "1")
_CONTRIB: Final = "opentelemetry.instrumentation"

PATCHES: Final = {
    "anyio._backends._asyncio": Patch(
        VersionRange("anyio", "3.4", "5"),
        loss=_NO_THREADS,
        frames=(
            Frame(
                Role.WORKER, ("WorkerThread._run_job", "WorkerThread.run"), ("context",)
            ),
            Frame(
                Role.DELEGATE,
                (
                    "AsyncIOBackend.run_sync_in_worker_thread",
                    "run_sync_in_worker_thread",
                ),
            ),
            _joins("TaskGroup.__aexit__"),
        ),
    ),
    "asyncio.base_events": Patch(
        STANDARD_LIBRARY,
        loss=_NO_TASKS,
        frames=(
            Frame(Role.LOOP, ("BaseEventLoop.run_forever",), ("self",)),
            Frame(Role.RUN, ("BaseEventLoop.run_until_complete",)),
        ),
    ),
    "asyncio.futures": Patch(
        STANDARD_LIBRARY,
        loss=_NO_JOINS,
        frames=(_joins("_chain_future.<locals>._call_check_cancel"),),
    ),
    "asyncio.locks": Patch(
        STANDARD_LIBRARY,
        loss=_NO_JOINS,
        frames=(_joins("Condition.wait"), _joins("Event.wait")),
    ),
    "asyncio.runners": Patch(
        STANDARD_LIBRARY,
        loss=_NO_TASKS,
        frames=(Frame(Role.LOOP, ("Runner.run",), ("self._loop",)),),
    ),
    "asyncio.taskgroups": Patch(
        STANDARD_LIBRARY,
        loss=_NO_JOINS,
        frames=(_joins("TaskGroup._aexit", "TaskGroup.__aexit__"),),
    ),
    "asyncio.tasks": Patch(
        STANDARD_LIBRARY,
        ("_GatheringFuture",),
        _NO_JOINS,
        (_joins("_wait"), _joins("wait_for")),
    ),
    "asyncio.threads": Patch(
        STANDARD_LIBRARY, loss=_NO_JOINS, frames=(_joins("to_thread"),)
    ),
    "asyncpg": Patch(
        VersionRange("asyncpg", "0.27", "1"),
        ("Connection._copy_in", "Connection._copy_out"),
        "some queries are not traced",
    ),
    "concurrent.futures.thread": Patch(
        STANDARD_LIBRARY,
        loss=_NO_THREADS,
        frames=(Frame(Role.WORKER, ("_WorkItem.run",), ("self.task", "self.fn")),),
    ),
    "django.core.handlers.base": Patch(
        _DJANGO,
        loss="calls in the inherited methods of a view have no line",
        frames=(Frame(Role.VIEW, ("BaseHandler._get_response",), ("callback",)),),
    ),
    "django.template.base": Patch(
        _DJANGO,
        loss="calls in templates have the line of the view",
        frames=(Frame(Role.TEMPLATE_NODE, ("Node.render_annotated",), ("self",)),),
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
    "gevent.monkey": Patch(
        VersionRange("gevent", "22.10"),
        loss="the tracer of a Celery worker may start before its patches are complete",
        frames=(Frame(Role.CALLER, ("patch_all",)),),
    ),
    **dict.fromkeys(
        ("granian.asgi", "granian.wsgi"),
        Patch(VersionRange("granian", "1", "3"), ("_callback_wrapper",), _NO_REQUESTS),
    ),
    "granian.asgi.impl": Patch(_GRANIAN_3, ("AsyncIOASGIApp",), _NO_REQUESTS),
    "granian.wsgi.impl": Patch(_GRANIAN_3, ("ThreadingWSGIApp",), _NO_REQUESTS),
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
    "jinja2.environment": Patch(
        VersionRange("jinja2", "2.11"),
        loss="calls in templates may have the wrong line",
        frames=(
            Frame(
                Role.TEMPLATE_MODULE, ("Template._from_namespace",), (JINJA_TEMPLATE,)
            ),
        ),
    ),
    "loguru._handler": Patch(
        VersionRange("loguru", "0.5", "1"),
        ("Handler.emit",),
        "its records are not exported",
    ),
    "multiprocessing.synchronize": Patch(
        STANDARD_LIBRARY, loss=_NO_JOINS, frames=(_joins("Condition.wait"),)
    ),
    f"{_CONTRIB}._semconv": Patch(
        _contrib(), ("_StabilityMode", "_report_new", "_report_old")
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
    f"{_CONTRIB}.redis": Patch(
        _contrib("-redis"),
        ("_set_connection_attributes",),
        "commands of Redis Cluster have no address",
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
    "runpy": Patch(
        STANDARD_LIBRARY,
        loss="the root span of a module lacks its uncaught exception",
        frames=(Frame(Role.CALLER, ("_run_module_as_main",)),),
    ),
    "socketio": Patch(
        VersionRange("python-socketio", "5", "6"),
        (
            *("AsyncServer._trigger_event", "Server._trigger_event"),
            "Server.reserved_events",
        ),
        "the handlers of events are not traced",
    ),
    "starlette._exception_handler": Patch(
        VersionRange("starlette", "0.28", "2"),
        ("_lookup_exception_handler",),
        "handled exceptions may be missing",
    ),
    "streamlit.runtime.scriptrunner.script_runner": Patch(
        VersionRange("streamlit", "1.37", "2"),
        ("exec_func_with_error_handling",),
        "the runs of Streamlit's pages are not traced",
    ),
    "structlog._base": Patch(
        # Its major version is the year, which says nothing about compatibility.
        SUPPORTED["structlog"],
        ("BoundLoggerBase._process_event",),
        "its events are not exported",
    ),
    "threading": Patch(
        STANDARD_LIBRARY,
        loss=_NO_JOINS,
        frames=(
            _joins("Condition.wait"),
            _joins("Thread._wait_for_tstate_lock", "Thread.join"),
        ),
    ),
    "trio._core._run": Patch(
        _TRIO, loss=_NO_TASKS, frames=(Frame(Role.LOOP, ("run",)),)
    ),
    "trio._threads": Patch(
        _TRIO,
        loss=_NO_THREADS,
        frames=(
            Frame(
                Role.WORKER, ("to_thread_run_sync.<locals>.worker_fn",), ("context",)
            ),
            Frame(Role.DELEGATE, ("to_thread_run_sync",)),
        ),
    ),
}
"""By the name of the patched module."""

_reported: Final[set[str]] = set()


def obstacle(module: ModuleType) -> str:
    """Return why `module` must not be patched, or nothing."""
    versions, names, _, frames = PATCHES[module.__name__]
    # A source tree has no version, so only its names decide.
    is_standard = versions is STANDARD_LIBRARY
    version = "" if is_standard else version_beside(module, versions.package)
    if version and not versions.includes(version):
        return f"{versions.package} {version} is not supported (only {versions})"
    for name in names:
        try:
            attrgetter(name)(module)
        except AttributeError:
            return f"{module.__name__} has no {name}"
    for frame in frames:
        if not frame.find(module):
            return f"{module.__name__} has no {frame.describe()}"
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
