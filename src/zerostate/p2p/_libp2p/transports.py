"""The byte streams that carry Noise packets: a TCP socket, or a circuit through a relay."""

import os
from typing import Final, Protocol, final

import trio
from libp2p.io.exceptions import ConnectionClosedError

RECEIVE_BYTES: Final = 256 << 10
"""Read size. At most this much ciphertext is buffered, plus one partial packet."""


class Transport(Protocol):
    """A byte stream with one sender and one receiver at a time."""

    def write_now(self, data: bytes, /) -> int:
        """Send a prefix of `data` without blocking, and return its size. Never raises."""

    async def write(self, data: bytes, /) -> None:
        """Send all of `data`, or raise one of `NETWORK_ERRORS`."""

    async def read(self, max_bytes: int, /) -> bytes:
        """Wait for data; return none if the stream has ended."""


@final
class SocketTransport:
    """`Transport` on a socket, without the checkpoints of trio's own methods."""

    def __init__(self, socket: trio.socket.SocketType) -> None:
        self._socket = socket

    def write_now(self, data: bytes) -> int:
        try:
            return os.write(self._socket.fileno(), data)
        except OSError:
            return 0  # The socket is full or broken; `write` handles both.

    async def write(self, data: bytes) -> None:
        unsent = memoryview(data)
        while unsent:
            try:
                unsent = unsent[os.write(self._descriptor(), unsent) :]
            except BlockingIOError:
                await self._wait_writable()
            except OSError as exc:
                raise ConnectionClosedError(f"cannot send: {exc}") from exc

    async def read(self, max_bytes: int) -> bytes:
        while True:
            try:
                # Wait before reading, since usually no data has arrived yet.
                await trio.lowlevel.wait_readable(self._descriptor())
                return os.read(self._descriptor(), max_bytes)
            except BlockingIOError:
                continue
            except trio.ClosedResourceError:
                return b""
            except OSError as exc:
                raise ConnectionClosedError(f"cannot receive: {exc}") from exc

    async def _wait_writable(self) -> None:
        try:
            await trio.lowlevel.wait_writable(self._descriptor())
        except (OSError, trio.ClosedResourceError) as exc:
            raise ConnectionClosedError(
                "connection closed with a write pending"
            ) from exc

    def _descriptor(self) -> int:
        descriptor = self._socket.fileno()
        if descriptor < 0:
            raise ConnectionClosedError("connection was closed locally")
        return descriptor
