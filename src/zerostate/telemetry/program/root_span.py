"""The span that covers a whole script, and its propagation to threads.

It stops being the parent of new spans, and gets ``zerostate.long_running``, when:

- a known server library binds a socket, or the main thread accepts a TCP connection or
  starts a worker;
- a function of ``--job`` is called;
- a server span of another protocol than HTTP starts inside it, as in an MCP server on
  standard input;
- the program has traced messages or remote calls, and has run for 30 seconds; or
- the script has more than `MAX_SCRIPT_SPANS` spans.

A script that handles SIGINT or SIGTERM and then exits with code 0 gets the attribute
too. A Python program that replaces the script through ``os.exec*`` continues the span.
"""

import functools
import os
import socket
import sys
import threading
from collections.abc import Callable, Sequence
from types import FrameType
from typing import Any, Final, final

from opentelemetry import context, trace
from opentelemetry.trace import StatusCode, TracerProvider
from opentelemetry.util.types import Attributes

from zerostate._base.run_files import LONG_RUNNING
from zerostate._base.run_files import VARIABLE as RUN_FILE_VARIABLE
from zerostate.telemetry import provider as provider_hooks
from zerostate.telemetry.environment import (
    CONTEXT_VARIABLES,
    child_environment,
    context_from_environment,
)
from zerostate.telemetry.program.command_line import SERVER_PACKAGES
from zerostate.telemetry.program.exit_code import observe_exit
from zerostate.telemetry.program.stop_signals import before_stop_handlers
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.unfinished_spans import abort_work, end_unfinished
from zerostate.telemetry.runtime import native
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    set_context,
)
from zerostate.telemetry.serving.untraced import after_accept

MAX_SCRIPT_SPANS: Final = 5_000
SPAN_COUNT_INTERVAL_S: Final = 300
"""A script with more spans than a reader can follow, after minutes, is taken for a loop."""

_HTTP_KEYS: Final = frozenset(
    {"http.method", "http.request.method", "http.scheme", "url.scheme"}
)


