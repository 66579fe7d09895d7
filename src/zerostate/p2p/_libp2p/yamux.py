"""Patches to libp2p's Yamux: buffer limits, atomic frame writes and fewer window updates."""

import weakref
from collections.abc import Awaitable, Callable
from typing import Final, final

import trio
from libp2p.abc import IMuxedConn, INetStream
from libp2p.network.connection.exceptions import RawConnError
from libp2p.stream_muxer.yamux.yamux import DEFAULT_WINDOW_SIZE, Yamux, YamuxStream

MAX_UNREAD_BYTES: Final = 256 << 20
"""Maximum unread bytes across all connections.

A connection may use no more than remains free, so a single one gets half.
"""

GUARANTEED_BYTES: Final = 1 << 20
"""Unread bytes that every connection is allowed regardless of the total."""

CHECK_BYTES: Final = 256 << 10
"""Bytes that a connection may receive between limit checks: one Yamux window."""

MAX_STREAMS: Final = 512
"""Maximum open streams per connection in both directions; libp2p opens at most 256."""

WINDOW_FACTOR: Final = 2
"""Factor by which a stream may exceed its window; libp2p sometimes grants credit twice."""

FRAME_TIMEOUT_S: Final = 3.75
"""Timeout for sending one frame, which also bounds how long cancellation is delayed.

It exceeds the 3 s for which a healthy peer may be busy, yet a blocked ping still
detects an unresponsive peer within 5 s.
"""

SLOWEST_BYTES_PER_S: Final = 256 << 10
"""Minimum supported bandwidth, used to extend the timeout for large frames."""

UNANNOUNCED_BYTES: Final = 64 << 10
"""Bytes read before a window update is sent.

At a quarter of the initial window, the sender never has to wait. py-libp2p sends an
update after every read, which adds a frame per small message.
"""


def yamux_of(conn: IMuxedConn) -> Yamux:
    """Narrow `conn` to Yamux, the only supported muxer."""
    if not isinstance(conn, Yamux):
        raise TypeError(f"not a Yamux connection: {type(conn).__name__}")
    return conn


def yamux_stream(stream: INetStream) -> YamuxStream:
    muxed = getattr(stream, "muxed_stream", None)
    if not isinstance(muxed, YamuxStream):
        raise TypeError(f"not a Yamux stream: {type(muxed).__name__}")
    return muxed


class UnreadLimitError(trio.TooSlowError):
    """A peer exceeded its flow control window.

    This subclasses `TooSlowError`, the only exception on which libp2p closes the
    connection for any kind of frame.
    """


@final
class UnreadLimit:
    """Limits the received but unread bytes of one host's connections.

    libp2p 0.8.1 detects a window violation but buffers the bytes anyway, for any number
    of streams, so a single unread stream could exhaust the process's memory.

    Args:
        on_exceeded: Called for each connection that is closed because of the limit.
        limit_bytes: Unread bytes of all connections together.
    """

    def __init__(
        self, on_exceeded: Callable[[], None], *, limit_bytes: int = MAX_UNREAD_BYTES
    ) -> None:
        self._on_exceeded = on_exceeded
        self._limit_bytes = limit_bytes
        self._conns: weakref.WeakSet[Yamux] = weakref.WeakSet()

    def watch(self, muxed_conn: IMuxedConn) -> None:
        """Close the connection if its peer exceeds the limits.

        A stream is limited by its window, and a connection by the remaining global
        budget. Either may be exceeded by one frame plus `CHECK_BYTES`.
        """
        conn = yamux_of(muxed_conn)
        self._conns.add(conn)
        read = conn._read_data_body  # noqa: SLF001  # no public API; libp2p is pinned
        unchecked_bytes = 0

        async def read_checked(length: int) -> bytes:
            nonlocal unchecked_bytes
            unchecked_bytes += length
            if unchecked_bytes >= CHECK_BYTES:
                unchecked_bytes = 0
                self._check(conn, length)
            return await read(length)

        conn._read_data_body = read_checked  # type: ignore[method-assign]  # noqa: SLF001  # see above

    def _check(self, conn: Yamux, next_bytes: int) -> None:
        """Raise `UnreadLimitError` if the unread bytes or the next frame exceed the limits."""
        unread_bytes = _unread_bytes(conn)
        others_bytes = sum(_unread_bytes(c) for c in self._conns if c is not conn)
        if (
            next_bytes > _largest_frame_bytes(conn)
            or any(_is_too_full(conn, stream_id) for stream_id in conn.streams)
            or unread_bytes
            > max(GUARANTEED_BYTES, self._limit_bytes - others_bytes - unread_bytes)
        ):
            self._on_exceeded()
            raise UnreadLimitError(
                f"receive buffer limit exceeded: {unread_bytes} unread bytes from {conn.peer_id}"
            )


def is_within_stream_limit(conn: IMuxedConn) -> bool:
    """Return whether `conn`, including its newest stream, is within `MAX_STREAMS`."""
    return not isinstance(conn, Yamux) or len(conn.streams) <= MAX_STREAMS


def _unread_bytes(conn: Yamux) -> int:
    if conn.is_closed:
        return 0
    return sum(len(buffer) for buffer in conn.stream_buffers.values())


def _largest_frame_bytes(conn: Yamux) -> int:
    windows = (stream.target_recv_window for stream in conn.streams.values())
    return WINDOW_FACTOR * max(windows, default=DEFAULT_WINDOW_SIZE)


def _is_too_full(conn: Yamux, stream_id: int) -> bool:
    window_bytes = conn.streams[stream_id].target_recv_window
    unread_bytes = len(conn.stream_buffers.get(stream_id, b""))
    return unread_bytes > WINDOW_FACTOR * window_bytes + CHECK_BYTES


async def send_shielded(
    write: Callable[[bytes], Awaitable[None]],
    frame: bytes,
    close: Callable[[], Awaitable[None]],
) -> None:
    """Write `frame` even if the caller is cancelled, or `close` the connection.

    Cancellation between encrypting and sending would consume a Noise nonce, so the peer
    could not decrypt the next frame. One request's timeout would then fail all streams.

    Raises:
        RawConnError: The write timed out. Exceptions from `write` propagate.
    """
    timeout_s = FRAME_TIMEOUT_S + len(frame) / SLOWEST_BYTES_PER_S
    deadline = trio.current_time() + timeout_s
    with trio.CancelScope(deadline=deadline, shield=True) as scope:
        await write(frame)
    if scope.cancelled_caught:
        await close()
        raise RawConnError(f"frame write timed out after {timeout_s:g} s")


def reduce_window_updates(muxed: YamuxStream) -> None:
    """Batch the window updates of `muxed` across several reads."""
    update = muxed._auto_tune_and_send_window_update  # noqa: SLF001  # no public API; libp2p is pinned
    unannounced_bytes = 0

    async def update_later(*, bytes_read: int = 0) -> None:
        nonlocal unannounced_bytes
        unannounced_bytes += bytes_read
        if unannounced_bytes >= UNANNOUNCED_BYTES:
            read_bytes, unannounced_bytes = unannounced_bytes, 0
            await update(bytes_read=read_bytes)

    muxed._auto_tune_and_send_window_update = update_later  # type: ignore[method-assign]  # noqa: SLF001  # see above
