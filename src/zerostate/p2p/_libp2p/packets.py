"""Fast path that reads and writes a connection's Noise packets directly on its transport.

libp2p 0.8.1 acquires a trio lock in every layer, and each lock costs an event loop
iteration: seven to send a small frame, and five plus three system calls to receive one.
Without contention, none of them is needed.
"""

import logging
import struct
import sys
from contextlib import suppress
from math import inf
from typing import Final, final

import trio
from libp2p.abc import IMuxedConn
from libp2p.io.exceptions import ConnectionClosedError, IncompleteReadError
from libp2p.io.trio import TrioTCPStream
from libp2p.network.connection.raw_connection import RawConnection
from libp2p.security.noise.io import (
    MAX_PLAINTEXT_LENGTH,
    SIZE_NOISE_MESSAGE_LEN,
    NoiseTransportReadWriter,
)
from libp2p.security.secure_session import SecureSession
from libp2p.stream_muxer.yamux.yamux import Yamux

from zerostate.p2p._libp2p.circuit import RelayedConnection
from zerostate.p2p._libp2p.failures import NETWORK_ERRORS, close_quietly
from zerostate.p2p._libp2p.transports import RECEIVE_BYTES, SocketTransport, Transport
from zerostate.p2p._libp2p.yamux import send_shielded, yamux_of
from zerostate.p2p.host import PacketCounts

MAX_READS_PER_TURN: Final = 64
"""Maximum buffered reads (two per frame) between checkpoints."""

