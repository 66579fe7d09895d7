"""TLS on an unpatched socket; gevent and eventlet replace ``SSLContext.wrap_socket``."""

import _socket
import ssl
from collections.abc import Callable
from time import monotonic
from typing import Final, TypeVar, final

_CHUNK_BYTES: Final = 32 * 1024

_T = TypeVar("_T")


@final
class TlsStream:
    """The client's side of a TLS connection. A timeout covers all later calls together."""

    def __init__(
        self, connection: _socket.socket, context: ssl.SSLContext, host: str
    ) -> None:
        self._socket = connection
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_hostname=host
        )
        self._deadline_s = 0.0

    def settimeout(self, timeout_s: float, /) -> None:
        self._deadline_s = monotonic() + timeout_s

    def handshake(self) -> None:
        self._complete(self._tls.do_handshake)
        self._flush()

    def sendall(self, data: bytes, /) -> None:
        while data:
            written = self._complete(lambda: self._tls.write(data))  # noqa: B023  # called immediately
            data = data[written:]
            self._flush()

    def recv(self, max_bytes: int, /) -> bytes:
        try:
            return self._complete(lambda: self._tls.read(max_bytes))
        except ssl.SSLEOFError:  # many servers close without a TLS alert
            return b""

    def _complete(self, operation: Callable[[], _T]) -> _T:
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                self._flush()
                self._apply_deadline()
                if chunk := self._socket.recv(_CHUNK_BYTES):
                    self._incoming.write(chunk)
                else:
                    self._incoming.write_eof()

    def _flush(self) -> None:
        if data := self._outgoing.read():
            self._apply_deadline()
            self._socket.sendall(data)

    def _apply_deadline(self) -> None:
        remaining_s = self._deadline_s - monotonic()
        if remaining_s <= 0:
            raise TimeoutError("timed out")
        self._socket.settimeout(remaining_s)
