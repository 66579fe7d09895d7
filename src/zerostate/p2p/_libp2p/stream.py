"""`zerostate.p2p.host.Stream` implementation on py-libp2p."""

from functools import partial
from typing import TYPE_CHECKING, Final, cast, final

from libp2p.abc import IHost, INetStream
from libp2p.custom_types import TProtocol
from libp2p.peer.id import ID

from zerostate.errors import (
    PeerLostError,
    PeerUnreachableError,
    ProtocolNotSpokenError,
)
from zerostate.ids import PeerId
from zerostate.p2p._libp2p.failures import close_quietly, translate_errors
from zerostate.p2p._libp2p.stream_writer import send_frame_now, write_directly
from zerostate.p2p._libp2p.yamux import reduce_window_updates, yamux_stream

if TYPE_CHECKING:
    from libp2p.network.swarm import Swarm

_ALL_AVAILABLE: Final = 2**31
"""Read size that makes Yamux return all buffered bytes, waiting for at least one.

With -1, it would keep appending for as long as the sender keeps up, in quadratic time.
"""


@final
class Libp2pStream:
    """A stream that reads ahead by at most one Yamux window.

    Reads and writes bypass libp2p's wrapper, which takes a lock per call to track state
    that Yamux already has. That costs one event loop iteration per call, or four per
    request.
    """

    def __init__(self, stream: INetStream) -> None:
        self._stream = stream
        self._yamux = yamux_stream(stream)
        self._ahead = bytearray()
        self.remote: Final = PeerId(str(stream.muxed_conn.peer_id))

    @property
    def ahead_bytes(self) -> int:
        return len(self._ahead)

    async def read_exactly(self, size_bytes: int) -> bytes:
        # libp2p's read_exactly fails after 100 short reads, which is a few MiB.
        ahead = self._ahead
        if len(ahead) < size_bytes:
            with translate_errors(self._lost):
                while len(ahead) < size_bytes:
                    part = await self._yamux.read(_ALL_AVAILABLE)
                    if not part:
                        raise PeerLostError(f"{self.remote} closed the stream")
                    ahead += part
        with memoryview(ahead) as view:
            data = bytes(view[:size_bytes])
        del ahead[:size_bytes]
        return data

    def write_now(self, data: bytes) -> bool:
        """Send `data` without blocking; return False if the write would block."""
        return send_frame_now(self._yamux, data)

    async def write(self, data: bytes) -> None:
        with translate_errors(self._lost):
            await self._yamux.write(data)

    async def aclose(self) -> None:
        """Reset the stream, so that neither peer waits for the other."""
        await close_quietly(self._stream.reset)

    def _lost(self, reason: str) -> PeerLostError:
        return PeerLostError(f"stream to {self.remote} failed: {reason}")


async def open_stream(host: IHost, peer_id: PeerId, protocol: str) -> INetStream:
    """Open a stream to a connected peer; never dials. The caller sets the deadline.

    Raises:
        ProtocolNotSpokenError: The peer does not support `protocol`.
        PeerUnreachableError: Not connected, or the connection broke.
    """
    remote = ID.from_string(peer_id)
    # The swarm notices a lost connection 0.2 s before it reports it. `new_stream` would
    # dial the peer in that case.
    if not cast("Swarm", host.get_network()).get_connections(remote):
        raise PeerUnreachableError(f"{peer_id} is not connected")
    with translate_errors(partial(_no_stream, peer_id)):
        stream = await host.new_stream(remote, [TProtocol(protocol)])
    reduce_window_updates(yamux_stream(stream))
    write_directly(yamux_stream(stream))
    return stream


def _no_stream(peer_id: PeerId, reason: str) -> PeerUnreachableError:
    message = f"cannot open a stream to {peer_id}: {reason}"
    # libp2p's ProtocolNotSupportedError is not propagated: multiselect flattens it into
    # a message (protocol_muxer/multiselect_client.py).
    if "protocols not supported: tried" in reason:
        return ProtocolNotSpokenError(message)
    return PeerUnreachableError(message)