_TCP_INFO: Final = struct.Struct("100xI48xII56xI4xI")
"""The fields ``total_retrans``, ``data_segs_in``, ``data_segs_out``, ``dsack_dups`` and
``rcv_ooopack`` of ``struct tcp_info``, which has all of them since Linux 5.4."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class NoisePacketIO:
    """Noise packet reader and writer for one connection.

    A frame is always sent completely; see `zerostate.p2p._libp2p.yamux`.
    """

    def __init__(
        self, conn: Yamux, secured: SecureSession, transport: Transport
    ) -> None:
        self._conn = conn
        self._secured = secured
        self._noise = secured.conn
        self._transport = transport
        self._sending = UncontendedLock()
        self._unsent = b""
        self._received = bytearray()
        # Data that arrived together with the end of the handshake.
        self._decrypted = bytearray(secured._drain(None))  # noqa: SLF001  # no public API; libp2p is pinned
        self._reads = 0
        self._read_failed = False
        self.last_received_s = trio.current_time()
        """trio time at which bytes last arrived."""

        self._wait_for_body = conn._read_data_body  # noqa: SLF001  # see above

    def send_now(self, frame: bytes) -> bool:
        """Send `frame` without blocking; return False if other data is pending.

        A background task sends what the transport does not accept immediately.
        """
        if self._unsent or self._sending.is_held or not self._conn.is_established:
            return False
        packets = self._encrypt(frame)
        sent_bytes = self._transport.write_now(packets)
        if sent_bytes < len(packets):
            self._unsent = packets[sent_bytes:]
            trio.lowlevel.spawn_system_task(self._flush_in_background)
        return True

    async def write(self, data: bytes) -> None:
        """Send `data` after any pending bytes.

        Raises:
            ConnectionClosedError: The connection is broken.
            RawConnError: The write timed out and the connection was closed.
        """
        async with self._sending:
            await send_shielded(self._send, data, self._secured.close)

    async def write_frame(self, data: bytes) -> None:
        """Send a frame like `write`, then let other tasks run."""
        await self.write(data)
        await trio.lowlevel.checkpoint()

    async def read(self, n: int | None = None) -> bytes:
        """Return the next `n` bytes, or all available bytes (at least one) if `n` is None.

        Raises:
            IncompleteReadError: The peer closed the connection.
            ConnectionClosedError: It broke, or an earlier read has failed.
        """
        if self._read_failed:
            raise ConnectionClosedError("an earlier read failed")
        try:
            return await self._read(n)
        except Exception:
            self._stop_reading()
            raise

    async def _read(self, n: int | None) -> bytes:
        decrypted = self._decrypted
        while len(decrypted) < (n or 1):
            if not self._decrypt_next():
                await self._receive()
        self._reads += 1
        if self._reads >= MAX_READS_PER_TURN:
            self._reads = 0
            await trio.lowlevel.checkpoint()
        with memoryview(decrypted) as view:
            data = bytes(view[:n])
        del decrypted[: len(data)]
        return data

    async def read_body(self, length: int) -> bytes:
        """Return a frame's body, using libp2p's read deadline only if it is incomplete."""
        while len(self._decrypted) < length and self._decrypt_next():
            pass
        if len(self._decrypted) >= length:
            return await self.read(length)
        try:
            return await self._wait_for_body(length)
        except Exception:
            self._stop_reading()
            raise

    def _stop_reading(self) -> None:
        """Make all later reads fail.

        Yamux keeps reading after a truncated body and would parse the buffered part of
        it as frames.
        """
        self._read_failed = True
        self._decrypted.clear()
        self._received.clear()

    async def _flush_in_background(self) -> None:
        """Flush pending bytes. Never raises, because a failing system task crashes trio."""
        try:
            await self.write(b"")
        except NETWORK_ERRORS as exc:
            _logger.debug("cannot send frame: %r", exc)
        except Exception:
            _logger.exception("cannot send frame")
        else:
            return
        await close_quietly(self._secured.close)

    async def _send(self, data: bytes) -> None:
        await self._flush()
        if data:
            self._unsent = self._encrypt(data)
            await self._flush()

    async def _flush(self) -> None:
        if self._unsent:
            await self._transport.write(self._unsent)
            self._unsent = b""

    def _encrypt(self, frame: bytes) -> bytes:
        parts = []
        for start in range(0, len(frame), MAX_PLAINTEXT_LENGTH):
            part = self._noise.encrypt(frame[start : start + MAX_PLAINTEXT_LENGTH])
            parts.append(len(part).to_bytes(SIZE_NOISE_MESSAGE_LEN, "big"))
            parts.append(part)
        return b"".join(parts)

    def _decrypt_next(self) -> bool:
        """Decrypt the next packet; return False if no complete packet is buffered."""
        received = self._received
        start = SIZE_NOISE_MESSAGE_LEN
        end = start + int.from_bytes(received[:start], "big")
        if len(received) < max(start, end):
            return False
        with memoryview(received) as view:
            packet = bytes(view[start:end])
        del received[:end]
        self._decrypted += self._noise.decrypt(packet)
        return True

    async def _receive(self) -> None:
        self._reads = 0
        data = await self._transport.read(RECEIVE_BYTES)
        if not data:
            raise IncompleteReadError("connection closed", received_bytes=0)
        self.last_received_s = trio.current_time()
        self._received += data


@final
class UncontendedLock:
    """Lock whose uncontended acquisition does not yield to the event loop."""

    def __init__(self) -> None:
        self._lock = trio.Lock()

    @property
    def is_held(self) -> bool:
        return self._lock.locked()

    async def __aenter__(self) -> None:
        try:
            self._lock.acquire_nowait()
        except trio.WouldBlock:
            await self._lock.acquire()

    async def __aexit__(self, *_error: object) -> None:
        self._lock.release()


def send_directly(muxed_conn: IMuxedConn) -> None:
    """Install the fast path on a connection that has not been started yet."""
    conn = yamux_of(muxed_conn)
    socket, secured = _socket_of(conn), conn.secured_conn
    transport = _raw_of(conn) if socket is None else SocketTransport(socket)
    if not (
        isinstance(secured, SecureSession)
        and isinstance(transport, SocketTransport | RelayedConnection)
    ):
        raise TypeError(f"not Noise over TCP or a relay: {type(transport).__name__}")
    install(NoisePacketIO(conn, secured, transport), conn, secured)


def install(packets: NoisePacketIO, conn: Yamux, secured: SecureSession) -> None:
    """Patch `conn` to read and write through `packets`."""
    secured.read = packets.read  # type: ignore[method-assign]  # no public API; libp2p is pinned
    secured.write = packets.write  # type: ignore[method-assign]  # see above
    conn._write_frame = packets.write_frame  # type: ignore[method-assign]  # noqa: SLF001  # see above
    conn._read_data_body = packets.read_body  # type: ignore[method-assign]  # noqa: SLF001  # see above
    conn.send_now = packets.send_now  # type: ignore[attr-defined]  # for `send_frame_now`
    conn.streams_lock = UncontendedLock()  # type: ignore[assignment]  # see above


def packets_of(conn: Yamux) -> NoisePacketIO | None:
    """Return the `NoisePacketIO` installed on `conn`, if any."""
    packets = getattr(conn._write_frame, "__self__", None)  # noqa: SLF001  # see `install`
    return packets if isinstance(packets, NoisePacketIO) else None


def remote_ipv6_address(muxed_conn: IMuxedConn) -> str:
    """Return ``/ip6/…/tcp/…`` for an open IPv6 connection, which libp2p omits; else ""."""
    socket = _socket_of(yamux_of(muxed_conn))
    if socket is None or socket.family != trio.socket.AF_INET6:
        return ""
    try:
        ip, port, *_ = socket.getpeername()
    except OSError:
        return ""
    return f"/ip6/{ip}/tcp/{port}"


def packet_counts(muxed_conn: IMuxedConn) -> PacketCounts:
    socket = _socket_of(yamux_of(muxed_conn))
    if sys.platform == "linux" and socket is not None:
        with suppress(OSError, struct.error):
            option = trio.socket.IPPROTO_TCP, trio.socket.TCP_INFO
            info = socket.getsockopt(*option, _TCP_INFO.size)
            resent, received, sent, spurious, out_of_order = _TCP_INFO.unpack(info)
            return PacketCounts(sent, resent, spurious, received, out_of_order)
    return PacketCounts()


def last_received_s(muxed_conn: IMuxedConn) -> float:
    """Return the trio time at which bytes last arrived, directly or through a relay."""
    packets = packets_of(yamux_of(muxed_conn))
    return -inf if packets is None else packets.last_received_s


def _raw_of(conn: Yamux) -> object:
    noise = getattr(conn.secured_conn, "conn", None)
    if not isinstance(noise, NoiseTransportReadWriter):
        return None
    return noise.read_writer.read_write_closer


def _socket_of(conn: Yamux) -> trio.socket.SocketType | None:
    raw = _raw_of(conn)
    if not isinstance(raw, RawConnection) or not isinstance(raw.stream, TrioTCPStream):
        return None
    return raw.stream.stream.socket
