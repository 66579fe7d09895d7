"""One application's path to the shared database, so that it can have its own outage."""

import socket
from contextlib import suppress

from benchmarks.accuracy.real_applications.infrastructure import DIRECT_DATABASE_PORT
from benchmarks.accuracy.real_applications.relay import Relay


class DatabaseRelay(Relay):
    def __init__(self, port: int) -> None:
        super().__init__(port, DIRECT_DATABASE_PORT)
        self._clients: list[socket.socket] = []

    def stop(self) -> None:
        """Refuse new connections and close the open ones, as a crashed server does."""
        super().stop()
        while self._clients:
            with suppress(OSError):
                self._clients.pop().shutdown(socket.SHUT_RDWR)

    def _serve(self, client: socket.socket) -> None:
        self._clients.append(client)
        super()._serve(client)
