"""Request spans for ASGI and WSGI applications whose framework has no instrumentation."""

import atexit
import functools
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from importlib import import_module
from types import ModuleType
from typing import Any, Final

from zerostate.telemetry.program.advice import extra_command
from zerostate.telemetry.program.fastapi_telemetry import traces_itself
from zerostate.telemetry.program.instrumentations import disabled_instrumentations
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported

_SERVERS: Final = (
    ("cheroot.wsgi", "Server.__init__", "wsgi_app", "wsgi"),
    ("daphne.server", "Server.__init__", "application", "asgi"),
    ("gevent.pywsgi", "WSGIServer.__init__", "application", "wsgi"),
    ("gunicorn.workers.base", "Worker.load_wsgi", "wsgi", "wsgi"),
    ("gunicorn.workers.gasgi", "ASGIWorker.load_wsgi", "asgi", "asgi"),
    ("hypercorn.app_wrappers", "ASGIWrapper.__init__", "app", "asgi"),
    ("hypercorn.app_wrappers", "WSGIWrapper.__init__", "app", "wsgi"),
    ("uvicorn.config", "Config.load", "loaded_app", "asgi"),
    ("waitress.server", "BaseWSGIServer.__init__", "application", "wsgi"),
    ("werkzeug.serving", "BaseWSGIServer.__init__", "app", "wsgi"),
    ("wsgiref.simple_server", "WSGIServer.set_app", "application", "wsgi"),
)
"""A module, its method that stores the application, the attribute and the interface."""

_PACKAGE: Final = "opentelemetry.instrumentation"


def trace_web_servers(
    note: Callable[[str], None], guard: Callable[[], AbstractContextManager[object]]
) -> None:
    """Wrap the applications of known servers in OpenTelemetry's generic middleware."""
    note = functools.cache(note)
    loaded_here: set[str] = set()
    # Not `sys.modules`, which lacks those of a second release of OpenTelemetry.
    imported: set[str] = set()
    for interface in ("asgi", "wsgi"):
        when_imported(f"{_PACKAGE}.{interface}", lambda m: imported.add(m.__name__))

    def middleware(interface: str) -> Any:  # noqa: ANN401  # third-party class
        name = f"{_PACKAGE}.{interface}"
        # Every instrumentation of a framework imports the middleware's package.
        is_traced = name in imported and name not in loaded_here
        is_traced |= "fastapi" in sys.modules and traces_itself()
        if is_traced or {"*", interface} & disabled_instrumentations():
            return None
        try:
            with guard():
                wrapper = import_module(name).OpenTelemetryMiddleware
        except ModuleNotFoundError:
            with guard():
                note(f"requests are not traced; run: {extra_command()}")
            return None
        except Exception as error:  # noqa: BLE001  # third-party code; the server must still run
            note(f"requests are not traced: {name}: {error!r}")
            return None
        loaded_here.add(name)
        return wrapper

    for module_name, method, attribute, interface in _SERVERS:
        hook = functools.partial(_patch, middleware, method, attribute, interface)
        when_imported(module_name, hook)
    for interface in ("asgi", "wsgi"):
        hook = functools.partial(_patch_granian, middleware, interface)
        when_imported(f"granian.{interface}", hook)
    atexit.register(_explain_uwsgi, note, imported)


def _explain_uwsgi(note: Callable[[str], None], imported: set[str]) -> None:
    # It loads and calls the application from C, where no hook can wrap it.
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", lambda: 0)
    if worker_id() == 1 and f"{_PACKAGE}.wsgi" not in imported:
        note(
            "requests were not traced; under uWSGI, install the framework's instrumentation"
            f" or wrap the application in {_PACKAGE}.wsgi.OpenTelemetryMiddleware"
        )


def _patch_granian(
    middleware: Callable[[str], Any], interface: str, module: ModuleType
) -> None:
    # It stores the application only in a closure.
    original = module._callback_wrapper  # noqa: SLF001  # the only hook

    def wrap_first(application: object, *args: object, **kwargs: object) -> object:
        wrap = middleware(interface)
        return original(wrap(application) if wrap else application, *args, **kwargs)

    vars(module)["_callback_wrapper"] = wrap_first


def _patch(
    middleware: Callable[[str], Any],
    method: str,
    attribute: str,
    interface: str,
    module: ModuleType,
) -> None:
    class_name, _, name = method.partition(".")
    owner = getattr(module, class_name, None)
    if (original := getattr(owner, name, None)) is None:
        return

    @functools.wraps(original)
    def load_and_wrap(self: object, *args: object, **kwargs: object) -> None:
        with HIDDEN_FRAME:
            original(self, *args, **kwargs)
        application = getattr(self, attribute, None)
        # One server may build on another, as gunicorn does on gevent's.
        is_wrapped = type(application).__module__.startswith(_PACKAGE)
        if application is None or is_wrapped or _is_other_worker(self):
            return
        if wrap := middleware(interface):
            setattr(self, attribute, wrap(application))

    setattr(owner, name, load_and_wrap)


def _is_other_worker(server: object) -> bool:
    """Return whether this is a gunicorn worker whose ``wsgi`` is no WSGI application."""
    modules = " ".join(kind.__module__ for kind in type(server).__mro__)
    others = ("aiohttp", "tornado", "uvicorn")
    return "gunicorn" in modules and any(name in modules for name in others)
