"""Activation of the installed OpenTelemetry instrumentations."""

import functools
import os
import re
import sys
import threading
from collections.abc import Callable, Container, Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from importlib import import_module, metadata
from importlib.machinery import PathFinder
from typing import Any, Final, final

from opentelemetry import trace

from zerostate.telemetry import run_file
from zerostate.telemetry.program import fastapi_telemetry
from zerostate.telemetry.program.advice import (
    IN_EXTRA,
    PREFIX,
    SEPARATE,
    Advisor,
    is_installed,
)
from zerostate.telemetry.program.celery_app import on_celery_app
from zerostate.telemetry.program.client_spans import (
    YieldingProvider,
    yield_to_trace_configs,
)
from zerostate.telemetry.program.redis_cluster import describe_clusters
from zerostate.telemetry.program.request_guards import guard_requests
from zerostate.telemetry.runtime import real_time
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import can_patch
from zerostate.telemetry.serving.handled_errors import observe_handled_errors

_LIBRARIES: Final = {
    name: name
    for name in (*IN_EXTRA, *SEPARATE, "httpx2", "sqlalchemy", "starlette", "urllib3")
} | {
    "aio-pika": "aio_pika",
    "mysql": "mysql.connector",
    "mysqlclient": "MySQLdb",
    "urllib": "urllib.request",
}
"""The module that an instrumentation patches, even if it is not yet on ``sys.path``."""

_DRIVERS: Final = (
    "asyncpg",
    "mysql",
    "mysqlclient",
    "psycopg",
    "psycopg2",
    "pymysql",
    "sqlite3",
)
"""The instrumentations that `drivers` completes."""

_HTTP_CLIENTS: Final = (
    "aiohttp-client",
    "httpx",
    "httpx2",
    "requests",
    "urllib",
    "urllib3",
)
"""The instrumentations that `response_bodies` completes."""

_OPTIONS: Final[dict[str, dict[str, object]]] = {
    # Its handler would export each record a second time.
    "logging": {"enable_log_auto_instrumentation": False},
    # Like the jobs of other queues, each task starts a trace.
    "celery": {"use_span_links": True},
}

_LAYER: Final = "_zerostate_wsgi_layer"

_Guard = Callable[[], AbstractContextManager[object]]

AUTOMATIC: Final[set[str]] = set()
"""Modules of the active instrumentations that the program does not use itself."""


def is_automatic(scope_name: str) -> bool:
    """Return whether spans of this scope exist only because the program is traced."""
    return any(f"{scope_name}.".startswith(f"{name}.") for name in tuple(AUTOMATIC))


def disabled_instrumentations() -> set[str]:
    disabled = os.environ.get("OTEL_PYTHON_DISABLED_INSTRUMENTATIONS", "")
    return {name.strip() for name in disabled.split(",")}


def activate_instrumentations(
    note: Callable[[str], None],
    *,
    names_missing: bool = True,
    guard: _Guard = nullcontext,
    **options: object,
) -> None:
    """Activate the instrumentations that OTEL_PYTHON_DISABLED_INSTRUMENTATIONS allows.

    Each waits until the program imports its library. Loading it earlier would slow down
    every process, and import `ssl` before gevent can patch it.

    Args:
        note: Receives each failure, and later each imported library that is not traced.
        guard: Returns the context in which an instrumentation is loaded.
        options: Arguments for every instrumentation.
    """
    skipped = disabled_instrumentations()
    if "*" in skipped:
        return
    guard_requests(note, is_automatic)
    observe_handled_errors()
    fastapi_telemetry.adapt_fastapi()
    activator = _Activator(note, guard, options)
    groups = metadata.entry_points()
    entries = groups.select(group="opentelemetry_instrumentor")
    activator.call(groups.select(group="opentelemetry_pre_instrument"))
    for entry in entries:
        # Outside AWS Lambda, which sets the variable, that one only logs a warning.
        is_idle = entry.name == "aws-lambda" and "_HANDLER" not in os.environ
        # The log export covers structlog, and would get some records twice.
        if entry.name not in {*skipped, "structlog"} and not is_idle:
            activator.schedule(entry)
    activator.call(groups.select(group="opentelemetry_post_instrument"))
    if names_missing:
        # Several packages may provide the instrumentation of one library.
        covered = {*skipped, *entries.names, *map(_package, entries)}
        if "fastapi" not in covered and fastapi_telemetry.traces_itself():
            covered.add("fastapi")
        sys.meta_path.insert(0, Advisor(covered, note, guard))
        run_file.record_scopes(e.module for e in entries if e.name not in skipped)


def activate_selected(
    names: Container[str], note: Callable[[str], None], **options: object
) -> None:
    """Like `activate_instrumentations`, but only for `names`, and without other adapters."""
    skipped = disabled_instrumentations()
    activator = _Activator(note, nullcontext, options)
    for entry in metadata.entry_points(group="opentelemetry_instrumentor"):
        if entry.name in names and skipped.isdisjoint({"*", entry.name}):
            activator.schedule(entry)


