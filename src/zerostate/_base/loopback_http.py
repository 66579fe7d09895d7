"""A minimal loopback-only HTTP server, based on the standard library.

Intended for services whose messages are self-authenticating. Web pages cannot call it:
requests need a loopback ``Host`` and a content type that triggers a CORS preflight.
"""

import ipaddress
import logging
import socket
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar, Final

from typing_extensions import override

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError, PortInUseError

MAX_CONNECTIONS: Final = 64
"""Maximum number of concurrent connections, one thread each. Others wait."""

IDLE_CONNECTION_S: Final = 30.0

_POLL_INTERVAL_S: Final = 0.1

_log: Final = logging.getLogger(__name__)


class LoopbackServer(ThreadingHTTPServer):
    """A threaded server on a loopback address. The caller runs ``serve_forever``.

    Raises:
        ConfigError: `host` is not a loopback address.
        PortInUseError: Another program listens on `port`.
    """

    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = MAX_CONNECTIONS

    def __init__(self, host: str, port: int, handler: type["LoopbackHandler"]) -> None:
        if not _is_loopback_address(host):
            raise ConfigError(
                f"host: {host!r} is not a loopback address; use 127.0.0.1"
            )
        if ":" in host:
            self.address_family = socket.AF_INET6
        self._slots = threading.BoundedSemaphore(MAX_CONNECTIONS)
        self._stopping = False
        try:
            super().__init__((host, port), handler)
        except OSError as exc:
            raise PortInUseError(f"{host} port {port}: {exc.strerror}") from exc

    @property
    def url(self) -> str:
        host, port = self.server_address[:2]
        url_host = f"[{host!s}]" if ":" in str(host) else str(host)
        return f"http://{url_host}:{port}"

    @override
    def process_request(self, request: Any, client_address: Any) -> None:
        while not self._slots.acquire(timeout=_POLL_INTERVAL_S):
            if self._stopping:
                self.shutdown_request(request)
                return
        super().process_request(request, client_address)

    @override
    def shutdown(self) -> None:
        self._stopping = True
        super().shutdown()

    @override
    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._slots.release()

    @override
    def handle_error(self, request: Any, client_address: Any) -> None:
        _log.debug(
            "connection from %s closed unexpectedly", client_address, exc_info=True
        )


class LoopbackHandler(BaseHTTPRequestHandler):
    """A handler with a request size limit. Subclasses define the ``do_…`` methods.

    Attributes:
        body_type: The only accepted request content type.
        max_body_bytes: The maximum size of a request body.
    """

    body_type: ClassVar[str]
    max_body_bytes: ClassVar[int]

    protocol_version = "HTTP/1.1"
    server_version = "ZeroState"
    sys_version = ""
    timeout: ClassVar[float | None] = IDLE_CONNECTION_S
    disable_nagle_algorithm = True

    def refusal(self) -> HTTPStatus | None:
        """Validate the headers; return an error status, or None if they are acceptable."""
        if not self.has_loopback_host():
            return HTTPStatus.FORBIDDEN
        if self.headers.get_content_type() != self.body_type:
            return HTTPStatus.UNSUPPORTED_MEDIA_TYPE
        length = self.headers.get("Content-Length", "")
        if not length.isascii() or not length.isdecimal():
            return HTTPStatus.LENGTH_REQUIRED
        limit = self.max_body_bytes
        if len(length) > len(str(limit)) or int(length) > limit:
            return HTTPStatus.REQUEST_ENTITY_TOO_LARGE
        return None

    def has_loopback_host(self) -> bool:
        host = self.headers.get("Host", "").rpartition(":")[0].strip("[]")
        return is_loopback(host)

    def read_body(self) -> bytes:
        """Read the body of a request whose headers have been validated."""
        return self.rfile.read(int(self.headers["Content-Length"]))

    def reply(
        self, status: HTTPStatus, body: bytes = b"", *, ends: bool = False
    ) -> None:
        """Reply with JSON or an empty body; `ends` closes the connection afterwards."""
        self.send_response(status)
        if ends:
            # `send_header` also sets `close_connection`.
            self.send_header("Connection", "close")
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    @override
    def log_message(self, format: str, *args: Any) -> None:
        _log.debug(format, *args)


def _is_loopback_address(host: str) -> bool:
    # Host names are rejected, because they may later resolve to another address.
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
