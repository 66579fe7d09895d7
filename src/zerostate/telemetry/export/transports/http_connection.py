"""Minimal HTTP/1.1 client connection that POSTs within a deadline.

`http.client` costs 3 MB of memory and 50 ms to import, applies its timeout per read rather
than per response, and cannot be interrupted. The sockets are those of `_socket`, which
gevent and eventlet do not patch.
"""

import _socket
import os
import re
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Final, Protocol, final

from zerostate.telemetry.export.proxy import Proxy
from zerostate.telemetry.export.tls import TlsConfig
from zerostate.telemetry.runtime import native

MAX_HEAD_BYTES: Final = 32 * 1024
"""Maximum size of a response's status line and headers."""

MAX_BODY_BYTES: Final = 64 * 1024
"""Maximum number of body bytes read. OTLP responses are tiny; a longer body closes the connection.
"""

_CHUNK_BYTES: Final = 16 * 1024
_NO_RESPONSE: Final = "connection closed without a response; is this a gRPC port?"
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.([01]) ([1-5]\d\d)(?: |$)")
_INFORMATIONAL: Final = range(100, 200)
_SUCCESS: Final = range(200, 300)
_BODILESS: Final = (204, 304)


class BadResponseError(OSError):
    """The response is not valid HTTP."""


@dataclass(frozen=True, slots=True)
class HttpResponse:
    status: int
    headers: dict[str, str]
    """Lower-case names; for repeated headers the last value wins."""
    body: bytes
    """Response body, truncated to `MAX_BODY_BYTES`."""


class _Stream(Protocol):
    def settimeout(self, timeout_s: float, /) -> None: ...
    def sendall(self, data: bytes, /) -> None: ...
    def recv(self, max_bytes: int, /) -> bytes: ...


