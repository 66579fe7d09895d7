"""Stream framing: a four-byte big-endian length followed by a signed envelope."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, final

import trio

from zerostate.errors import (
    MessageRefusedError,
    MessageTooLargeError,
    OverloadedError,
    PeerLostError,
)
from zerostate.p2p.host import Stream
from zerostate.p2p.limits import FairSharePool

LENGTH_BYTES: Final = 4

FRAME_TIMEOUT_S: Final = 30.0
"""Timeout for the rest of a length prefix, and again for the body: 16 MiB at 4.5 Mbit/s.

Slower streams are closed, so that a peer cannot hold them open indefinitely.
"""

MAX_UNSENT_BYTES: Final = 128 << 20
"""Send buffer limit across all peers, separately for requests and replies.

A single peer may use half, which is four maximum-size messages.
"""

FRAME_OVERHEAD_BYTES: Final = 256
"""Approximate memory overhead per queued message, so that tiny messages are bounded too."""

MAX_BATCH_BYTES: Final = 64 << 10
"""Maximum size of a batched write; the transport would split larger ones."""

_logger: Final = logging.getLogger("zerostate.p2p")


async def read_frame(
    stream: Stream,
    *,
    max_bytes: int,
    reserve: Callable[[int], Awaitable[None]] | None = None,
) -> bytes:
    """Return the next message, waiting indefinitely for its first byte.

    `reserve` is called with the message's size before the message is read.

    Raises:
        PeerLostError: The stream ended, or the message took too long.
        MessageRefusedError: ``frame_too_large``; the stream is no longer usable.
    """
    length = await stream.read_exactly(1)
    length += await _read_with_timeout(stream, LENGTH_BYTES - 1)
    size_bytes = int.from_bytes(length, "big")
    if size_bytes > max_bytes:
        raise MessageRefusedError(
            "frame_too_large",
            f"message size {size_bytes} exceeds the limit of {max_bytes} bytes",
        )
    if reserve is not None:
        await reserve(size_bytes)
    return await _read_with_timeout(stream, size_bytes)


async def _read_with_timeout(stream: Stream, size_bytes: int) -> bytes:
    if stream.ahead_bytes >= size_bytes:
        return await stream.read_exactly(size_bytes)
    with trio.move_on_after(FRAME_TIMEOUT_S):
        return await stream.read_exactly(size_bytes)
    raise PeerLostError(f"timed out reading a message from {stream.remote}")


async def write_frame(stream: Stream, data: bytes, *, max_bytes: int) -> None:
    """Write one message.

    Raises:
        MessageTooLargeError: `data` exceeds `max_bytes`; nothing was sent.
        PeerLostError: The stream ended, or the peer does not read.
    """
    check_size(len(data), max_bytes=max_bytes)
    await _write_frames(stream, [data])


async def _write_frames(stream: Stream, messages: Sequence[bytes]) -> None:
    with trio.move_on_after(FRAME_TIMEOUT_S) as scope:
        await stream.write(_framed(messages))
    if scope.cancelled_caught:
        raise PeerLostError(f"timed out writing to {stream.remote}")


def _framed(messages: Sequence[bytes]) -> bytes:
    parts = (
        part
        for data in messages
        for part in (len(data).to_bytes(LENGTH_BYTES, "big"), data)
    )
    return b"".join(parts)


def check_size(size_bytes: int, *, max_bytes: int) -> None:
    """Raise `MessageTooLargeError` if an outbound message exceeds `max_bytes`."""
    if size_bytes > max_bytes:
        raise MessageTooLargeError(
            f"message size {size_bytes} exceeds the limit of {max_bytes} bytes"
        )


@final
class FrameWriter:
    """Ordered, non-blocking message writer for one stream.

    `run` must be running while the stream is in use. `budget` is shared with other streams.
    `on_broken` is called once if a write is incomplete, which makes the stream unusable.
    """

    def __init__(
        self,
        stream: Stream,
        *,
        max_bytes: int,
        budget: FairSharePool,
        on_broken: Callable[[], Awaitable[None]],
    ) -> None:
        self._stream = stream
        self._max_bytes = max_bytes
        self._budget = budget
        self._on_broken = on_broken
        self._queue: dict[object, bytes] = {}
        self._unsent_bytes = 0
        self._is_writing = False
        self._is_broken = False
        self._wake = trio.lowlevel.ParkingLot()
        self._written = trio.lowlevel.ParkingLot()

    def put(self, key: object, data: bytes) -> None:
        """Write `data` immediately if possible; otherwise queue it.

        Args:
            key: Identifies the message for `withdraw`; must be unique in the queue.
            data: A sealed message.

        Raises:
            MessageTooLargeError: `data` exceeds the size limit; nothing was sent.
            OverloadedError: The send buffer is full; nothing was sent.
            PeerLostError: The stream is broken; nothing was sent.
        """
        self._check_usable()
        check_size(len(data), max_bytes=self._max_bytes)
        is_busy = self._queue or self._is_writing
        # The transport would reject a large message only after it was copied.
        is_large = len(data) > MAX_BATCH_BYTES
        if is_busy or is_large or not self._stream.write_now(_framed([data])):
            self._reserve(data)
            self._queue[key] = data
            self._wake.unpark()

    def withdraw(self, key: object) -> bool:
        """Remove a message from the queue; return whether it was still queued."""
        data = self._queue.pop(key, None)
        if data is not None:
            self._release([data])
        return data is not None

    async def wait_unsent_below(self, limit_bytes: int) -> None:
        """Wait until fewer than `limit_bytes` are queued.

        Raises:
            PeerLostError: The stream is broken.
        """
        while self._unsent_bytes >= limit_bytes and not self._is_broken:
            await self._written.park()
        self._check_usable()

    async def run(self) -> None:
        """Write queued messages until the stream breaks or `stop` is called."""
        try:
            while not self._is_broken:
                if self._is_writing or not self._queue:
                    await self._wake.park()
                else:
                    await self._write(self._next_batch())
        except PeerLostError as exc:
            _logger.debug("stream to %s ended: %s", self._stream.remote, exc)

    def stop(self) -> None:
        """Drop queued messages and reject new ones."""
        self._is_broken = True
        self._release(list(self._queue.values()))
        self._queue.clear()
        self._wake.unpark_all()

    async def _write(self, batch: list[bytes]) -> None:
        self._is_writing = True
        is_complete = False
        try:
            await _write_frames(self._stream, batch)
            is_complete = True
        finally:
            self._is_writing = False
            self._release(batch)
            if not is_complete and not self._is_broken:
                self.stop()
                await self._on_broken()

    def _next_batch(self) -> list[bytes]:
        keys: list[object] = []
        size_bytes = 0
        for key, data in self._queue.items():
            size_bytes += len(data)
            if keys and size_bytes > MAX_BATCH_BYTES:
                break
            keys.append(key)
        return [self._queue.pop(key) for key in keys]

    def _reserve(self, data: bytes) -> None:
        size_bytes = len(data) + FRAME_OVERHEAD_BYTES
        if not self._budget.take(self._stream.remote, size_bytes):
            raise OverloadedError(
                f"send buffer is full: {self._unsent_bytes} bytes queued for one peer"
            )
        self._unsent_bytes += size_bytes

    def _release(self, batch: list[bytes]) -> None:
        size_bytes = sum(len(data) + FRAME_OVERHEAD_BYTES for data in batch)
        if size_bytes:
            self._unsent_bytes -= size_bytes
            self._budget.release(self._stream.remote, size_bytes)
        self._written.unpark_all()

    def _check_usable(self) -> None:
        if self._is_broken:
            raise PeerLostError(f"the stream to {self._stream.remote} has ended")
