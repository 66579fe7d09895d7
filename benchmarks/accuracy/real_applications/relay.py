"""A TCP relay that delays requests, because not every kernel has `netem`."""

import random
import socket
import threading
import time
from contextlib import suppress

from benchmarks.accuracy.real_applications.application import HOST

BUFFER_BYTES = 1 << 16
JITTER_RATIO = 0.5


class Relay:
    def __init__(self, port: int, target_port: int) -> None:
        self.delay_s = 0.0
        self._port = port
        self._target_port = target_port
        self._listener = socket.socket()

    def start(self) -> None:
        self._listener.close()
        self._listener = socket.create_server((HOST, self._port))
        threading.Thread(target=self._accept, daemon=True).start()

    def stop(self) -> None:
        """Refuse new connections."""
        with suppress(OSError), self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        address = (HOST, self._target_port)
        with suppress(OSError), client, socket.create_connection(address) as server:
            responses = threading.Thread(
                target=self._copy, args=[server, client], daemon=True
            )
            responses.start()
            self._copy(client, server, is_delayed=True)
            responses.join()

    def _copy(
        self, source: socket.socket, sink: socket.socket, *, is_delayed: bool = False
    ) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(BUFFER_BYTES):
                if is_delayed and self.delay_s:
                    factor = random.uniform(1 - JITTER_RATIO, 1 + JITTER_RATIO)
                    time.sleep(self.delay_s * factor)
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