@final
class HttpConnection:
    """Persistent HTTP connection that is opened on demand.

    The host must be ASCII. Every request failure is an `OSError`. Only `abort` is
    thread-safe. With a proxy, TLS requests are tunnelled, while plain requests are
    forwarded and must have an absolute URL in their request line.
    """

    def __init__(
        self,
        host: str,
        port: int,
        tls: TlsConfig | None = None,
        proxy: Proxy | None = None,
    ) -> None:
        self._address = (host, port)
        self._proxy = proxy
        first_host, first_port = (proxy.host, proxy.port) if proxy else (host, port)
        # Pass bytes: a str would make the resolver import the IDNA codec on the export
        # thread, and a fork during an import leaves the import lock held in the child.
        self._lookup = (first_host.encode("ascii"), first_port)
        self._context = None if tls is None else tls.context()
        if tls is not None:
            from zerostate.telemetry.export.transports.tls_stream import TlsStream  # noqa: PLC0415  # imports `ssl`

            self._tls_stream = TlsStream
        self._socket: _socket.socket | None = None
        self._stream: _Stream | None = None
        self._pending = b""
        self._has_response = False
        self._lock = native.new_lock()
        self._is_aborted = False

    def post(self, head: bytes, body: bytes, timeout_s: float) -> HttpResponse:
        """Send one request and return the response, without following redirects.

        If the server closed the idle connection, the request is retried once on a new one.

        Args:
            head: Request line and headers, without the terminating empty line.
            body: Request body, matching the Content-Length in `head`.
            timeout_s: Total timeout, excluding DNS resolution, which cannot be interrupted.

        Raises:
            TimeoutError: The timeout expired.
            OSError: The connection failed or the response is not valid HTTP.
        """
        deadline = monotonic() + timeout_s
        was_open = self._socket is not None
        try:
            return self._post(head, body, deadline)
        except TimeoutError:
            self.close()
            raise
        except ConnectionError:
            is_stale = was_open and not self._has_response
            self.close()
            if not is_stale:
                raise
        except OSError:
            self.close()
            raise
        try:
            return self._post(head, body, deadline)
        except OSError:
            self.close()
            raise

    def _post(self, head: bytes, body: bytes, deadline: float) -> HttpResponse:
        self._has_response = False
        connection = self._stream or self._connect(deadline)
        request = b"%b\r\n\r\n%b" % (head, body)
        send_error: OSError | None = None
        try:
            connection.settimeout(_remaining_s(deadline))
            connection.sendall(request)
        except TimeoutError:
            raise
        except OSError as error:
            # The server may respond (413, for example) and close before reading the
            # body.
            send_error = error
        try:
            return self._read_response(connection, deadline)
        except OSError as error:
            raise (send_error or error) from error

    def _connect(self, deadline: float) -> _Stream:
        error: OSError = OSError(f"cannot resolve {self._lookup[0].decode()}")
        addresses = _socket.getaddrinfo(*self._lookup, type=_socket.SOCK_STREAM)
        for family, kind, protocol, _, address in addresses:
            connection = _socket.socket(family, kind, protocol)
            try:
                self._set_socket(connection)
                connection.settimeout(_remaining_s(deadline))
                connection.connect(address)
                connection.setsockopt(_socket.IPPROTO_TCP, _socket.TCP_NODELAY, 1)
                stream = self._stream = self._encrypted(connection, deadline)
            except OSError as exc:
                connection.close()
                self.close()
                error = exc
            else:
                self._pending = b""
                return stream
        raise error

    def _encrypted(self, connection: _socket.socket, deadline: float) -> _Stream:
        """Return the TLS stream of `connection`, or itself for plain HTTP."""
        if self._context is None:
            return connection
        if self._proxy is not None:
            _open_tunnel(connection, self._proxy, self._address, deadline)
        stream = self._tls_stream(connection, self._context, self._address[0])
        stream.settimeout(_remaining_s(deadline))
        stream.handshake()
        return stream

    def _set_socket(self, connection: _socket.socket) -> None:
        with self._lock:
            if self._is_aborted:
                raise ConnectionAbortedError("shut down")
            self._socket = connection

    def _read_response(self, connection: _Stream, deadline: float) -> HttpResponse:
        reader = _Reader(connection, self._pending, deadline)
        while True:
            head = reader.until(b"\r\n\r\n", MAX_HEAD_BYTES)
            self._has_response = True
            version, status, headers = _parse_head(head)
            if status not in _INFORMATIONAL:
                break
        is_reusable, body = _read_body(reader, status, headers)
        directive = headers.get("connection", "").lower()
        if (
            not is_reusable
            or "close" in directive
            or (version == 0 and directive != "keep-alive")
        ):
            self.close()
        else:
            self._pending = reader.buffer
        return HttpResponse(status, headers, body)

    def abort(self) -> None:
        """Interrupt the request in flight and reject later ones. Thread-safe."""
        with self._lock:
            self._is_aborted = True
            connection = self._socket
            if connection is not None:
                with suppress(OSError):  # not connected: nothing to interrupt
                    connection.shutdown(_socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection; the next request opens another."""
        with self._lock:
            connection, self._socket = self._socket, None
        if connection is not None:
            connection.close()
        self._stream, self._pending = None, b""

    def forget(self) -> None:
        """Close the inherited descriptor in a forked child.

        Does not take the lock, which may be held by a thread that no longer exists.
        """
        connection, self._socket = self._socket, None
        if connection is not None:
            os.close(connection.detach())
        self._stream = None


def _remaining_s(deadline: float) -> float:
    remaining_s = deadline - monotonic()
    if remaining_s <= 0:
        raise TimeoutError("timed out")
    return remaining_s


@final
class _Reader:
    """Buffered socket reader with an overall deadline."""

    def __init__(self, connection: _Stream, buffer: bytes, deadline: float) -> None:
        self._socket = connection
        self._deadline = deadline
        self.buffer = buffer

    def _fill(self) -> bool:
        self._socket.settimeout(_remaining_s(self._deadline))
        chunk = self._socket.recv(_CHUNK_BYTES)
        self.buffer += chunk
        return bool(chunk)

    def until(self, end: bytes, max_bytes: int) -> bytes:
        """Consume and return the data before `end`, discarding the delimiter."""
        while (index := self.buffer.find(end)) < 0:
            if len(self.buffer) > max_bytes:
                raise BadResponseError(f"line or header exceeds {max_bytes} bytes")
            if not self._fill():
                raise ConnectionResetError(_NO_RESPONSE)
        data, self.buffer = self.buffer[:index], self.buffer[index + len(end) :]
        return data

    def exactly(self, size: int) -> bytes:
        while len(self.buffer) < size:
            if not self._fill():
                raise ConnectionResetError(
                    "connection closed before the response was complete"
                )
        data, self.buffer = self.buffer[:size], self.buffer[size:]
        return data

    def rest(self, max_bytes: int) -> bytes:
        """Read until EOF and return at most `max_bytes`."""
        while len(self.buffer) < max_bytes and self._fill():
            pass
        return self.buffer[:max_bytes]


def _open_tunnel(
    connection: _Stream, proxy: Proxy, address: tuple[str, int], deadline: float
) -> None:
    """Open a CONNECT tunnel through `proxy` to `address` (RFC 9110, section 9.3.6)."""
    host, port = address
    authority = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    lines = [f"CONNECT {authority} HTTP/1.1", f"Host: {authority}"]
    lines += [f"{name}: {value}" for name, value in proxy.headers.items()]
    connection.settimeout(_remaining_s(deadline))
    connection.sendall("\r\n".join([*lines, "", ""]).encode("ascii"))
    head = _Reader(connection, b"", deadline).until(b"\r\n\r\n", MAX_HEAD_BYTES)
    status = _parse_head(head)[1]
    if status not in _SUCCESS:
        raise ConnectionRefusedError(
            f"proxy {proxy.host}:{proxy.port} responded with HTTP {status}"
        )


def _parse_head(head: bytes) -> tuple[int, int, dict[str, str]]:
    lines = head.split(b"\r\n")
    status_line = _STATUS_LINE.match(lines[0])
    if status_line is None:
        raise BadResponseError("response is not HTTP/1.1; is this a gRPC port?")
    headers = {}
    for line in lines[1:]:
        name, _, value = line.partition(b":")
        key = name.strip().decode("latin-1").lower()
        headers[key] = value.strip().decode("latin-1")
    return int(status_line[1]), int(status_line[2]), headers


def _read_body(
    reader: _Reader, status: int, headers: dict[str, str]
) -> tuple[bool, bytes]:
    """Read the response body and return (keep_alive, body)."""
    if status in _BODILESS:
        return True, b""
    if "chunked" in headers.get("transfer-encoding", "").lower():
        return _read_chunks(reader)
    length = headers.get("content-length")
    if length is None:
        return False, reader.rest(MAX_BODY_BYTES)
    if not (length.isascii() and length.isdigit()):
        raise BadResponseError("Content-Length is not a number")
    size = int(length[:20])
    if size > MAX_BODY_BYTES:
        return False, reader.exactly(MAX_BODY_BYTES)
    return True, reader.exactly(size)


def _read_chunks(reader: _Reader) -> tuple[bool, bytes]:
    body = b""
    while True:
        text = reader.until(b"\r\n", MAX_HEAD_BYTES).split(b";")[0].strip()
        try:
            size = int(text[:16], 16)
        except ValueError:
            raise BadResponseError("invalid chunk size") from None
        if size < 0:
            raise BadResponseError("invalid chunk size")
        if size == 0:
            break
        body += reader.exactly(min(size, MAX_BODY_BYTES - len(body)))
        if len(body) >= MAX_BODY_BYTES:
            return False, body
        reader.until(b"\r\n", MAX_HEAD_BYTES)
    trailer_bytes = 0
    while line := reader.until(b"\r\n", MAX_HEAD_BYTES):
        trailer_bytes += len(line)
        if trailer_bytes > MAX_HEAD_BYTES:
            raise BadResponseError(f"trailers exceed {MAX_HEAD_BYTES} bytes")
    return True, body
