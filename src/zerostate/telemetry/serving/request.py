"""A request that an ASGI or WSGI server has passed to its application.

The server's layer cannot know whether an instrumented framework will see the request. So
it starts a generic span, and withdraws it if a framework starts a server span.
"""

import sys
from collections.abc import Iterable
from contextvars import ContextVar
from time import time_ns
from typing import TYPE_CHECKING, Any, ClassVar, Final

from opentelemetry.context import Context
from opentelemetry.trace import Span
from typing_extensions import override

from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.aborts import is_abort
from zerostate.telemetry.recorder.bits import WORK
from zerostate.telemetry.recorder.exception_summary import ExceptionSummary, summarise
from zerostate.telemetry.recorder.excluded import ExcludedSpan
from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    set_context,
)
from zerostate.telemetry.serving import generic_spans, routes
from zerostate.telemetry.serving.messages import Carrier, Interface
from zerostate.telemetry.serving.streams import Stream

CURRENT: Final = ContextVar["Request | None"]("zerostate.request", default=None)
EMPTY_CONTEXT: Final = Context()

MOUNT_KEY: Final = "app_root_path"
"""The key that Starlette adds to a scope when it enters a mounted application."""

_REQUEST_KEY: Final = "zerostate.request"
_LAYER_ATTRIBUTES: Final = frozenset({"__wrapped__", "is_covered"})

_IDENTIFYING_KEYS: Final = ("wsgi.input", "headers", "client")
"""Objects of a request or its connection that a middleware's copy of a carrier shares."""


class Layer:
    """The wrapper of a server's application."""

    def __init__(self, application: Any) -> None:  # noqa: ANN401  # any callable
        self.__wrapped__ = application
        self.is_covered: bool | None = None
        """Whether frameworks have traced all requests so far; None before the first.

        While they have, a generic span would be wasted, and is started only afterwards.
        """

    def __getattr__(self, name: str) -> object:
        # A server's hooks may expect the application itself.
        return getattr(object.__getattribute__(self, "__wrapped__"), name)

    @override
    def __setattr__(self, name: str, value: object) -> None:
        if name in _LAYER_ATTRIBUTES:
            object.__setattr__(self, name, value)
        else:
            setattr(self.__wrapped__, name, value)

    @override
    def __delattr__(self, name: str) -> None:
        delattr(self.__wrapped__, name)

    @override
    def __reduce__(self) -> tuple[type, tuple[object]]:
        # The default rejects an object whose `__class__` is not its type.
        return type(self), (self.__wrapped__,)

    if not TYPE_CHECKING:

        @property
        def __class__(self) -> type:
            """The application's class, which `isinstance` also accepts."""
            return self.__wrapped__.__class__

    def is_inside(self, outer: "Request", carrier: Carrier) -> bool:
        """Return whether another layer already traces this request as `outer`.

        A program may take the application from a server, wrap it and serve the result.
        """
        if outer.layer is self:
            return False
        return carrier is outer.carrier or any(
            carrier.get(key) is not None and carrier[key] is outer.carrier.get(key)
            for key in _IDENTIFYING_KEYS
        )


