"""Guards that keep an error in a web instrumentation from failing or misreporting a request."""

# ruff: noqa: ANN401  # the instrumentations are optional, and have no public hooks

import functools
from collections.abc import Callable, Iterator
from typing import Any, Final

from opentelemetry import context

from zerostate.telemetry.program.shortcuts import (
    DJANGO_MIDDLEWARE,
    excludes_nothing,
    install_shortcuts,
)
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import patch_when_imported

_WSGI: Final = "opentelemetry.instrumentation.wsgi"
"""It also describes the requests of Django, Falcon, Flask and Pyramid."""

_ASGI: Final = "opentelemetry.instrumentation.asgi"
_FALCON: Final = "opentelemetry.instrumentation.falcon"
_DJANGO: Final = "opentelemetry.instrumentation.django"
_DJANGO_HOOKS: Final = (
    "process_request",
    "process_view",
    "process_exception",
    "process_response",
)

_Report = Callable[[Exception], None]


def guard_requests(
    note: Callable[[str], None], is_automatic: Callable[[str], bool]
) -> None:
    """Guard the web instrumentations when they are imported.

    Args:
        note: Receives the first error of each type.
        is_automatic: Whether the program leaves an instrumentation to ZeroState.
    """
    reported: set[type] = set()

    def report(error: Exception) -> None:
        # Only the type, because the message may quote the request.
        if (kind := type(error)) not in reported:
            reported.add(kind)
            note(f"a request is not fully traced: OpenTelemetry raised {kind.__name__}")

    install_shortcuts()
    is_ours = functools.partial(is_automatic, _DJANGO)
    when_imported(_WSGI, functools.partial(_guard_wsgi, report))
    when_imported(_ASGI, _guard_asgi)
    patch_when_imported(_FALCON, _guard_falcon)
    patch_when_imported(
        DJANGO_MIDDLEWARE, functools.partial(_guard_django, report, is_ours)
    )


def _guard_wsgi(report: _Report, module: Any) -> None:
    collect = module.collect_request_attributes

    @functools.wraps(collect)
    def collect_safely(environ: dict[str, Any], *args: Any, **kwargs: Any) -> Any:
        try:
            try:
                return collect(environ, *args, **kwargs)
            except Exception:  # noqa: BLE001  # reported below, unless the encoding is the cause
                return collect(_with_latin_1_path(environ), *args, **kwargs)
        except Exception as error:  # noqa: BLE001  # third-party code; the request must still be served
            report(error)
            return {}

    module.collect_request_attributes = collect_safely


def _with_latin_1_path(environ: dict[str, Any]) -> dict[str, Any]:
    """Return a copy whose path is encoded as PEP 3333 requires.

    Django decodes the path in place, and `wsgiref` then rejects most non-ASCII ones.
    """
    return environ | {
        name: environ[name].encode("utf-8", "backslashreplace").decode("latin-1")
        for name in ("SCRIPT_NAME", "PATH_INFO")
        if name in environ
    }


def _guard_asgi(module: Any) -> None:
    """Keep the middleware from consuming or rejecting the headers of a response.

    They may be an iterator, and some servers accept `str` in them.
    """

    def guarded(read: Callable[..., Any], empty: Callable[[], object]) -> object:
        @functools.wraps(read)
        def read_safely(carrier: Any, *args: Any, **kwargs: Any) -> Any:
            if isinstance(carrier.get("headers"), Iterator):
                return empty()
            try:
                return read(carrier, *args, **kwargs)
            except (AttributeError, TypeError, ValueError):  # for the server to judge
                return empty()

        return read_safely

    module.asgi_getter.get = guarded(module.asgi_getter.get, lambda: None)
    module.collect_custom_headers_attributes = guarded(
        module.collect_custom_headers_attributes, dict
    )


