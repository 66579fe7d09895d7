"""How is this node? ``/healthz``, ``/readyz``, ``/health`` and ``/metrics`` over HTTP.

The server has a thread and an event loop of its own: it answers while the node's loop
is stuck, which is when its answer is needed. It reads the `Vitals` that the loop leaves
at each tick, and so says at most how things were half a second ago.
"""

import asyncio
import logging
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final
from urllib.parse import urlsplit

import uvicorn
from starlette.applications import Starlette
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send
from typing_extensions import override
from uvicorn.protocols.http.h11_impl import H11Protocol

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError, PortInUseError
from zerostate.node.ops.address import ListenAddress
from zerostate.node.ops.health import health_report
from zerostate.node.ops.metrics import CONTENT_TYPE, render_metrics
from zerostate.node.ops.status_snapshot import Ops

MAX_CONNECTIONS: Final = 32
"""Connections kept open; for each further one, that which was silent longest is closed:
nobody can keep others from asking how the node is."""

MAX_HEAD_BYTES: Final = 16 << 10
"""Longest request head; a longer one is answered 400."""

KEEP_ALIVE_S: Final = 5
"""How long an idle connection is kept, in seconds."""

START_TIMEOUT_S: Final = 5.0
"""Longest wait for the server's thread to serve, in seconds."""

STOP_TIMEOUT_S: Final = 2.0
"""Longest wait for the server's thread to end, in seconds; then it is left behind."""

_logger: Final = logging.getLogger("zerostate.node.ops")

_FORBIDDEN_HOST: Final = (
    "This server answers to localhost, 127.0.0.1 and [::1] only; ask under one of these"
    " names, or set ops_listen to an address that others may reach.\n"
)
_FORBIDDEN_ORIGIN: Final = "Requests from web pages are refused.\n"


class OpsGuard:
    """Refuse requests that no program of the operator's would send.

    On loopback the danger is a page of somebody else's in the operator's own browser: one
    whose name was re-pointed at 127.0.0.1 (DNS rebinding) is recognised by its ``Host``, any
    other by its ``Origin``.
    """

    def __init__(self, app: ASGIApp, *, is_loopback: bool) -> None:
        """Stand before `app`.

        Args:
            app: Answers what is let through.
            is_loopback: Whether it listens on loopback, so that ``Host`` must say so.
        """
        self._app = app
        self._is_loopback = is_loopback

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer for the app, or let the request through to it."""
        if scope["type"] != "http":
            return
        refusal = self._refuse(Headers(scope=scope))
        await (refusal or self._app)(scope, receive, send)

    def _refuse(self, headers: Headers) -> Response | None:
        hosts = headers.getlist("host")
        if self._is_loopback and (len(hosts) != 1 or not _names_loopback(hosts[0])):
            return PlainTextResponse(_FORBIDDEN_HOST, 403)
        if "origin" in headers:
            return PlainTextResponse(_FORBIDDEN_ORIGIN, 403)
        return None


def _names_loopback(host: str) -> bool:
    """Whether a request's ``Host`` is this machine, with or without a port."""
    try:
        parts = urlsplit(f"//{host}")
        _ = parts.port
    except ValueError:
        return False
    is_host = parts.netloc == host and parts.username is None
    return is_host and is_loopback(parts.hostname or "")


@final
class _Answers:
    """The four pages."""

    def __init__(self, ops: Ops) -> None:
        self._ops = ops

    async def healthz(self, _request: Request) -> Response:
        """Is it alive?"""
        why = self._ops.stuck()
        return _verdict("stuck" if why else "ok", [why] if why else [])

    async def readyz(self, _request: Request) -> Response:
        """Can it serve others?"""
        missing = self._ops.missing()
        return _verdict("not ready" if missing else "ok", missing)

    async def health(self, _request: Request) -> Response:
        """How is each part?"""
        status = 503 if self._ops.stuck() else 200
        return JSONResponse(health_report(self._ops), status, headers=_NO_STORE)

    async def metrics(self, _request: Request) -> Response:
        """The numbers."""
        text = render_metrics(self._ops)
        return Response(text, headers={**_NO_STORE, "Content-Type": CONTENT_TYPE})


_NO_STORE: Final = {"Cache-Control": "no-store"}


