"""Fast path for the writes of a Yamux stream.

libp2p 0.8.1 takes three locks per frame, polls an exhausted window every 10 ms, and sends
frames that are slightly too large for one Noise packet.
"""

import struct
from typing import Final, final

import trio
from libp2p.security.noise.io import MAX_PLAINTEXT_LENGTH, SIZE_NOISE_MESSAGE_LEN
from libp2p.stream_muxer.exceptions import MuxedStreamError
from libp2p.stream_muxer.yamux.yamux import (
    HEADER_SIZE,
    TYPE_DATA,
    YAMUX_HEADER_FORMAT,
    YamuxStream,
)

_TAG_BYTES: Final = 16

MAX_BODY_BYTES: Final = MAX_PLAINTEXT_LENGTH - HEADER_SIZE
"""The largest frame body that fits in one Noise packet."""

BODY_BYTES: Final = MAX_BODY_BYTES - HEADER_SIZE - _TAG_BYTES - SIZE_NOISE_MESSAGE_LEN
"""The size into which writes are split, so that each packet fits in one frame of a circuit."""

MAX_FRAMES_PER_TURN: Final = 8
"""Frames sent between checkpoints, which take about a millisecond to encrypt."""

WINDOW_TIMEOUT_S: Final = 5.0
"""How long a write waits for the peer to read, as in libp2p."""

CLOSE_POLL_S: Final = 0.1
"""Interval at which a waiting write checks whether its stream was closed."""


def send_frame_now(stream: YamuxStream, body: bytes | memoryview) -> bool:
    """Send `body` in one frame without blocking; return False if nothing was sent."""
    # `packets.install` adds this method.
    send_now = getattr(stream.conn, "send_now", None)
    if (
        send_now is None
        or len(body) > min(MAX_BODY_BYTES, stream.send_window)
        or stream.closed
        or stream.send_closed
        or not send_now(_frame(stream, body))
    ):
        return False
    stream.send_window -= len(body)
    return True


def write_directly(stream: YamuxStream) -> None:
    """Patch `stream` to write through the fast path."""
    writer = _StreamWriter(stream)
    stream.window_lock = writer.window  # type: ignore[assignment]  # no public API; libp2p is pinned
    stream.write = writer.write  # type: ignore[method-assign]  # see above


@final
class _WindowSignal:
    """Replacement for a stream's window lock, which wakes writers after each change.

    libp2p never yields while it holds that lock, so no exclusion is needed.
    """

    def __init__(self) -> None:
        self.changed: Final = trio.lowlevel.ParkingLot()

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, *_error: object) -> None:
        if self.changed:
            self.changed.unpark_all()


@final
class _StreamWriter:
    def __init__(self, stream: YamuxStream) -> None:
        self._stream = stream
        self.window: Final = _WindowSignal()

    async def write(self, data: bytes) -> None:
        stream, unsent, frames = self._stream, memoryview(data), 0
        await trio.lowlevel.checkpoint_if_cancelled()
        while unsent:
            await self._wait_for_window()
            body = unsent[: min(BODY_BYTES, stream.send_window)]
            if not send_frame_now(stream, body):
                stream.send_window -= len(body)
                await stream.conn._write_frame(_frame(stream, body))  # noqa: SLF001  # no public API; libp2p is pinned
            unsent, frames = unsent[len(body) :], frames + 1
            if not unsent or frames % MAX_FRAMES_PER_TURN == 0:
                await trio.lowlevel.checkpoint()

    async def _wait_for_window(self) -> None:
        stream, until_s = self._stream, trio.current_time() + WINDOW_TIMEOUT_S
        while not (stream.closed or stream.send_closed):
            if stream.send_window > 0:
                return
            if trio.current_time() >= until_s:
                raise MuxedStreamError(
                    f"no window update within {WINDOW_TIMEOUT_S:g} s"
                )
            with trio.move_on_after(CLOSE_POLL_S):
                await self.window.changed.park()
        raise MuxedStreamError("the stream is closed for sending")


def _frame(stream: YamuxStream, body: bytes | memoryview) -> bytes:
    fields = 0, TYPE_DATA, 0, stream.stream_id, len(body)
    return struct.pack(YAMUX_HEADER_FORMAT, *fields) + body