def _package(entry: metadata.EntryPoint) -> str:
    # The name of the directory, because parsing the metadata takes a millisecond.
    name = getattr(entry.dist, "_normalized_name", None)
    return str(name or getattr(entry.dist, "name", "")).replace("_", "-")


def _library(entry: metadata.EntryPoint) -> str | None:
    """Return the module that `entry` instruments, as far as its names reveal it."""
    for name in (entry.name, _package(entry).removeprefix(PREFIX)):
        for candidate in (name, re.split("[-_]", name)[0]):
            if candidate in _LIBRARIES:
                return _LIBRARIES[candidate]
            if candidate.isidentifier() and PathFinder.find_spec(candidate):
                return candidate
    return None


@final
class _Activator:
    def __init__(
        self, note: Callable[[str], None], guard: _Guard, options: dict[str, object]
    ) -> None:
        self._note, self._guard, self._options = note, guard, options
        self._local = threading.local()

    def call(self, hooks: Iterable[metadata.EntryPoint]) -> None:
        for hook in hooks:
            try:
                hook.load()()
            except Exception as error:  # noqa: BLE001  # third-party code; the program must still run
                self._note(f"{hook.value} failed: {type(error).__name__}: {error}")

    def schedule(self, entry: metadata.EntryPoint) -> None:
        activate = functools.cache(functools.partial(self._enqueue, entry))
        library = _library(entry)
        if library is None:
            activate()
        elif library == "django":
            when_imported(library, lambda django: _before_setup(django, activate))
        elif library == "celery":
            on_celery_app(activate)
        else:
            when_imported(library, lambda _: activate())

    def _enqueue(self, entry: metadata.EntryPoint) -> None:
        # Loading one instrumentation may import the library of another, which has to
        # wait, because the two may share a module that is still incomplete.
        queue = vars(self._local).setdefault("queue", [])
        spec = getattr(sys.modules.get(entry.module), "__spec__", None)
        if not queue and getattr(spec, "_initializing", False):
            return  # the program is importing the instrumentation, to apply it itself
        queue.append(entry)
        if len(queue) == 1:
            try:
                with self._guard():
                    for queued in queue:
                        self._activate(queued)
            finally:
                queue.clear()
            real_time.protect()

    def _activate(self, entry: metadata.EntryPoint) -> None:
        if entry.name == "fastapi" and not fastapi_telemetry.needs_instrumentation():
            return
        try:
            if conflict := _version_conflict(entry):
                if conflict.found or getattr(conflict, "found_any", None):
                    self._note(f"{entry.name} is not traced: {conflict}")
                return
            instrumentor = entry.load()()
            is_active = getattr(instrumentor, "is_instrumented_by_opentelemetry", False)
            if not is_active and _make_safe(entry):
                options = self._options_of(entry.name, instrumentor)
                if entry.name == "aiohttp-client":
                    yield_to_trace_configs(entry.module)
                instrumentor.instrument(skip_dep_check=True, **options)
                _yield_to_program(instrumentor, entry.module)
                if entry.name in _DRIVERS:
                    self._adapt_driver(entry, instrumentor)
                elif entry.name == "redis":
                    describe_clusters(import_module(entry.module))
        except Exception as error:  # noqa: BLE001  # third-party code; the program must still run
            if not _lacks_library(entry, error):
                reason = f"{type(error).__name__}: {error}"
                self._note(f"{entry.name} is not traced: {reason}")

    def _options_of(self, name: str, instrumentor: object) -> dict[str, object]:
        options = self._options | _OPTIONS.get(name, {})
        provider: Any = options.get("tracer_provider") or trace.get_tracer_provider()
        if hasattr(instrumentor, "instrument_client") or name == "pika":
            provider = YieldingProvider(provider, is_automatic)
            options["tracer_provider"] = provider
        if name in _HTTP_CLIENTS:
            from zerostate.telemetry.program import response_bodies  # noqa: PLC0415  # only on use

            options |= response_bodies.body_options(name, provider)
        return options

    def _adapt_driver(self, entry: metadata.EntryPoint, instrumentor: object) -> None:
        from zerostate.telemetry.program import drivers  # noqa: PLC0415  # only on use

        try:
            is_wanted = functools.partial(is_automatic, entry.module)
            drivers.adapt_driver(entry.name, instrumentor, is_wanted)
        except AttributeError as error:
            self._note(f"some queries of {entry.name} are not traced: {error}")


def _make_safe(entry: metadata.EntryPoint) -> bool:
    """Repair an instrumentation that would break the program; return False on failure."""
    if entry.module != "opentelemetry.instrumentation.grpc":
        return True
    from zerostate.telemetry.program import grpc_calls  # noqa: PLC0415  # only on use

    return grpc_calls.repair(entry.name)


def _version_conflict(entry: metadata.EntryPoint) -> Any:  # noqa: ANN401  # third-party class
    dependencies = import_module("opentelemetry.instrumentation.dependencies")
    if hasattr(dependencies, "get_dist_dependency_conflicts"):
        return dependencies.get_dist_dependency_conflicts(entry.dist)
    # Some releases, such as 0.54, can check only an instrumentation that is loaded.
    return entry.load()()._check_dependency_conflicts()  # noqa: SLF001  # no public name


