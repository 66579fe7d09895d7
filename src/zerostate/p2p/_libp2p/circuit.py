"""Message helpers for libp2p circuit relay v2."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, TypeVar

import trio
from google.protobuf.message import DecodeError, Message
from libp2p.abc import INetStream
from libp2p.connection_types import ConnectionType
from libp2p.custom_types import TProtocol
from libp2p.network.connection.raw_connection import RawConnection
from libp2p.relay.circuit_v2.pb.circuit_pb2 import (
    HopMessage,
    Limit,
    Status,
    StopMessage,
)
from libp2p.relay.circuit_v2.utils import read_delimited_msg, write_delimited_msg
from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types
from typing_extensions import override

from zerostate.errors import PeerUnreachableError, RelayRefusedError
from zerostate.p2p._libp2p.failures import close_quietly, translate_errors
from zerostate.p2p._libp2p.stream_writer import send_frame_now
from zerostate.p2p._libp2p.yamux import yamux_stream
from zerostate.p2p.host import CircuitUsage, RelayLimits

HOP_PROTOCOL: Final = TProtocol("/libp2p/circuit/relay/0.2.0/hop")
"""Protocol between a peer and a relay."""

STOP_PROTOCOL: Final = TProtocol("/libp2p/circuit/relay/0.2.0/stop")
"""Protocol between a relay and the destination peer."""

_CAUSES: Final = {
    Status.RESERVATION_REFUSED: "the relay is at its limit of reservations"
    " (p2p.relay_max_reservations)",
    Status.RESOURCE_LIMIT_EXCEEDED: "the relay is at its limit of connections"
    " (p2p.relay_max_circuits or p2p.relay_max_circuits_per_peer)",
    Status.NO_RESERVATION: "the peer is not connected to the relay, or has no"
    " reservation there",
}

_Received = TypeVar("_Received", HopMessage, StopMessage)


async def exchange(
    stream: INetStream, message: Message, reply: type[_Received]
) -> _Received:
    """Send a request and return the reply if its status is OK.

    Raises:
        RelayRefusedError: The status is not OK.
        PeerUnreachableError: The stream broke, or the reply is malformed.
    """
    with translate_errors(PeerUnreachableError):
        await write_delimited_msg(stream, message)
    response = await receive(stream, reply)
    if response.status != Status.OK:
        cause = _CAUSES.get(response.status)
        raise RelayRefusedError(
            f"relay request failed with status {status_name(response.status)}"
            + (f": {cause}" if cause else "")
        )
    return response


async def receive(stream: INetStream, kind: type[_Received]) -> _Received:
    """Return the next message on `stream`, at most 64 KiB.

    Raises:
        PeerUnreachableError: The stream broke, or the message is malformed.
    """
    try:
        with translate_errors(PeerUnreachableError):
            return await read_delimited_msg(stream, kind)
    except (DecodeError, ValueError) as exc:
        raise PeerUnreachableError(f"invalid circuit relay v2 message: {exc}") from exc


def status_name(status: int) -> str:
    names: dict[int, str] = {value: name for name, value in Status.items()}
    return names.get(status, str(status)).lower()


def limit_of(limits: RelayLimits) -> Limit:
    return Limit(duration=int(limits.circuit_s), data=limits.circuit_bytes)


class RelayedConnection(RawConnection):
    """A raw, not yet encrypted connection through a relay that records its `usage`."""

    def __init__(
        self, stream: INetStream, usage: CircuitUsage, *, initiator: bool
    ) -> None:
        super().__init__(
            stream,
            initiator=initiator,
            connection_type=ConnectionType.RELAYED,
            addresses=[Multiaddr(f"/p2p/{usage.relay}/p2p-circuit")],
        )
        self._usage = usage
        self._yamux = yamux_stream(stream)
        self._opened_s = trio.current_time()

    @override
    async def read(self, n: int | None = None) -> bytes:
        data = await super().read(n)
        self._record(len(data))
        return data

    @override
    async def write(self, data: bytes) -> None:
        self._record(len(data))
        await super().write(data)

    def write_now(self, data: bytes) -> int:
        """See `zerostate.p2p._libp2p.transports.Transport`."""
        if not send_frame_now(self._yamux, data):
            return 0
        self._record(len(data))
        return len(data)

    def _record(self, size_bytes: int) -> None:
        self._usage.used_bytes += size_bytes
        self._usage.used_s = trio.current_time() - self._opened_s


@asynccontextmanager
async def reset_on_failure(stream: INetStream) -> AsyncIterator[None]:
    """Reset `stream` if the block fails or is cancelled."""
    try:
        yield
    except BaseException:
        await close_quietly(stream.reset)
        raise