class Request:
    """The state of one request. Creating it makes it current, in a fresh context."""

    interface: ClassVar[Interface]

    # Class-level defaults, because most requests change few of them.
    span: Span | None = None
    """The server span, whoever has started it."""
    is_pending = True
    """Whether the layer still has to record the request."""
    mounted: routes.Mounted | None = None
    stream: Stream | None = None
    matched_route = ""
    """What a router has reported, without the prefix of a mount."""
    route = ""
    status = 0
    _is_finished = False
    _is_awaited = True
    _handled: ExceptionSummary | None = None
    """An exception that precedes the span."""
    _generic: generic_spans.GenericSpan | None = None
    _withdrawn: Span | None = None
    _response_headers: Iterable[Any] = ()

    def __init__(
        self, layer: Layer, carrier: Carrier, path: str, *, is_session: bool
    ) -> None:
        self.layer, self.carrier, self.path = layer, carrier, path
        self.is_session = is_session
        """Whether this is a WebSocket, which often bypasses a traced framework."""
        self.start_ns = time_ns()
        self.outer_exception = sys.exception()
        """What the program is handling around the whole server."""
        CURRENT.set(self)
        # A server may call the application in the context of an earlier request.
        set_context(EMPTY_CONTEXT)
        if generic_spans.is_excluded(self.interface, carrier, path):
            self._start_excluded_span()
        elif is_session or not layer.is_covered:
            self._start_generic_span()

    def _start_excluded_span(self) -> None:
        self.span = ExcludedSpan()
        set_context(Context({**get_context(), SPAN_KEY: self.span, _REQUEST_KEY: self}))

    def exclude(self) -> None:
        """Omit the request and its work, unless it runs inside another span."""
        # FastAPI has taken the request over before its instrumentation sees it.
        self.hand_over()
        if self.span is None and SPAN_KEY not in get_context():
            self._start_excluded_span()
            # The layer then keeps the span current for the body, and removes it afterwards.
            self.expect_stream()

    def _start_generic_span(self) -> None:
        started = generic_spans.start(
            self.interface, self.carrier, self.path, self.start_ns
        )
        if started is None:
            return
        self._generic, self.span = started, started.span
        set_context(
            Context({**started.parent, SPAN_KEY: self.span, _REQUEST_KEY: self})
        )
        # Otherwise it waits for the response, or an instrumented application would get
        # a second, constant series from its first request.
        if self.layer.is_covered is False:
            started.set_active(is_active=True)
        if self.is_session:
            self.tolerate_abort()

    def hand_over(self) -> bool:
        """Leave the request to a framework, unless that runs inside another span."""
        if not self.is_pending or get_context().get(SPAN_KEY) is not self.span:
            return False
        self.is_pending = False
        if self.span is None:
            return True
        span, self.span, self.matched_route = self.span, None, ""
        values = get_context().copy()
        del values[SPAN_KEY]
        set_context(Context(values))
        if self._generic is not None:
            self._generic.withdraw()
            self._withdrawn = span
            if self.layer.is_covered is None and not self.is_session:
                # The untraced application around a mount has routes of its own, and a
                # thread pool finds the request only in the context of a generic span.
                is_found = CURRENT.get() is self
                self.layer.is_covered = is_found and MOUNT_KEY not in self.carrier
        return True

    def adopt(self, span: Span) -> None:
        """Accept the span that the framework has started after `hand_over`."""
        self.span = span
        if self._withdrawn is not None:
            generic_spans.pass_on_identity(self._withdrawn, span)
        if self.is_session:
            self.tolerate_abort()

    def tolerate_abort(self) -> None:
        """Keep a stop from failing the span, because no client is waiting for a response."""
        self._is_awaited = False
        if isinstance(self.span, RecordedSpan):
            self.span.bits &= ~WORK

    def expect_stream(self) -> None:
        """Keep the framework's span open until `finish`."""
        # The thread of a view may outlive its cancelled request.
        if self.is_pending or self._is_finished:
            return
        if self.span is not None and self.stream is None:
            self.stream = Stream(self.span)

    def note_exception(self, error: BaseException | None) -> None:
        """Keep a summary of `error` as the explanation, in case the request fails."""
        if not isinstance(error, Exception) or error is self.outer_exception:
            return
        if isinstance(self.span, RecordedSpan):
            self.span.note_handled(summarise(error))
        elif self.is_pending and self.span is None:
            self._handled = summarise(error)

    def respond(self, status: int, headers: Iterable[Any]) -> None:
        """Complete the server span at the start of the response, before it can end."""
        self.status = status
        # Reading an iterator would leave the server without headers.
        if isinstance(headers, list | tuple):
            self._response_headers = headers
        if self.is_pending and self.span is None:
            self._start_late()
        if self.is_pending and self._generic is not None:
            self._generic.set_active(is_active=True)
        if status >= generic_spans.FIRST_SERVER_ERROR:
            self.note_exception(sys.exception())
        if self.span is not None and self.needs_route():
            self.route = routes.refine(
                self.span, self.carrier, self.path, self.mounted, self.matched_route
            )

    def needs_route(self) -> bool:
        """Return whether the owner of the span may not know the innermost router."""
        return self.is_pending or bool(self.mounted) or MOUNT_KEY in self.carrier

    def _start_late(self) -> None:
        previous = get_context()
        self._start_generic_span()
        set_context(previous)
        if isinstance(self.span, RecordedSpan):
            self.span.note_handled(self._handled)
        self._handled = None

    def finish(self, error: BaseException | None = None, omission: str = "") -> None:
        """End the generic span, or the framework's if it has waited for a stream.

        Args:
            omission: How the response is incomplete, although nothing was raised.
        """
        self._is_finished = True
        if error is not None and not isinstance(error, Exception):
            if not (is_abort(error) and self._is_awaited):
                error = None
            elif not self.is_pending and isinstance(self.span, RecordedSpan):
                self.span.record_abort(error)
                # Django's instrumentation would leave it open.
                self.span.end_early()
        if not self.is_pending:
            if self.stream is not None:
                self.stream.end(self.status, error, omission)
            return
        if not self.status:
            self.respond(0, ())
        self.is_pending = False
        if self._generic is not None:
            # Tested first, because a write is slow.
            if self.layer.is_covered is not False and not self.is_session:
                self.layer.is_covered = False
            response = generic_spans.Response(
                self.status, self._response_headers, self.route, error, omission
            )
            self._generic.end(response)


def current_request() -> Request | None:
    # A thread pool propagates only OpenTelemetry's context.
    request: Any = CURRENT.get() or get_context().get(_REQUEST_KEY)
    return request  # type: ignore[no-any-return]  # a context's values are untyped
