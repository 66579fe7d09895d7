"""HTTP CONNECT proxy that only connects to loopback addresses."""

import contextlib
import socket
import threading
from dataclasses import dataclass
from typing import Self


@dataclass
class Connect:
    """A received CONNECT request."""

    target: str
    headers: dict[str, str]


class Tunnel:
    """Threaded CONNECT proxy that runs for the duration of a `with` block."""

    def __init__(self, status: int = 200) -> None:
        self.status = status
        self.connects: list[Connect] = []
        self._open: list[socket.socket] = []
        self._threads: list[threading.Thread] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"

    def __enter__(self) -> Self:
        self._spawn(self._accept)
        return self

    def __exit__(self, *_) -> None:
        for end in (self._listener, *self._open):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()
        for thread in list(self._threads):
            thread.join(10)

    def _spawn(self, work, *args) -> None:
        thread = threading.Thread(target=work, args=args, daemon=True)
        self._threads.append(thread)
        thread.start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self._open.append(client)
                self._spawn(self._serve, client)

    def _serve(self, client: socket.socket) -> None:
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            if not (byte := client.recv(1)):
                return
            head += byte
        line, *rest = head.decode("ascii").strip().split("\r\n")
        pairs = (header.partition(":") for header in rest)
        headers = {name.lower(): value.strip() for name, _, value in pairs}
        self.connects.append(Connect(line, headers))
        client.sendall(b"HTTP/1.1 %d Told\r\n\r\n" % self.status)
        if self.status != 200:
            client.close()
            return
        port = int(line.split()[1].rpartition(":")[2])
        server = socket.create_connection(("127.0.0.1", port))
        self._open.append(server)
        self._spawn(_relay, server, client)
        _relay(client, server)


def _relay(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65_536):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)
