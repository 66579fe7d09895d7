"""Relay side of circuit relay v2, which forwards bytes between two peers.

This replaces libp2p's ``CircuitV2Protocol``, which reserves for the peer named in the
message instead of the sender, and resets a peer's other circuits when one ends.
"""

import logging
import math
from collections import Counter
from dataclasses import dataclass
from typing import Final, final

import trio
from libp2p.abc import IHost, INetConn, INetStream
from libp2p.peer.id import ID
from libp2p.relay.circuit_v2.pb.circuit_pb2 import HopMessage, Status, StopMessage
from libp2p.relay.circuit_v2.pb.circuit_pb2 import PeerId as PeerField
from libp2p.relay.circuit_v2.pb.circuit_pb2 import Reservation as ReservationField
from libp2p.relay.circuit_v2.resources import RelayLimits as VoucherLimits
from libp2p.relay.circuit_v2.resources import Reservation as Voucher
from libp2p.relay.circuit_v2.utils import write_delimited_msg

from zerostate.errors import P2PError, PeerUnreachableError, RelayRefusedError
from zerostate.ids import PeerId
from zerostate.p2p._libp2p.circuit import (
    STOP_PROTOCOL,
    exchange,
    limit_of,
    receive,
    reset_on_failure,
    status_name,
)
from zerostate.p2p._libp2p.connection_tracker import ConnectionTracker, path_of
from zerostate.p2p._libp2p.failures import (
    NETWORK_ERRORS,
    close_quietly,
    translate_errors,
)
from zerostate.p2p._libp2p.stream import open_stream
from zerostate.p2p.host import RelayLimits, RelayListener

FORWARD_BYTES: Final = 64 << 10

_logger: Final = logging.getLogger("zerostate.p2p")


class _RefusedError(RelayRefusedError):
    def __init__(self, status: Status.ValueType) -> None:
        super().__init__(status_name(status))
        self.status = status


@dataclass(frozen=True, slots=True)
class _Reservation:
    until: float
    """Expiry time on trio's clock."""

    connections: frozenset[INetConn]
    """Connections that back the reservation; it ends early once all are closed."""


@dataclass(slots=True, eq=False)
class _Circuit:
    peers: tuple[PeerId, PeerId]
    remaining_bytes: int
    forwarded_bytes: int = 0
    ended_by: str = "closed"

    def take(self, size_bytes: int) -> bool:
        """Charge `size_bytes` to the circuit; return False if that would exceed its limit."""
        if size_bytes > self.remaining_bytes:
            self.ended_by = "bytes_up"
            return False
        self.remaining_bytes -= size_bytes
        self.forwarded_bytes += size_bytes
        return True