@final
class RootSpan:
    """The current span of a program's main thread, until it exits or starts to serve.

    Instrumentations treat a request that arrives inside a span as part of that span. A
    server's root span must therefore stop being the current span, in every context,
    before the first request.
    """

    def __init__(self, provider: TracerProvider) -> None:
        self._provider = provider
        self._span: trace.Span = trace.INVALID_SPAN
        self._pid = os.getpid()
        self._exit_code = 0
        self._context = context.Context()
        self._has_left = False
        self._on_serving: Callable[[], None] | None = None
        self._has_served = self._is_stopped = False
        self._is_waiting_for_work = False
        """Whether any thread listens on a socket or polls a queue."""
        self.stoppable_library = ""
        """The installed package that handles SIGTERM, and thus expects to run until then."""

    @property
    def trace_id(self) -> str:
        """The trace id in hex, or empty unless the span is known to be exported."""
        span, ids = self._span, self._span.get_span_context()
        is_kept = ids.trace_flags.sampled or (
            isinstance(span, RecordedSpan) and span.is_kept()
        )
        return f"{ids.trace_id:032x}" if is_kept else ""

    @property
    def is_parent(self) -> bool:
        """Whether the program's work becomes part of a script's trace."""
        return SPAN_KEY in self._context

    @property
    def has_served(self) -> bool:
        """Whether a library has traced a job, or a request that is not HTTP."""
        return self._has_served

    @property
    def is_stopped(self) -> bool:
        """Whether the program has handled SIGINT or SIGTERM."""
        return self._is_stopped

    @property
    def span_id(self) -> int:
        return self._span.get_span_context().span_id

    def enter(
        self,
        name: str | None,
        on_serving: Callable[[], None] | None,
        resumed: Sequence[int] = (),
        *,
        is_serving: bool = False,
    ) -> None:
        """Continue the trace in the environment, in a new span unless `name` is None.

        Args:
            on_serving: Called when the program turns out to be a server. None disables
                the detection.
            resumed: The result of `identity` before the process called ``exec``.
            is_serving: Whether the program is already known to be a server.
        """
        current = context_from_environment()
        if name is not None:
            tracer = self._provider.get_tracer("zerostate.run")
            self._span = tracer.start_span(name, current)
            if resumed and isinstance(span := self._span, RecordedSpan):
                span.trace_id, span.span_id, span.parent_id, span.start_time = resumed
                span.built_context = span.given_parent = None
            current = trace.set_span_in_context(self._span, current)
            observe_exit(functools.partial(setattr, self, "_exit_code"))
            _propagate_to_threads(self._span)
        if sys.version_info[:2] == (3, 12):
            # Early 3.12 releases cannot start the export threads in an exit handler.
            getattr(getattr(self._provider, "_sink", None), "_start", tuple)()
        self._context = current
        context.attach(current)
        # For children that `subprocess` does not start, such as those of `os.system`.
        environment = child_environment({})
        os.environ.update(environment)
        if on_serving is None or SPAN_KEY not in current:
            return

        self._on_serving = on_serving
        if is_serving:
            self.leave()
        else:
            _detect_server(self.leave)
            _after_listen(
                functools.partial(setattr, self, "_is_waiting_for_work", True)
            )
            self._detect_worker()

    def _detect_worker(self) -> None:
        """Observe the signs of a program that serves without listening on a socket."""
        before_server_span = provider_hooks.server_span_hook

        def note_request(name: str, attributes: Attributes) -> Any:  # noqa: ANN401  # passed on
            # A script may call a web application in its own process, as a test does.
            if not self._has_left and _HTTP_KEYS.isdisjoint(attributes or ()):
                self._has_served = True
                if trace.get_current_span() is self._span:
                    self.release()
            return before_server_span and before_server_span(name, attributes)

        # The traces of two recorded runs must have the same shape.
        if RUN_FILE_VARIABLE not in os.environ:
            provider_hooks.server_span_hook = note_request
            provider_hooks.consumer_span_hook = functools.partial(
                setattr, self, "_has_served", True
            )
        if _is_main_thread():
            before_stop_handlers(
                functools.partial(setattr, self, "_is_stopped", True),
                functools.partial(setattr, self, "stoppable_library"),
            )

    def leave(self) -> None:
        """Let requests and jobs start their own traces, because the caller serves them."""
        if self._on_serving is None:
            return
        if not _is_main_thread():
            # A background server, such as a mock: the script itself continues.
            self._is_waiting_for_work = True
            if trace.get_current_span() is self._span:
                set_context(context.Context())
        elif get_context() is self._context:
            self.release()
            if self.identity():
                self._span.end()

    def limit_spans(self, count_spans: Callable[[], int]) -> None:
        """Keep an endless loop from growing one trace."""

        def watch() -> None:
            timer = native.Event()
            timer.wait(SPAN_COUNT_INTERVAL_S)
            while count_spans() <= MAX_SCRIPT_SPANS and not self._has_left:
                timer.wait(SPAN_COUNT_INTERVAL_S)
            self.release()

        if self._on_serving is not None and self.identity():
            native.Thread(watch)

    def release(self) -> None:
        """Let further spans start their own traces. The span still records the exit."""
        if self._has_left or self._on_serving is None:
            return
        self._has_left = True
        self.detach()
        for variable in CONTEXT_VARIABLES.values():
            os.environ.pop(variable, None)
        if self.identity():
            self._span.set_attribute(LONG_RUNNING, True)
        self._on_serving()

    def detach(self) -> bool:
        """Stop being the parent of the program's spans; return whether the span was."""
        # Tasks and threads have copied the context variable, but share its value.
        return dict.pop(self._context, SPAN_KEY, None) is not None

    def identity(self) -> tuple[int, ...]:
        """Return the ids and the start time; empty unless this process has the open span."""
        span = self._span
        if os.getpid() == self._pid and isinstance(span, RecordedSpan):
            ids = span.trace_id, span.span_id, span.parent_id, span.start_time
            return ids if span.is_recording() else ()
        return ()

    def end_others(self, failure: str = "") -> None:
        """End the spans that are open when the process stops without unwinding."""
        if failure:
            script_id = None if self._is_service else self.span_id or None
            end_unfinished(self._other_spans(), failure, script_id)
            return
        abort_work(self._other_spans())
        for span in reversed(self._other_spans()):
            span.end_early()

    def _other_spans(self) -> list[RecordedSpan]:
        if not isinstance(self._provider, RecorderProvider):
            return []
        spans = self._provider.open_spans.spans()
        return [span for span in spans if span is not self._span]

    @property
    def _is_service(self) -> bool:
        """Whether the program waits for work until it is stopped."""
        return self._has_left or self._has_served or self._is_waiting_for_work

    def exit(self, *, code: int | None = None, failure: str = "") -> None:
        """End the span with the given outcome, or else with that of the main module."""
        abort_work(self._other_spans())
        span = self._span
        if not self.identity():
            return
        error = uncaught_exception() if code is None else None
        is_stopped = self._is_stopped or bool(failure)
        if self._is_service and is_stopped and not isinstance(error, Exception):
            span.set_attribute(LONG_RUNNING, True)
        elif failure:
            span.set_status(StatusCode.ERROR, failure)
        elif error is not None and isinstance(span, RecordedSpan):
            span.record_failure(error, records=True, sets_status=True, escaped=True)
        elif code := self._exit_code if code is None else code:
            span.set_attributes({"process.exit.code": code, "error.type": "SystemExit"})
            span.set_status(StatusCode.ERROR, f"exit code {code}")
        elif self._is_stopped:
            # It would have continued, so it is a process and not a job that has succeeded.
            span.set_attribute(LONG_RUNNING, True)
        span.end()


