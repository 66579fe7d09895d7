"""Shortcuts past needless work of the HTTP instrumentations.

By default they exclude no URL and capture no header, but at each request they still build
the URL, copy the headers and read several variables. Each shortcut leaves the telemetry
unchanged, and is omitted if the instrumentation lacks the name that it replaces.
"""

# ruff: noqa: ANN401, SLF001  # the instrumentations are optional, and have no public hooks

import copy
import functools
import inspect
import os
import sys
from collections.abc import Callable
from typing import Any, Final, final

from typing_extensions import override

from zerostate.telemetry.provider import delegate_of
from zerostate.telemetry.recorder.tracer import RecorderTracer
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import patch_when_imported

DJANGO_MIDDLEWARE: Final = (
    "opentelemetry.instrumentation.django.middleware.otel_middleware"
)

_CAPTURED_HEADERS: Final = {
    "collect_custom_request_headers_attributes": (
        "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_REQUEST"
    ),
    "collect_custom_response_headers_attributes": (
        "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_RESPONSE"
    ),
}
"""Functions of the WSGI instrumentation, and the variable that lists their headers."""


def install_shortcuts() -> None:
    """Adapt the instrumentations when they are imported."""
    patch_when_imported("opentelemetry.instrumentation._semconv", _tabulate_conventions)
    when_imported("opentelemetry.util.http", _read_variables_quickly)
    # FastAPI asks for the meter provider, which is unset, twice in each request.
    patch_when_imported("opentelemetry.metrics._internal", _read_variables_quickly)
    patch_when_imported(
        DJANGO_MIDDLEWARE, _defer_django_names, _set_django_attributes_once
    )
    when_imported("opentelemetry.instrumentation.wsgi", _skip_uncaptured_headers)
    patch_when_imported(
        "opentelemetry.instrumentation.flask", _skip_flask_url, _bypass_flask_proxy
    )


def _tabulate_conventions(module: Any) -> None:
    """Replace the tests for old and new conventions, which run twice for each attribute."""
    # An instrumentor has no mode until it is applied.
    modes = (*module._StabilityMode, None)
    for name in ("_report_old", "_report_new"):
        if is_reported := getattr(module, name, None):
            setattr(module, name, tuple(filter(is_reported, modes)).__contains__)


def _quick_environ() -> Any:
    """Return a live view of `os.environ` that raises nothing internally for an unset name."""
    environ: Any = os.environ
    if type(os.environ) is not os._Environ:  # the program has replaced it
        return environ
    data, encode = environ._data, functools.cache(environ.encodekey)

    class Environ(os._Environ):  # type: ignore[type-arg]  # not generic at run time
        @override
        def __contains__(self, name: object) -> bool:
            return encode(name) in data

        @override
        def get(self, name: str, default: object = None) -> object:
            return environ.get(name, default) if encode(name) in data else default

    view = copy.copy(environ)
    view.__class__ = Environ
    return view


def _read_variables_quickly(module: Any) -> None:
    if getattr(module, "environ", None) is os.environ:
        module.environ = _quick_environ()


def _skip_uncaptured_headers(module: Any) -> None:
    read = _quick_environ().get

    def if_captured(collect: Callable[..., object], variable: str) -> object:
        @functools.wraps(collect)
        def collect_if_captured(*args: object, **kwargs: object) -> object:
            # Further arguments may list the headers.
            if len(args) == 1 and not kwargs and not read(variable):
                return {}
            return collect(*args, **kwargs)

        return collect_if_captured

    for name, variable in _CAPTURED_HEADERS.items():
        if hasattr(module, name):
            setattr(module, name, if_captured(getattr(module, name), variable))


def excludes_nothing(exclude_list: object) -> bool:
    """Return whether this is an empty ``ExcludeList`` of the instrumentations."""
    return not getattr(exclude_list, "_excluded_urls", True)


@final
class _DeferredName:
    """A span name that is computed only if the recorder or its sampler needs it."""

    __slots__ = ("_name", "_name_of", "_request")

    def __init__(self, name_of: Callable[[Any], str], request: Any) -> None:
        self._name_of, self._request = name_of, request
        self._name: str | None = None

    @override
    def __str__(self) -> str:
        if self._name is None:
            try:
                self._name = self._name_of(self._request)
            except Exception:  # noqa: BLE001  # the program's converter, which Django calls again
                self._name = str(self._request.method)
        return self._name


def _defer_django_names(module: Any) -> None:
    """Do not resolve the URL a second time for the name of an unsampled span."""
    middleware = module._DjangoMiddleware
    name_of = middleware._get_span_name
    if not isinstance(vars(middleware).get("_get_span_name"), staticmethod):
        return
    namespace = vars(module)

    def name_when_needed(request: object) -> object:
        # Other tracers need a string, as does a program that has wrapped this method.
        if (
            type(delegate_of(middleware._tracer)) is RecorderTracer
            and sys._getframe(1).f_globals is namespace
        ):
            return _DeferredName(name_of, request)
        return name_of(request)

    middleware._get_span_name = staticmethod(name_when_needed)


def _set_django_attributes_once(module: Any) -> None:
    """Do not set each attribute again that the request's span has had from its start."""
    middleware = module._DjangoMiddleware
    extend = getattr(module, "extract_attributes_from_object", None)
    if extend is None:
        return

    def extend_if_needed(
        obj: object, attributes: object, existing: object = None
    ) -> object:
        tracer = delegate_of(middleware._tracer)
        # A processor may have changed them, and the SDK's sampler may have omitted them.
        if attributes or type(tracer) is not RecorderTracer or tracer.core.processors:
            return extend(obj, attributes, existing)
        return {}

    if tuple(inspect.signature(extend).parameters) == ("obj", "attributes", "existing"):
        module.extract_attributes_from_object = extend_if_needed


def _skip_flask_url(module: Any) -> None:
    # For None, unlike for an empty list, the instrumentation does not build the URL.
    if excludes_nothing(getattr(module, "_excluded_urls_from_env", None)):
        module._excluded_urls_from_env = None


def _bypass_flask_proxy(module: Any) -> None:
    """Give the instrumentation the request itself, whose attributes it reads twenty times.

    Through ``flask.request``, each access raises and catches an `AttributeError`.
    """
    flask: Any = getattr(module, "flask", None)
    if not hasattr(flask, "request"):
        return
    proxy = flask.request
    current_request = proxy._get_current_object

    class Flask:
        globals = flask.globals

        @property
        def request(self) -> object:
            try:
                return current_request()
            except RuntimeError:  # outside a request, where the proxy is false
                return proxy

        def __getattr__(self, name: str) -> object:
            return getattr(flask, name)

        @override
        def __setattr__(self, name: str, value: object) -> None:
            setattr(flask, name, value)

    module.flask = Flask()
