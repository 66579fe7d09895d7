"""The message about a process that accepts connections, but records no requests."""

# ruff: noqa: ANN401  # the arguments are passed on

import functools
import os
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, final

from zerostate.telemetry.runtime import native
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.runtime.import_hooks import when_imported

GRACE_S: Final = 10.0
"""Time for a first request, because the first connection may only probe the port."""

_TCP: Final = (socket.AF_INET, socket.AF_INET6)


@final
class _Watch:
    def __init__(self) -> None:
        self.is_traced = False
        """Whether the process has started a server span, or has a server that will."""
        self._note: Callable[[str], None] | None = None
        self._called_ports: set[int] = set()
        self._accepting_pid = 0
        self._port = 0

    def start(self, note: Callable[[str], None]) -> None:
        self._note = note
        after_accept(self._accepted)
        self._observe_connect()
        when_imported("uvloop", self._observe_uvloop)

    def report(self) -> None:
        """Print the message if it applies, at most once."""
        if self.is_traced or (note := self._note) is None:
            return
        if self._accepting_pid == os.getpid():
            self._note = None
            note(
                f"requests are not traced: port {self._port} has accepted connections, but"
                " no instrumentation covers its server; use an ASGI or WSGI server such as"
                " uvicorn or gunicorn, install the framework's OpenTelemetry"
                " instrumentation, or name each handler with --job MODULE:FUNCTION"
            )
        elif _has_served_under_uwsgi():
            self._note = None
            note(
                "requests were not traced; under uWSGI, install the framework's"
                " instrumentation or wrap the application in"
                " opentelemetry.instrumentation.wsgi.OpenTelemetryMiddleware"
            )

    def _accepted(self, listener: socket.socket) -> None:
        if self.is_traced or self._accepting_pid == os.getpid():
            return
        with suppress(OSError, RuntimeError):  # a closed socket, or the thread limit
            port = listener.getsockname()[1] if listener.family in _TCP else 0
            # A server that the process calls itself is a mock, or a pair of sockets.
            if port and port not in self._called_ports:
                self._accepting_pid, self._port = os.getpid(), port
                native.Thread(self._report_later)

    def _report_later(self) -> None:
        native.Event().wait(GRACE_S)
        self.report()

    def _observe_connect(self) -> None:
        connect = socket.socket.connect

        @functools.wraps(connect)
        def note_and_connect(client: socket.socket, address: Any) -> None:
            match address:
                case (str(host), int(port), *_) if _is_local(host):
                    self._called_ports.add(port)
            with HIDDEN_FRAME:
                connect(client, address)

        socket.socket.connect = note_and_connect  # type: ignore[method-assign,assignment]  # an audit hook would slow down everything

    def _observe_uvloop(self, uvloop: Any) -> None:
        """Observe the protocols that it creates, because it accepts in native code."""
        create = uvloop.Loop.create_server

        @functools.wraps(create)
        async def create_server(
            loop: object, protocol_factory: Any, *args: Any, **kwargs: Any
        ) -> Any:
            server: Any = None

            def create_protocol() -> Any:
                if not self.is_traced and server is not None and server.sockets:
                    self._accepted(server.sockets[0])
                return protocol_factory()

            with HIDDEN_FRAME:
                server = await create(loop, create_protocol, *args, **kwargs)
            return server

        uvloop.Loop.create_server = create_server


WATCH: Final = _Watch()


def after_accept(callback: Callable[[socket.socket], None]) -> None:
    """Call `callback` with each listening socket that has accepted a connection."""

    def observe(kind: Any) -> None:
        accept = kind.accept

        @functools.wraps(accept)
        def accept_and_call(self: socket.socket) -> object:
            try:
                connection = accept(self)
            except BaseException as error:
                hide_frame(error)
                raise
            callback(self)
            return connection

        kind.accept = accept_and_call

    observe(socket.socket)
    when_imported("eventlet.greenio", lambda module: observe(module.GreenSocket))
    when_imported("gevent.socket", lambda module: observe(module.socket))


def _is_local(host: str) -> bool:
    return host in {"", "localhost", "::1"} or host.startswith(("127.", "0."))


def _has_served_under_uwsgi() -> bool:
    # It accepts, and calls the application, in native code. One worker speaks for all.
    uwsgi: Any = sys.modules.get("uwsgi")
    is_first = hasattr(uwsgi, "worker_id") and uwsgi.worker_id() == 1
    return bool(is_first and uwsgi.request_id())