def _is_main_thread() -> bool:
    main = threading.main_thread()
    if native.is_under_eventlet():  # whose `current_thread` never returns that object
        is_spawned = sys.modules["greenlet"].getcurrent().parent is not None
        return not is_spawned and native.get_ident() == main.ident
    return threading.current_thread() is main


def uncaught_exception() -> BaseException | None:
    # Programs replace `sys.excepthook`, but the interpreter always sets this.
    error: BaseException | None = getattr(sys, "last_value", None)
    traceback = None if error is None else error.__traceback__
    if traceback is None:
        return error if isinstance(error, SyntaxError) else None
    # pytest and debuggers also set it, for exceptions that they have caught.
    outermost = traceback.tb_frame.f_code.co_name
    return error if outermost in {"<module>", "_run_module_as_main"} else None


def _propagate_to_threads(root: trace.Span) -> None:
    """Make each thread inherit the context in which it is started, until `root` ends.

    In a server, a worker that one request starts would stay in that request's trace.
    """
    start = threading.Thread.start

    @functools.wraps(start)
    def propagating(self: threading.Thread) -> None:
        if root.is_recording() and self.ident is None and not _is_infrastructure(self):
            run, inherited = self.run, get_context()

            def run_in_context() -> None:
                vars(self).pop("run", None)  # a reference cycle
                set_context(inherited)
                with HIDDEN_FRAME:
                    run()

            vars(self)["run"] = run_in_context
        start(self)

    threading.Thread.start = propagating  # type: ignore[method-assign]  # the only hook


def _is_infrastructure(thread: threading.Thread) -> bool:
    """Return whether `thread` is ours or a pool's, whose jobs have their own contexts."""
    owner = getattr(thread, "_target", None) or type(thread)
    return thread.name.startswith("zerostate") or str(
        getattr(owner, "__module__", "")
    ).startswith(("concurrent.futures.", "multiprocessing.", "zerostate."))


def _detect_server(on_serving: Callable[[], None]) -> None:
    """Call `on_serving` when a known server binds, or anything accepts over TCP."""
    bind = socket.socket.bind

    @functools.wraps(bind)
    def detecting_bind(self: socket.socket, address: Any) -> None:  # noqa: ANN401  # passed on
        with HIDDEN_FRAME:
            bind(self, address)
        if _is_called_by_server(sys._getframe(1)):  # noqa: SLF001  # documented
            on_serving()

    def detect_tcp(listener: socket.socket) -> None:
        if listener.family in {socket.AF_INET, socket.AF_INET6}:
            on_serving()

    def detect_gevent_server(module: Any) -> None:  # noqa: ANN401  # a module
        serve = module.BaseServer.serve_forever

        @functools.wraps(serve)
        def detecting_serve(*args: object, **kwargs: object) -> None:
            on_serving()
            with HIDDEN_FRAME:
                serve(*args, **kwargs)

        module.BaseServer.serve_forever = detecting_serve

    socket.socket.bind = detecting_bind  # type: ignore[method-assign,assignment]  # no audit event covers both
    after_accept(detect_tcp)
    when_imported("gevent.baseserver", detect_gevent_server)


def _after_listen(callback: Callable[[], None]) -> None:
    listen = socket.socket.listen

    @functools.wraps(listen)
    def listen_and_call(self: socket.socket, /, *args: int) -> None:
        with HIDDEN_FRAME:
            listen(self, *args)
        # Pools of processes listen on Unix sockets.
        if self.family in {socket.AF_INET, socket.AF_INET6}:
            callback()

    socket.socket.listen = listen_and_call  # type: ignore[method-assign,assignment]  # there is no audit event


def _is_called_by_server(frame: FrameType | None) -> bool:
    # Stops at an import: urllib3, for one, binds a socket to test for IPv6.
    while frame is not None and frame.f_code.co_name != "<module>":
        module = str(frame.f_globals.get("__name__"))
        if module.partition(".")[0] in SERVER_PACKAGES or module.startswith(
            "aiohttp.web"
        ):
            return True
        frame = frame.f_back
    return False