@final
class HopService:
    def __init__(
        self,
        host: IHost,
        tracker: ConnectionTracker,
        listener: RelayListener,
        limits: RelayLimits,
        *,
        timeout_s: float,
    ) -> None:
        self._host = host
        self._tracker = tracker
        self._listener = listener
        self._limits = limits
        self._timeout_s = timeout_s
        self._reserved: dict[PeerId, _Reservation] = {}
        self._circuits: set[_Circuit] = set()

    async def serve(self, stream: INetStream) -> None:
        """Handle one request. If it opens a circuit, return when the circuit ends."""
        source = PeerId(str(stream.muxed_conn.peer_id))
        try:
            await self._process(stream, source)
        except (P2PError, trio.TooSlowError, *NETWORK_ERRORS) as exc:
            _logger.debug("relaying for %s ended: %s", source, exc)
            await close_quietly(stream.reset)

    async def _process(self, stream: INetStream, source: PeerId) -> None:
        with trio.fail_after(self._timeout_s):
            request = await receive(stream, HopMessage)
        try:
            if request.type == HopMessage.CONNECT:
                destination = PeerId(str(ID(request.peer.id)))
                await self._connect(stream, source, destination)
            else:
                await self._respond(stream, self._reserve(source, request.type))
        except _RefusedError as exc:
            self._listener.refused(source, str(exc))
            await self._respond(stream, _status(exc.status))

    def _reserve(self, source: PeerId, request_type: int) -> HopMessage:
        if request_type != HopMessage.RESERVE:
            raise _RefusedError(Status.UNEXPECTED_MESSAGE)
        self._check(source, source)
        for peer_id in [p for p in self._reserved if not self._has_reserved(p)]:
            del self._reserved[peer_id]
        has_capacity = len(self._reserved) < self._limits.max_reservations
        if source not in self._reserved and not has_capacity:
            raise _RefusedError(Status.RESERVATION_REFUSED)
        self._reserved[source] = _Reservation(
            until=trio.current_time() + self._limits.reservation_s,
            connections=self._tracker.conns(source),
        )
        self._listener.granted(source)
        response = _status(Status.OK, self._limits)
        response.reservation.CopyFrom(self._voucher(source))
        return response

    def _voucher(self, source: PeerId) -> ReservationField:
        limits = VoucherLimits(
            duration=int(self._limits.circuit_s),
            data=self._limits.circuit_bytes,
            max_circuit_conns=self._limits.max_circuits_per_peer,
            max_reservations=self._limits.max_reservations,
            reservation_ttl=math.ceil(self._limits.reservation_s),
        )
        voucher = Voucher(ID.from_string(source), limits, self._host)
        voucher.addrs = [address.to_bytes() for address in self._host.get_addrs()]
        return voucher.to_proto()

    def _check(self, source: PeerId, peer_id: PeerId) -> None:
        path = path_of(self._tracker.conns(source))
        is_direct = path is not None and path.relay is None
        # The specification forbids circuits over circuits.
        if not is_direct or not self._listener.relays_for(peer_id):
            raise _RefusedError(Status.PERMISSION_DENIED)

    def _has_reserved(self, peer_id: PeerId) -> bool:
        reservation = self._reserved.get(peer_id)
        return (
            reservation is not None
            and trio.current_time() < reservation.until
            and not reservation.connections.isdisjoint(self._tracker.conns(peer_id))
        )

    def _check_circuit(self, source: PeerId, destination: PeerId) -> None:
        self._check(source, source)
        self._check(source, destination)
        if not self._has_reserved(destination):
            raise _RefusedError(Status.NO_RESERVATION)
        used = Counter(peer for circuit in self._circuits for peer in circuit.peers)
        if (
            len(self._circuits) >= self._limits.max_circuits
            or max(used[source], used[destination])
            >= self._limits.max_circuits_per_peer
        ):
            raise _RefusedError(Status.RESOURCE_LIMIT_EXCEEDED)

    async def _connect(
        self, source_stream: INetStream, source: PeerId, destination: PeerId
    ) -> None:
        self._check_circuit(source, destination)
        circuit = _Circuit((source, destination), self._limits.circuit_bytes)
        self._circuits.add(circuit)
        try:
            destination_stream = await self._open_stop_stream(source, destination)
            try:
                await self._respond(
                    source_stream, _status(Status.OK, self._limits), closes=False
                )
                await self._forward(circuit, source_stream, destination_stream)
            finally:
                await close_quietly(destination_stream.reset)
                await close_quietly(source_stream.reset)
        except PeerUnreachableError as exc:
            _logger.info("cannot reach %s: %s", destination, exc)
            await self._respond(source_stream, _status(Status.CONNECTION_FAILED))
        finally:
            self._circuits.discard(circuit)

    async def _open_stop_stream(
        self, source: PeerId, destination: PeerId
    ) -> INetStream:
        request = StopMessage(
            type=StopMessage.CONNECT,
            peer=PeerField(id=ID.from_string(source).to_bytes()),
            limit=limit_of(self._limits),
        )
        with self._listener.forwarding(source, destination):
            with trio.move_on_after(self._timeout_s):
                destination_stream = await open_stream(
                    self._host, destination, STOP_PROTOCOL
                )
                async with reset_on_failure(destination_stream):
                    await exchange(destination_stream, request, StopMessage)
                return destination_stream
            raise PeerUnreachableError(f"{destination} did not respond in time")

    async def _forward(
        self,
        circuit: _Circuit,
        source_stream: INetStream,
        destination_stream: INetStream,
    ) -> None:
        async def pump(source: INetStream, sink: INetStream) -> None:
            try:
                while data := await source.read(FORWARD_BYTES):
                    if not circuit.take(len(data)):
                        break
                    await sink.write(data)
            except NETWORK_ERRORS as exc:
                _logger.debug("circuit endpoint disconnected: %r", exc)
            nursery.cancel_scope.cancel()

        with trio.move_on_after(self._limits.circuit_s) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(pump, source_stream, destination_stream)
                nursery.start_soon(pump, destination_stream, source_stream)
        reason = "time_up" if scope.cancelled_caught else circuit.ended_by
        self._listener.circuit_ended(circuit.forwarded_bytes, reason)

    async def _respond(
        self, stream: INetStream, response: HopMessage, *, closes: bool = True
    ) -> None:
        with trio.fail_after(self._timeout_s), translate_errors(PeerUnreachableError):
            await write_delimited_msg(stream, response)
            if closes:
                # Not a reset, which could overtake the response.
                await stream.close()


def _status(status: Status.ValueType, limits: RelayLimits | None = None) -> HopMessage:
    response = HopMessage(type=HopMessage.STATUS, status=status)
    if limits is not None:
        response.limit.CopyFrom(limit_of(limits))
    return response
