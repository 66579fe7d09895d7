"""Connection admission control, replacing libp2p's limits.

libp2p 0.8.1 rejects all connections once it has accepted ``max_connections``, even if
they have since closed, because an accepted connection holds its slot and task until the
host stops (``Swarm._handle_inbound_connection``). It also closes one of two connections
to a peer, with its streams, when a third is opened.
"""

import logging
from collections import Counter
from typing import TYPE_CHECKING, Final, final

import trio
from libp2p.abc import IMuxedConn, INetConn, IRawConnection
from libp2p.io.abc import ReadWriteCloser
from libp2p.network.config import RetryConfig
from libp2p.network.connection.raw_connection import RawConnection
from libp2p.network.exceptions import SwarmException
from libp2p.peer.id import ID

from zerostate.ids import PeerId
from zerostate.p2p._libp2p.failures import END_TIMEOUT_S, NETWORK_ERRORS, close_quietly
from zerostate.p2p._libp2p.packets import send_directly
from zerostate.p2p._libp2p.yamux import UnreadLimit
from zerostate.p2p.host import HostListener, PendingConnection

if TYPE_CHECKING:
    from libp2p.network.connection.swarm_connection import SwarmConn
    from libp2p.network.swarm import Swarm
    from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types

_logger: Final = logging.getLogger("zerostate.p2p")


class NotAdmittedError(SwarmException):
    """The local listener did not admit the connection."""


@final
class ConnectionGate:
    """Connection gate that consults the listener and counts pending handshakes."""

    def __init__(
        self,
        swarm: "Swarm",
        listener: HostListener,
        unread: UnreadLimit,
        *,
        handshake_timeout_s: float,
    ) -> None:
        self._swarm = swarm
        self._listener = listener
        self._unread = unread
        self._handshake_timeout_s = handshake_timeout_s
        self._handshakes = 0
        self._being_added: Counter[ID] = Counter()
        self._add_conn = swarm.add_conn
        swarm.add_conn = self._admit  # type: ignore[method-assign]  # see the module
        swarm._handle_inbound_connection = self._accept  # type: ignore[method-assign]  # noqa: SLF001  # see the module
        # Retries are left to the caller.
        swarm.retry_config = RetryConfig(max_retries=0)
        swarm._trim_connections = _keep_all  # type: ignore[method-assign]  # noqa: SLF001  # see the module

    async def _accept(
        self, read_write_closer: ReadWriteCloser, maddr: "Multiaddr"
    ) -> None:
        _logger.debug("incoming connection at %s", maddr)
        others = self._open() + self._being_added.total() + self._handshakes
        pending = PendingConnection(None, inbound=True, others=others, others_of_peer=0)
        if not self._listener.admits(pending):
            await read_write_closer.close()
            return
        try:
            conn = await self.upgrade_inbound(
                RawConnection(read_write_closer, initiator=False)
            )
        except NETWORK_ERRORS as exc:
            _logger.debug("an incoming connection failed: %r", exc)
            return
        # trio closes the socket when this returns.
        await conn.event_closed.wait()
        await trio.sleep(END_TIMEOUT_S)

    async def upgrade_inbound(
        self, raw: IRawConnection, expected: ID | None = None
    ) -> "SwarmConn":
        """Encrypt, multiplex and register a connection that the remote peer opened.

        Args:
            raw: The connection; closed if this fails.
            expected: The id that the peer must prove; None for any.

        Raises:
            SwarmException: The handshake timed out, the peer id did not match, or the
                connection was not admitted. Other libp2p exceptions propagate.
        """
        try:
            with trio.fail_after(self._handshake_timeout_s):
                self._handshakes += 1
                try:
                    muxed = await self._secure(raw, expected)
                finally:
                    self._handshakes -= 1
                return await self._admit(muxed, "inbound")
        except BaseException as exc:
            await close_quietly(raw.close)
            if isinstance(exc, trio.TooSlowError):
                raise SwarmException("handshake timed out") from exc
            raise

    async def _secure(self, raw: IRawConnection, expected: ID | None) -> IMuxedConn:
        upgrader = self._swarm.upgrader
        secured = await upgrader.upgrade_security(raw, False)
        remote = secured.get_remote_peer()
        if expected not in (None, remote):
            raise SwarmException(f"peer id mismatch: expected {expected}, got {remote}")
        return await upgrader.upgrade_connection(secured, remote)

    async def _admit(
        self, muxed_conn: IMuxedConn, direction: str = "unknown"
    ) -> "SwarmConn":
        remote = muxed_conn.peer_id
        pending = PendingConnection(
            PeerId(str(remote)),
            inbound=direction == "inbound",
            others=self._open() + self._being_added.total(),
            others_of_peer=self._open(remote) + self._being_added[remote],
        )
        if not self._listener.admits(pending):
            with trio.move_on_after(END_TIMEOUT_S):
                await muxed_conn.close()
            raise NotAdmittedError(f"connection with {remote} was not admitted")
        send_directly(muxed_conn)
        self._unread.watch(muxed_conn)
        self._being_added[remote] += 1
        try:
            return await self._add_conn(muxed_conn, direction)
        finally:
            self._being_added[remote] -= 1
            if not self._being_added[remote]:
                del self._being_added[remote]

    def _open(self, remote: ID | None = None) -> int:
        conns: list[INetConn] = self._swarm.get_connections(remote)
        return sum(not conn.is_closed for conn in conns)


def _keep_all(peer_id: ID) -> None:
    """Disable libp2p's connection trimming; the listener has admitted every connection."""
    del peer_id
