"""Hooks that tell a request which framework traces, excludes or routes it."""

# ruff: noqa: ANN401, SLF001  # the instrumentations are optional, and have no public hooks

import functools
import sys
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import unquote

from opentelemetry.context import Context
from opentelemetry.trace import Span

from zerostate.telemetry import provider
from zerostate.telemetry.recorder.excluded import ExcludedSpan
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import patch_when_imported
from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    set_context,
)
from zerostate.telemetry.serving.messages import ASGI, routed_path
from zerostate.telemetry.serving.request import (
    CURRENT,
    MOUNT_KEY,
    Request,
    current_request,
)
from zerostate.telemetry.serving.routes import Mounted, refine
from zerostate.telemetry.serving.untraced import WATCH

_CLIENTS: Final = frozenset(
    {"aiohttp_client", "httpx", "requests", "urllib", "urllib3"}
)
"""Instrumentations whose excluded URLs are those of calls."""

_OWN_SERVERS: Final = frozenset({"aiohttp_server", "tornado"})
"""Those whose server has no layer. It runs each request in a task, whose context then ends."""


def observe_frameworks() -> None:
    provider.server_span_hook = _before_server_span
    patch_when_imported(
        "opentelemetry.instrumentation.utils", _observe_instrumentations
    )
    when_imported("opentelemetry.util.http", _observe_exclusions)
    when_imported("werkzeug.routing", _observe_werkzeug_router)
    when_imported("django.http.response", _observe_django_streams)


def _before_server_span(name: object, attributes: Any) -> Callable[[Span], None] | None:
    """Leave the request to any code that starts a server span for it."""
    WATCH.is_traced = True
    request = CURRENT.get()
    if request is None:
        return None
    if request.is_pending:
        # A call of another protocol, such as JSON-RPC, is only a part of the request.
        is_http = request.interface.method(request.carrier) in str(name).split() or any(
            key in (attributes or ()) for key in ("http.method", "http.request.method")
        )
        if not (is_http and request.hand_over()):
            return None
    return request.adopt if request.span is None else None


def _observe_instrumentations(module: Any) -> None:
    """Wrap the function with which each of them starts a request's span.

    It starts a server span only if no span is current.
    """
    start = module._start_internal_or_server_span

    @functools.wraps(start)
    def start_and_report(*args: Any, **kwargs: Any) -> Any:
        WATCH.is_traced = True
        request = CURRENT.get() or current_request()
        if request is None:
            return start(*args, **kwargs)
        request.hand_over()
        started = span, token = start(*args, **kwargs)
        if token is not None and request.span is None and not request.is_pending:
            request.adopt(span)
        if request.interface is ASGI and span is request.span:
            # Its middleware takes any return of the application for a success.
            request.expect_stream()
        if token is None or MOUNT_KEY in request.carrier:
            _note_mounted(request, span, kwargs.get("context_carrier"))
        return started

    module._start_internal_or_server_span = start_and_report


def _note_mounted(request: Request, span: Span, carrier: object) -> None:
    # Another path means that the application is sending a request to itself.
    if not isinstance(carrier, dict) or not request.path.endswith(routed_path(carrier)):
        return
    mounted = Mounted(span, routed_path(carrier))
    if span is request.span:
        # It may end in another thread, before the response reaches the server.
        refine(span, request.carrier, request.path, mounted, "")
    else:
        request.mounted = mounted


def _observe_exclusions(module: Any) -> None:
    """Omit a request that an instrumentation is told to ignore, with all its work."""
    initialise = module.ExcludeList.__init__

    def check_and_report(exclusions: Any, url: str) -> Any:
        result = type(exclusions).url_disabled(exclusions, url)
        if result:
            _exclude(url, str(sys._getframe(1).f_globals.get("__name__")))
        return result

    @functools.wraps(initialise)
    def initialise_and_observe(self: Any, excluded_urls: object) -> None:
        initialise(self, excluded_urls)
        # Most lists are empty, and are consulted several times in each request.
        if excluded_urls:
            self.url_disabled = functools.partial(check_and_report, self)

    module.ExcludeList.__init__ = initialise_and_observe


def _exclude(url: str, caller: str) -> None:
    """Exclude the current request, if the module `caller` instruments a server."""
    name = caller.removeprefix("opentelemetry.instrumentation.").partition(".")[0]
    if name in _CLIENTS:
        return
    if request := current_request():
        # Another path means that the application is sending a request to itself.
        if unquote(url.partition("?")[0]).endswith(request.path):
            request.exclude()
    elif name in _OWN_SERVERS and SPAN_KEY not in get_context():
        set_context(Context({**get_context(), SPAN_KEY: ExcludedSpan()}))


def _observe_werkzeug_router(module: Any) -> None:
    """Take the route from the router of Quart and others, which leaves no trace of it."""
    match = module.MapAdapter.match

    @functools.wraps(match)
    def match_and_report(
        self: object,
        path_info: object = None,
        method: object = None,
        return_rule: object = False,  # noqa: FBT002  # the original's signature
        *args: Any,
        **kwargs: Any,
    ) -> Any:
        try:
            rule, values = match(self, path_info, method, True, *args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            raise
        request = CURRENT.get()
        if request and request.span is not None and not request.matched_route:
            request.matched_route = rule.rule
        return (rule if return_rule else rule.endpoint), values

    module.MapAdapter.match = match_and_report


def _observe_django_streams(module: Any) -> None:
    """Report a stream early, because Django's span ends before the response starts."""
    initialise = module.StreamingHttpResponse.__init__

    @functools.wraps(initialise)
    def initialise_and_report(*args: Any, **kwargs: Any) -> None:
        with HIDDEN_FRAME:
            initialise(*args, **kwargs)
        if request := CURRENT.get():
            request.expect_stream()

    module.StreamingHttpResponse.__init__ = initialise_and_report