def _lacks_library(entry: metadata.EntryPoint, error: Exception) -> bool:
    """Return whether `error` may only mean that the library of `entry` is not installed."""
    if not isinstance(error, ModuleNotFoundError):
        return False
    missing = (error.name or "").partition(".")[0]
    if missing in {"opentelemetry", entry.module.partition(".")[0]}:
        return False
    # The libraries that the package declares in this extra were found before loading it.
    requirements = getattr(entry.dist, "requires", None) or ()
    declared = [
        line for line in requirements if "instruments" in line.partition(";")[2]
    ]
    if declared:
        # One of several suffices, although each has its entry point: httpx and httpx2.
        names = {re.split(r"[^\w.-]", line)[0] for line in declared}
        return len(names) > 1 and entry.name in names and not is_installed(entry.name)
    library = _library(entry)
    return library is None or library.partition(".")[0] == missing


def _yield_to_program(instrumentor: Any, module: str) -> None:  # noqa: ANN401  # third-party class
    """Undo our activation when the program applies the instrumentation with its options."""
    kind = type(instrumentor)
    instrument = instrumentor.instrument
    AUTOMATIC.add(module)

    def instrument_again(**options: object) -> object:
        del instrumentor.instrument
        AUTOMATIC.discard(module)
        if getattr(instrumentor, "is_instrumented_by_opentelemetry", False):
            # The new options apply only to later applications, so the others keep ours.
            instrumentor.uninstrument_app = lambda _: None
            try:
                instrumentor.uninstrument()
            finally:
                del instrumentor.uninstrument_app
        return instrument(**options)

    def for_one_object(name: str, original: Callable[..., object]) -> object:
        def instrument_object(*args: object, **options: object) -> object:
            caller = sys._getframe(1).f_globals.get("__name__")  # noqa: SLF001  # documented
            if not f"{caller}.".startswith(f"{module}."):
                AUTOMATIC.discard(module)
                if name == "instrument_app":
                    app = args[0] if args else options.get("app")
                    _uninstrument_app(instrumentor, app)
            return original(*args, **options)

        return staticmethod(functools.wraps(original)(instrument_object))

    instrumentor.instrument = instrument_again
    flask = getattr(sys.modules.get(module), "_InstrumentedFlask", None)
    if flask and can_patch(sys.modules[module]):
        _make_removable(flask)
    for name in [name for name in dir(kind) if name.startswith("instrument_")]:
        setattr(kind, name, for_one_object(name, getattr(instrumentor, name)))


@final
class _WsgiLayer:
    """The instrumentation's layer of an application, below the program's middleware."""

    def __init__(self, application: Callable[..., object]) -> None:
        self.application = application

    def __call__(self, *args: object, **kwargs: object) -> object:
        return self.application(*args, **kwargs)


def _make_removable(flask: Any) -> None:  # noqa: ANN401  # third-party class
    initialise = flask.__init__

    @functools.wraps(initialise)
    def initialise_with_layer(app: Any, *args: object, **kwargs: object) -> None:  # noqa: ANN401  # likewise
        with HIDDEN_FRAME:
            initialise(app, *args, **kwargs)
        app.wsgi_app = vars(app)[_LAYER] = _WsgiLayer(app.wsgi_app)

    flask.__init__ = initialise_with_layer


def _uninstrument_app(instrumentor: Any, app: Any) -> None:  # noqa: ANN401  # third-party classes
    if not getattr(app, "_is_instrumented_by_opentelemetry", False):
        return
    with suppress(Exception):  # it then warns that the application is instrumented
        # Flask's instrumentation needs this attribute, but sets it only on request.
        for function in getattr(app, "teardown_request_funcs", {}).get(None, ()):
            if function.__module__ == type(instrumentor).__module__:
                vars(app).setdefault("_teardown_request", function)
        if layer := vars(app).pop(_LAYER, None):
            # Restoring the original would discard the middleware that was added since.
            layer.application = vars(app)["_original_wsgi_app"]
            vars(app)["_original_wsgi_app"] = app.wsgi_app
        has_started = getattr(app, "middleware_stack", True) is not None
        instrumentor.uninstrument_app(app)
        if not has_started:
            # That has built Starlette's stack, after which no middleware can be added.
            app.middleware_stack = None


def _before_setup(django: Any, activate: Callable[[], None]) -> None:  # noqa: ANN401  # a module
    # Activated before the program has chosen its settings, the instrumentation would
    # configure Django with empty ones.
    setup = django.setup

    @functools.wraps(setup)
    def instrumented_setup(*args: object, **kwargs: object) -> None:
        activate()
        with HIDDEN_FRAME:
            setup(*args, **kwargs)

    django.setup = instrumented_setup
    if getattr(getattr(sys.modules.get("django.apps"), "apps", None), "ready", False):
        activate()
