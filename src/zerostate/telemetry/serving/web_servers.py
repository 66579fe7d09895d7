"""The installation of a layer around the application of each ASGI and WSGI server."""

import functools
from collections.abc import Callable, Collection
from types import ModuleType
from typing import Final

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import can_patch
from zerostate.telemetry.serving.asgi import AsgiLayer
from zerostate.telemetry.serving.frameworks import observe_frameworks
from zerostate.telemetry.serving.request import Layer
from zerostate.telemetry.serving.untraced import WATCH
from zerostate.telemetry.serving.worker_timeouts import observe_worker_timeouts
from zerostate.telemetry.serving.wsgi import WsgiLayer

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

_LAYERS: Final = {"asgi": AsgiLayer, "wsgi": WsgiLayer}


def trace_web_servers(note: Callable[[str], None], disabled: Collection[str]) -> None:
    """Give each request one server span, or tell `note` that this is impossible.

    Args:
        disabled: The names in OTEL_PYTHON_DISABLED_INSTRUMENTATIONS.
    """
    if "*" in disabled:
        return
    observe_frameworks()
    observe_worker_timeouts()
    if _LAYERS.keys().isdisjoint(disabled):
        WATCH.start(note)
    for module_name, method, attribute, interface in _SERVERS:
        if interface not in disabled:
            hook = functools.partial(_patch, method, attribute, interface)
            when_imported(module_name, hook)
    for interface in _LAYERS.keys() - disabled:
        hook = functools.partial(_patch_granian, interface)
        when_imported(f"granian.{interface}", hook)
        hook = functools.partial(_patch_granian_3, interface)
        when_imported(f"granian.{interface}.impl", hook)


def _wrap(application: object, interface: str) -> Layer:
    WATCH.is_traced = True
    # One server may build on another, as gunicorn does on gevent's.
    if isinstance(application, Layer):
        return application
    return _LAYERS[interface](application)


def _patch_granian(interface: str, module: ModuleType) -> None:
    is_version_3 = hasattr(module, "__path__")
    if is_version_3 or not can_patch(module):
        return
    # It stores the application only in a closure.
    original = module._callback_wrapper  # noqa: SLF001  # the only hook

    def wrap_first(application: object, *args: object, **kwargs: object) -> object:
        return original(_wrap(application, interface), *args, **kwargs)

    vars(module)["_callback_wrapper"] = wrap_first


def _patch_granian_3(interface: str, module: ModuleType) -> None:
    """Adapt the class of each runtime, such as ``AsyncIOASGIApp``."""
    if not can_patch(module):
        return

    def wrapping(initialise: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(initialise)
        def wrap_first(
            self: object, application: object, *args: object, **kwargs: object
        ) -> None:
            initialise(self, _wrap(application, interface), *args, **kwargs)

        return wrap_first

    for name, kind in vars(module).items():
        if name.endswith(f"{interface.upper()}App"):
            kind.__init__ = wrapping(kind.__init__)


def _patch(method: str, attribute: str, interface: str, module: ModuleType) -> None:
    class_name, _, name = method.partition(".")
    owner = getattr(module, class_name, None)
    if (original := getattr(owner, name, None)) is None:
        return

    @functools.wraps(original)
    def load_and_wrap(self: object, *args: object, **kwargs: object) -> None:
        with HIDDEN_FRAME:
            original(self, *args, **kwargs)
        application = getattr(self, attribute, None)
        if application is not None and not _is_other_worker(self):
            setattr(self, attribute, _wrap(application, interface))

    setattr(owner, name, load_and_wrap)


def _is_other_worker(server: object) -> bool:
    """Return whether this is a gunicorn worker whose ``wsgi`` is no WSGI application."""
    modules = " ".join(kind.__module__ for kind in type(server).__mro__)
    others = ("aiohttp", "tornado", "uvicorn")
    return "gunicorn" in modules and any(name in modules for name in others)
