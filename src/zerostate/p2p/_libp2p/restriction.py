"""Restriction of an invitee's connection to the group protocol.

libp2p serves gossip, the DHT and identify on every connection, without asking the
listener, and starts gossip and identify by itself when it is notified of one.
"""

from typing import TYPE_CHECKING, Final, cast

from libp2p.abc import IHost, IMuxedConn, INetConn, INetStream
from libp2p.host.ping import ID as PING_PROTOCOL
from libp2p.protocol_muxer.exceptions import MultiselectError
from libp2p.protocol_muxer.multiselect import Multiselect
from libp2p.protocol_muxer.multiselect_communicator import MultiselectCommunicator

from zerostate.ids import PeerId
from zerostate.p2p._libp2p.connection_tracker import ConnectionTracker
from zerostate.p2p._libp2p.failures import close_quietly
from zerostate.p2p.host import GROUP_PROTOCOL, HostListener

if TYPE_CHECKING:
    from libp2p.network.swarm import Swarm

_PROTOCOLS: Final = frozenset({GROUP_PROTOCOL, PING_PROTOCOL})
"""Without ping, the invitee's watchdog would close the connection."""


def enforce_restrictions(
    host: IHost, listener: HostListener, tracker: ConnectionTracker
) -> None:
    """Hide restricted peers from libp2p's services, and those services from them.

    Must be called after the listener's protocols are registered on `host`.
    """
    swarm = cast("Swarm", host.get_network())
    notify_all, serve_all = swarm.notify_connected, swarm.common_stream_handler
    handlers = host.get_mux().handlers
    offered = Multiselect({p: handlers[p] for p in handlers if p in _PROTOCOLS})

    def is_restricted(conn: IMuxedConn) -> bool:
        return listener.is_restricted(PeerId(str(conn.peer_id)))

    async def notify(conn: INetConn) -> None:
        if is_restricted(conn.muxed_conn):
            tracker.added(conn)
        else:
            await notify_all(conn)

    async def serve(stream: INetStream) -> None:
        if not is_restricted(stream.muxed_conn):
            await serve_all(stream)
            return
        try:
            protocol, handler = await offered.negotiate(MultiselectCommunicator(stream))
        except MultiselectError:
            protocol, handler = None, None
        if protocol is None or handler is None:
            await close_quietly(stream.reset)
            return
        stream.set_protocol(protocol)
        await handler(stream)

    swarm.notify_connected = notify  # type: ignore[method-assign]  # see the module
    swarm.set_stream_handler(serve)