def _verdict(status: str, reasons: list[str]) -> Response:
    body: dict[str, object] = {"status": status}
    if reasons:
        body["reasons"] = reasons
    return JSONResponse(body, 503 if reasons else 200, headers=_NO_STORE)


@contextmanager
def serve_ops(address: ListenAddress, ops: Ops) -> Iterator[str]:
    """Serve `ops` from a thread as long as the block lasts.

    Yields:
        The base URL, with the real port.

    Raises:
        PortInUseError: Another program has the port.
        ConfigError: The address is none of this machine's.
    """
    listening = _listen(address)
    url = f"http://{address.url_host}:{listening.getsockname()[1]}"
    if not address.is_loopback:
        _logger.warning(
            "%s shows this node's health to everybody who can reach it", url
        )
    server = _Server(_application(address, ops), listening)
    thread = threading.Thread(target=server.run_in_thread, name="ops", daemon=True)
    thread.start()
    try:
        server.wait_started()
        yield url
    finally:
        server.should_exit = True
        thread.join(STOP_TIMEOUT_S)


def _application(address: ListenAddress, ops: Ops) -> OpsGuard:
    answers = _Answers(ops)
    routes = [
        Route("/healthz", answers.healthz),
        Route("/readyz", answers.readyz),
        Route("/health", answers.health),
        Route("/metrics", answers.metrics),
    ]
    return OpsGuard(Starlette(routes=routes), is_loopback=address.is_loopback)


def _listen(address: ListenAddress) -> socket.socket:
    listening = socket.socket(address.family, socket.SOCK_STREAM)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listening.bind((address.host, address.port))
        listening.listen(MAX_CONNECTIONS)
    except OSError as exc:
        listening.close()
        if isinstance(exc, PermissionError) or address.port == 0:
            raise ConfigError(f"ops_listen: {address}: {exc.strerror}") from exc
        raise PortInUseError(
            f"ops_listen: {address}: {exc.strerror}; choose another port (0 takes any"
            " that is free)"
        ) from exc
    listening.setblocking(False)
    return listening


@final
class _Connection(H11Protocol):
    """A connection that has another one closed if there are too many."""

    @override
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as uvicorn has it
        self.heard_s = self.loop.time()
        super().connection_made(transport)
        others = [each for each in self.connections if isinstance(each, _Connection)]
        if len(others) > MAX_CONNECTIONS:
            silent = min(others, key=lambda each: each.heard_s)
            # Immediately: the loop reports its end only later.
            self.connections.discard(silent)
            silent.transport.abort()

    @override
    def data_received(self, data: bytes) -> None:
        self.heard_s = self.loop.time()
        super().data_received(data)


@final
class _Server(uvicorn.Server):
    """uvicorn in a thread that leaves the process's signals alone."""

    def __init__(self, application: OpsGuard, listening: socket.socket) -> None:
        super().__init__(
            uvicorn.Config(
                application,
                http=_Connection,
                h11_max_incomplete_event_size=MAX_HEAD_BYTES,
                ws="none",
                lifespan="off",
                interface="asgi3",
                # Logging is the node's business.
                log_config=None,
                log_level="warning",
                access_log=False,
                # Nobody stands before us whose headers we would believe.
                proxy_headers=False,
                server_header=False,
                timeout_keep_alive=KEEP_ALIVE_S,
                timeout_graceful_shutdown=1,
            )
        )
        self._listening = listening
        self._serving = threading.Event()

    def run_in_thread(self) -> None:
        """Serve until `should_exit`; a failure is logged, the node continues without."""
        try:
            self.run(sockets=[self._listening])
        except Exception:  # top of the thread
            _logger.exception("the health and metrics server ended")
        finally:
            self._serving.set()
            self._listening.close()

    def wait_started(self) -> None:
        """Return when requests are answered, or the server has failed to start."""
        self._serving.wait(START_TIMEOUT_S)

    @override
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Take no signals: they are the node's."""
        yield

    @override
    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets=sockets)
        self._serving.set()

    @override
    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        await super().shutdown(sockets=sockets)
        # Connections of the last moment would be left open.
        for connection in list(self.server_state.connections):
            connection.transport.abort()
        await asyncio.sleep(0)