def _guard_falcon(module: Any) -> None:
    """Make the instrumentation record the status of the response.

    It raises on a status that is a number. It also assumes 404 without a resource, as for
    a sink or a middleware's response, and 500 after an exception, whatever its handler did.
    """
    middleware = module._TraceMiddleware  # noqa: SLF001  # no public name
    process = middleware.process_response
    status_line = getattr(module.falcon, "code_to_http_status", None)
    if status_line is None:
        return  # before Falcon 3, an unhandled exception does not set the status

    @functools.wraps(process)
    def process_response(
        self: object, request: object, response: Any, *_: object
    ) -> None:
        if not isinstance(response.status, str) or " " not in response.status:
            try:
                response.status = status_line(response.status)
            except ValueError:
                return  # Falcon reports an invalid status itself
        process(self, request, response, resource=self, req_succeeded=True)

    middleware.process_response = process_response


def _guard_django(report: _Report, is_ours: Callable[[], bool], module: Any) -> None:
    """Guard the middleware's hooks, none of which calls the view.

    Each builds the request's URL, for example, which raises on an unknown host.
    """
    middleware = module._DjangoMiddleware  # noqa: SLF001  # no public name
    activation_key = middleware._environ_activation_key  # noqa: SLF001  # likewise
    token_key = middleware._environ_token  # noqa: SLF001  # likewise
    knows_host = hasattr(getattr(module, "HttpRequest", None), "_current_scheme_host")

    def guarded(name: str, hook: Callable[..., object]) -> Callable[..., object]:
        @functools.wraps(hook)
        def call(self: object, request: Any, *args: Any, **kwargs: Any) -> object:
            activation = request.META.get(activation_key)
            skips_url = knows_host and _discards_url(middleware, request)
            if skips_url:
                request.build_absolute_uri = functools.partial(_absolute_uri, request)
            try:
                return hook(self, request, *args, **kwargs)
            except Exception as error:
                if not is_ours():
                    raise  # as it would without ZeroState
                report(error)
                if name != "process_response":
                    return None
                _end_span(activation, request.META.pop(token_key, None))
                return args[0]
            finally:
                if skips_url:
                    del request.build_absolute_uri

        return call

    for name in _DJANGO_HOOKS:
        setattr(middleware, name, guarded(name, getattr(middleware, name)))
    key = middleware._environ_exception_key  # noqa: SLF001  # no public name
    when_imported("django.core.handlers.base", functools.partial(_keep_exceptions, key))


def _discards_url(middleware: Any, request: Any) -> bool:
    """Return whether a hook builds the request's URL only for an empty list of exclusions."""
    return (
        middleware._otel_request_hook is None  # noqa: SLF001  # no public name
        and middleware._otel_response_hook is None  # noqa: SLF001  # likewise
        and excludes_nothing(middleware._excluded_urls)  # noqa: SLF001  # likewise
        and "build_absolute_uri" not in vars(request)
    )


def _absolute_uri(request: Any, location: object = None) -> object:
    """Stand in for ``build_absolute_uri``, which the instrumentation calls with ``?``."""
    if location == "?":
        return request._current_scheme_host  # noqa: SLF001  # it too rejects an unknown host
    return type(request).build_absolute_uri(request, location)


def _keep_exceptions(key: str, module: Any) -> None:
    """Pass on an exception that another middleware turns into a server error.

    Django stops at the first middleware that responds, and the instrumentation's is the last.
    Unlike `handled_errors`, this also works under the program's own tracer provider.
    """
    process = module.BaseHandler.process_exception_by_middleware

    @functools.wraps(process)
    def process_and_keep(self: object, exception: Exception, request: Any) -> object:
        with HIDDEN_FRAME:
            response = process(self, exception, request)
        if getattr(response, "status_code", None) in range(500, 600):
            request.META.setdefault(key, exception)
        return response

    module.BaseHandler.process_exception_by_middleware = process_and_keep


def _end_span(activation: Any, token: Any) -> None:
    """End a request's span, or the later requests of its thread would become its children."""
    if activation is not None:
        activation.__exit__(None, None, None)
    if token is not None:
        context.detach(token)
