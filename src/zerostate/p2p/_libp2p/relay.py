"""Client side of circuit relay v2: reservations, and outbound and inbound circuits.

This replaces libp2p's ``CircuitV2Transport``, which hides the relay's rejection status,
tries circuits that were not requested, and accepts circuits from any peer, with the
local peer as the relay.
"""

import logging
import time
from typing import TYPE_CHECKING, Final, cast, final

import trio
from cachetools import FIFOCache
from libp2p.abc import IHost, INetConn, INetStream
from libp2p.peer.id import ID
from libp2p.relay.circuit_v2.pb.circuit_pb2 import (
    HopMessage,
    Limit,
    Status,
    StopMessage,
)
from libp2p.relay.circuit_v2.pb.circuit_pb2 import PeerId as PeerField
from libp2p.relay.circuit_v2.utils import write_delimited_msg

from zerostate.errors import P2PError, PeerUnreachableError
from zerostate.ids import PeerId
from zerostate.p2p._libp2p.circuit import (
    HOP_PROTOCOL,
    STOP_PROTOCOL,
    RelayedConnection,
    exchange,
    receive,
    reset_on_failure,
)
from zerostate.p2p._libp2p.connection_tracker import ConnectionTracker
from zerostate.p2p._libp2p.failures import (
    NETWORK_ERRORS,
    close_quietly,
    translate_errors,
)
from zerostate.p2p._libp2p.gate import ConnectionGate
from zerostate.p2p._libp2p.hop import HopService
from zerostate.p2p._libp2p.stream import open_stream
from zerostate.p2p.address import PeerAddress
from zerostate.p2p.background import run_clean
from zerostate.p2p.host import CircuitUsage, RelayLimits, RelayListener

if TYPE_CHECKING:
    from libp2p.network.connection.swarm_connection import SwarmConn
    from libp2p.network.swarm import Swarm

MIN_RESERVATION_S: Final = 1.0
"""Lower clamp for a reservation's duration; the relay reports expiry by its own clock."""

MAX_RESERVATION_S: Final = 24 * 3600.0

MAX_TRACKED_CIRCUITS: Final = 4096
"""Maximum peers whose latest circuit is tracked: the largest ``max_connections``."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Libp2pRelays:
    def __init__(
        self,
        host: IHost,
        gate: ConnectionGate,
        tracker: ConnectionTracker,
        *,
        timeout_s: float,
    ) -> None:
        self._host = host
        self._swarm = cast("Swarm", host.get_network())
        self._gate = gate
        self._tracker = tracker
        self._timeout_s = timeout_s
        self._listener: RelayListener | None = None
        self._reserved_until: dict[PeerId, float] = {}
        self.circuits: Final[FIFOCache[PeerId, CircuitUsage]] = FIFOCache(
            MAX_TRACKED_CIRCUITS
        )

    def start(self, listener: RelayListener, limits: RelayLimits | None) -> None:
        """Start accepting circuits and, if `limits` is set, relaying for other peers."""
        self._listener = listener
        self._host.set_stream_handler(STOP_PROTOCOL, self._handle_stop_stream)
        if limits is not None:
            service = HopService(
                self._host,
                self._tracker,
                listener,
                limits,
                timeout_s=self._timeout_s,
            )
            self._host.set_stream_handler(HOP_PROTOCOL, service.serve)

    async def reserve(self, relay: PeerId) -> float:
        with trio.move_on_after(self._timeout_s):
            stream = await open_stream(self._host, relay, HOP_PROTOCOL)
            try:
                response = await exchange(
                    stream, HopMessage(type=HopMessage.RESERVE), HopMessage
                )
            finally:
                await close_quietly(stream.reset)
            remaining_s = response.reservation.expire - time.time()
            duration_s = min(max(remaining_s, MIN_RESERVATION_S), MAX_RESERVATION_S)
            self._reserved_until[relay] = trio.current_time() + duration_s
            return duration_s
        raise PeerUnreachableError(f"relay {relay} did not respond in time")

    async def dial(self, address: PeerAddress, relay: PeerId) -> INetConn:
        """Dial a peer through a connected relay; `Dialler` sets the deadline.

        Raises:
            RelayRefusedError: The relay cannot reach the peer, or is full.
            PeerUnreachableError: The relay or the peer did not respond correctly.
        """
        remote = ID.from_string(address.peer_id)
        stream = await open_stream(self._host, relay, HOP_PROTOCOL)
        async with reset_on_failure(stream):
            request = HopMessage(
                type=HopMessage.CONNECT, peer=PeerField(id=remote.to_bytes())
            )
            response = await exchange(stream, request, HopMessage)
            usage = self._track(address.peer_id, relay, response.limit)
            raw = RelayedConnection(stream, usage, initiator=True)
            with translate_errors(PeerUnreachableError):
                return await self._swarm.upgrade_outbound_raw_conn(raw, remote)

    async def _handle_stop_stream(self, stream: INetStream) -> None:
        relay = PeerId(str(stream.muxed_conn.peer_id))
        try:
            conn = await self._accept(stream, relay)
        except (P2PError, trio.TooSlowError, *NETWORK_ERRORS) as exc:
            _logger.debug("no connection through %s: %s", relay, exc)
            await close_quietly(stream.reset)
        else:
            await conn.event_closed.wait()

    async def _accept(self, stream: INetStream, relay: PeerId) -> "SwarmConn":
        with trio.fail_after(self._timeout_s):
            request = await receive(stream, StopMessage)
            if request.type != StopMessage.CONNECT or not self._has_reservation(relay):
                rejection = StopMessage(
                    type=StopMessage.STATUS, status=Status.PERMISSION_DENIED
                )
                await write_delimited_msg(stream, rejection)
                await stream.close()
                raise PeerUnreachableError("this peer has no reservation at the relay")
            source = ID(request.peer.id)
            with self._listening.accepting(relay, PeerId(str(source))):
                accepted = StopMessage(type=StopMessage.STATUS, status=Status.OK)
                usage = self._track(PeerId(str(source)), relay, request.limit)
                raw = RelayedConnection(stream, usage, initiator=False)
                with translate_errors(PeerUnreachableError):
                    await write_delimited_msg(stream, accepted)
                    # libp2p starts the connection's tasks in here; see `Dialler`.
                    return await run_clean(self._gate.upgrade_inbound, raw, source)

    def _track(self, peer_id: PeerId, relay: PeerId, limit: Limit) -> CircuitUsage:
        usage = self.circuits[peer_id] = CircuitUsage(relay, limit.duration, limit.data)
        return usage

    def _has_reservation(self, relay: PeerId) -> bool:
        until = self._reserved_until.get(relay, 0.0)
        return trio.current_time() < until and relay in self._tracker.peers()

    @property
    def _listening(self) -> RelayListener:
        if self._listener is None:
            raise RuntimeError("start() was not called")
        return self._listener
