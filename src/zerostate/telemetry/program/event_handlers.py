"""Traces for the code that a library runs for a message of a long-lived connection.

Each run is a request of its own, because the connection may last for hours, and the
library may use a thread that knows nothing of it.
"""

# ruff: noqa: ANN401, SLF001  # the libraries are optional, and have no public hooks

import functools
import traceback
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import PurePath
from types import TracebackType
from typing import Any, Final, final

from opentelemetry.trace import SpanKind

from zerostate.telemetry.program.instrumentations import disabled_instrumentations
from zerostate.telemetry.program.job_spans import SeparateTrace, record_failure
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import patch_when_imported

SCOPE: Final = "zerostate.events"

_ANY: Final = "*"
"""Socket.IO's name for any event or namespace. It replaces one that a client has made up."""


def trace_event_handlers() -> None:
    """Adapt each library when it is imported, unless its instrumentation is disabled."""
    disabled = disabled_instrumentations()
    if disabled.isdisjoint({"*", "socketio"}):
        patch_when_imported("socketio", _adapt_socketio)
        when_imported("flask_socketio", _adapt_error_handlers)
    if disabled.isdisjoint({"*", "streamlit"}):
        patch_when_imported(
            "streamlit.runtime.scriptrunner.script_runner", _adapt_streamlit
        )


def _adapt_socketio(socketio: Any) -> None:
    trigger = socketio.Server._trigger_event
    trigger_async = socketio.AsyncServer._trigger_event

    @functools.wraps(trigger)
    def handle(server: Any, event: Any, namespace: Any, *args: Any) -> Any:
        with _Event(server, event, namespace), HIDDEN_FRAME:
            return trigger(server, event, namespace, *args)

    @functools.wraps(trigger_async)
    async def handle_async(server: Any, event: Any, namespace: Any, *args: Any) -> Any:
        with _Event(server, event, namespace), HIDDEN_FRAME:
            return await trigger_async(server, event, namespace, *args)

    socketio.Server._trigger_event = handle
    socketio.AsyncServer._trigger_event = handle_async


@final
class _Event:
    """The span of a Socket.IO event, if it has a handler."""

    def __init__(self, server: Any, event: object, namespace: object) -> None:
        self._is_connect = event == "connect"
        self._block = None
        with suppress(AttributeError, TypeError):  # a client may send any JSON value
            if name := _handler_name(server, event, namespace):
                self._block = SeparateTrace(SCOPE, name, {}, SpanKind.SERVER)

    def __enter__(self) -> None:
        if self._block is not None:
            self._block.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        frames: TracebackType | None,
    ) -> None:
        if self._block is None:
            return
        if self._is_connect and kind is TypeError and _is_within_socketio(frames):
            # It tries both signatures of this handler, which has not run yet.
            self._block.discard()
        elif self._is_connect and _is_rejection(error):
            self._block.__exit__(None, None, None)
        else:
            self._block.__exit__(kind, error, frames)


def _is_rejection(error: BaseException | None) -> bool:
    """Return whether a handler has refused its client. A socket's error has a number."""
    is_named = type(error).__name__ == "ConnectionRefusedError"
    return is_named and not isinstance(getattr(error, "errno", None), int)


def _handler_name(server: Any, event: Any, namespace: Any) -> str:
    """Return the name of an event's span, in Socket.IO's order of precedence."""
    events = (event,) if event in server.reserved_events else (event, _ANY)
    for space in namespace, _ANY:
        for name in events:
            if name in server.handlers.get(space, ()):
                return _event_name(name, space)
    for space in namespace, _ANY:
        if (handler := server.namespace_handlers.get(space)) is not None:
            if hasattr(handler, f"on_{event}"):
                return _event_name(event, space)
            owner = handler.trigger_event.__module__.partition(".")[0]
            is_overridden = owner not in {"socketio", "flask_socketio"}
            return _event_name(_ANY, space) if is_overridden else ""
    return ""


def _event_name(event: str, namespace: str) -> str:
    return f"event {event}" if namespace == "/" else f"event {namespace} {event}"


def _is_within_socketio(frames: TracebackType | None) -> bool:
    return all(
        str(frame.f_globals.get("__name__")).startswith("socketio.")
        for frame, _ in traceback.walk_tb(frames)
    )


def _adapt_error_handlers(flask_socketio: Any) -> None:
    """Record the exception that Flask-SocketIO passes to an error handler."""
    kind = flask_socketio.SocketIO
    on_error, on_error_default = kind.on_error, kind.on_error_default

    def register_recording(register: Callable[..., object], handler: Any) -> object:
        @functools.wraps(handler)
        def record_and_handle(error: BaseException) -> object:
            record_failure(error)
            with HIDDEN_FRAME:
                return handler(error)

        register(record_and_handle if callable(handler) else handler)
        return handler

    @functools.wraps(on_error)
    def on_recorded_error(*args: Any, **kwargs: Any) -> object:
        return functools.partial(register_recording, on_error(*args, **kwargs))

    @functools.wraps(on_error_default)
    def on_recorded_error_default(self: object, exception_handler: Any) -> object:
        register = functools.partial(on_error_default, self)
        return register_recording(register, exception_handler)

    kind.on_error, kind.on_error_default = on_recorded_error, on_recorded_error_default


def _adapt_streamlit(script_runner: Any) -> None:
    """Trace each run of a page, or of its fragments. Streamlit catches all exceptions."""
    execute = script_runner.exec_func_with_error_handling
    handled = import_module("streamlit.errors").FragmentHandledException

    @functools.wraps(execute)
    def execute_traced(func: Callable[[], object], ctx: Any) -> object:
        def run_page() -> object:
            try:
                return func()
            except BaseException as error:
                hide_frame(error)
                if isinstance(error, Exception) and not isinstance(error, handled):
                    record_failure(error)
                raise

        with SeparateTrace(SCOPE, "run page", {}, SpanKind.SERVER) as span:
            result = execute(run_page, ctx)
            # With `st.navigation`, the page is known only after the script has run.
            with suppress(AttributeError, KeyError, TypeError):
                span.update_name(f"run {_page_name(ctx)}")
            return result

    def record_cause(self: BaseException, *args: object) -> None:
        super(handled, self).__init__(*args)
        cause = args[0] if args else None
        if isinstance(cause, Exception) and not isinstance(cause, handled):
            record_failure(cause)

    script_runner.exec_func_with_error_handling = execute_traced
    handled.__init__ = record_cause


def _page_name(ctx: Any) -> str:
    page = ctx.pages_manager.get_pages().get(ctx.page_script_hash) or {}
    name = page.get("page_name") or PurePath(ctx.main_script_path).stem
    return f"fragment of {name}" if ctx.fragment_ids_this_run else str(name)
