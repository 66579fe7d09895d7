"""HTTP server for ``/healthz``, ``/readyz``, ``/health`` and ``/metrics``.

The server runs its own event loop in a separate thread, so that it still responds when
the node's loop is blocked. It reads the `StatusSnapshot` that the node publishes at
each tick, every half second.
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
from zerostate.node.ops.status_snapshot import NodeStatus

MAX_CONNECTIONS: Final = 32
"""Maximum number of open connections.

Beyond it, the longest-idle connection is closed, so idle clients cannot block health
checks.
"""

MAX_HEAD_BYTES: Final = 16 << 10
"""Maximum size of the request line and headers; larger requests get status 400."""

KEEP_ALIVE_S: Final = 5

START_TIMEOUT_S: Final = 5.0

STOP_TIMEOUT_S: Final = 2.0
"""Timeout for joining the server thread, after which it is abandoned."""

_logger: Final = logging.getLogger("zerostate.node.ops")

_FORBIDDEN_HOST: Final = (
    "Invalid Host header. Use localhost, 127.0.0.1 or [::1], or set ops_listen to a"
    " non-loopback address.\n"
)
_FORBIDDEN_ORIGIN: Final = "Cross-origin requests are not allowed.\n"


class OpsGuard:
    """ASGI middleware that rejects requests made by web pages.

    On loopback, the threat is a malicious page in the operator's browser. DNS rebinding
    is detected by the ``Host`` header, and other cross-origin requests by ``Origin``.
    """

    def __init__(self, app: ASGIApp, *, is_loopback: bool) -> None:
        """Wrap `app`. With `is_loopback`, ``Host`` must be a loopback name or address."""
        self._app = app
        self._is_loopback = is_loopback

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        rejection = self._check_headers(Headers(scope=scope))
        await (rejection or self._app)(scope, receive, send)

    def _check_headers(self, headers: Headers) -> Response | None:
        hosts = headers.getlist("host")
        if self._is_loopback and (len(hosts) != 1 or not _is_loopback_host(hosts[0])):
            return PlainTextResponse(_FORBIDDEN_HOST, 403)
        if "origin" in headers:
            return PlainTextResponse(_FORBIDDEN_ORIGIN, 403)
        return None


def _is_loopback_host(host: str) -> bool:
    """Return whether a ``Host`` header, with or without a port, refers to loopback."""
    try:
        parts = urlsplit(f"//{host}")
        _ = parts.port
    except ValueError:
        return False
    is_host = parts.netloc == host and parts.username is None
    return is_host and is_loopback(parts.hostname or "")


@final
class _Endpoints:
    def __init__(self, ops: NodeStatus) -> None:
        self._ops = ops

    async def healthz(self, _request: Request) -> Response:
        reason = self._ops.stuck()
        return _probe_response("stuck" if reason else "ok", [reason] if reason else [])

    async def readyz(self, _request: Request) -> Response:
        missing = self._ops.missing()
        return _probe_response("not ready" if missing else "ok", missing)

    async def health(self, _request: Request) -> Response:
        status = 503 if self._ops.stuck() else 200
        return JSONResponse(health_report(self._ops), status, headers=_NO_STORE)

    async def metrics(self, _request: Request) -> Response:
        text = render_metrics(self._ops)
        return Response(text, headers={**_NO_STORE, "Content-Type": CONTENT_TYPE})


_NO_STORE: Final = {"Cache-Control": "no-store"}


def _probe_response(status: str, reasons: list[str]) -> Response:
    body: dict[str, object] = {"status": status}
    if reasons:
        body["reasons"] = reasons
    return JSONResponse(body, 503 if reasons else 200, headers=_NO_STORE)


@contextmanager
def serve_ops(address: ListenAddress, ops: NodeStatus) -> Iterator[str]:
    """Serve `ops` from a background thread for the duration of the context.

    Yields:
        The base URL, with the bound port.

    Raises:
        PortInUseError: The port is already in use.
        ConfigError: The address cannot be bound.
    """
    sock = _listen(address)
    url = f"http://{address.url_host}:{sock.getsockname()[1]}"
    if not address.is_loopback:
        _logger.warning(
            "%s exposes this node's health and metrics without authentication", url
        )
    server = _Server(_application(address, ops), sock)
    thread = threading.Thread(target=server.run_in_thread, name="ops", daemon=True)
    thread.start()
    try:
        server.wait_started()
        yield url
    finally:
        server.should_exit = True
        thread.join(STOP_TIMEOUT_S)


def _application(address: ListenAddress, ops: NodeStatus) -> OpsGuard:
    endpoints = _Endpoints(ops)
    routes = [
        Route("/healthz", endpoints.healthz),
        Route("/readyz", endpoints.readyz),
        Route("/health", endpoints.health),
        Route("/metrics", endpoints.metrics),
    ]
    return OpsGuard(Starlette(routes=routes), is_loopback=address.is_loopback)


def _listen(address: ListenAddress) -> socket.socket:
    sock = socket.socket(address.family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((address.host, address.port))
        sock.listen(MAX_CONNECTIONS)
    except OSError as exc:
        sock.close()
        if isinstance(exc, PermissionError) or address.port == 0:
            raise ConfigError(f"ops_listen: {address}: {exc.strerror}") from exc
        raise PortInUseError(
            f"ops_listen: {address}: {exc.strerror}; choose another port (0 selects"
            " a free port)"
        ) from exc
    sock.setblocking(False)
    return sock


@final
class _Connection(H11Protocol):
    """An HTTP connection that evicts the longest-idle one when the limit is exceeded."""

    @override
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # matches uvicorn
        self.last_active_s = self.loop.time()
        super().connection_made(transport)
        others = [peer for peer in self.connections if isinstance(peer, _Connection)]
        if len(others) > MAX_CONNECTIONS:
            idlest = min(others, key=lambda peer: peer.last_active_s)
            # Discard it now, because `connection_lost` is only called later.
            self.connections.discard(idlest)
            idlest.transport.abort()

    @override
    def data_received(self, data: bytes) -> None:
        self.last_active_s = self.loop.time()
        super().data_received(data)


@final
class _Server(uvicorn.Server):
    """A uvicorn server that runs in a thread and installs no signal handlers."""

    def __init__(self, application: OpsGuard, sock: socket.socket) -> None:
        super().__init__(
            uvicorn.Config(
                application,
                http=_Connection,
                h11_max_incomplete_event_size=MAX_HEAD_BYTES,
                ws="none",
                lifespan="off",
                interface="asgi3",
                # The node configures logging.
                log_config=None,
                log_level="warning",
                access_log=False,
                # There is no trusted reverse proxy.
                proxy_headers=False,
                server_header=False,
                timeout_keep_alive=KEEP_ALIVE_S,
                timeout_graceful_shutdown=1,
            )
        )
        self._socket = sock
        self._serving = threading.Event()

    def run_in_thread(self) -> None:
        """Serve until `should_exit`. A failure is logged and does not stop the node."""
        try:
            self.run(sockets=[self._socket])
        except Exception:  # thread entry point
            _logger.exception("the health and metrics server failed")
        finally:
            self._serving.set()
            self._socket.close()

    def wait_started(self) -> None:
        """Block until the server is serving or has failed to start."""
        self._serving.wait(START_TIMEOUT_S)

    @override
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signal handling to the node."""
        yield

    @override
    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets=sockets)
        self._serving.set()

    @override
    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        await super().shutdown(sockets=sockets)
        # Abort connections accepted during shutdown, which would otherwise leak.
        for connection in list(self.server_state.connections):
            connection.transport.abort()
        await asyncio.sleep(0)
