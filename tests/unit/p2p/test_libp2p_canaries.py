"""Undocumented behaviour of py-libp2p that `p2p/_libp2p` relies on.

A failure after a libp2p upgrade means that a patched method is no longer called, or is
called differently, and the patch must be adapted.
"""

import inspect

import pytest
import trio
from libp2p.host.basic_host import BasicHost
from libp2p.kad_dht.kad_dht import KadDHT
from libp2p.network.connection.swarm_connection import SwarmConn
from libp2p.network.swarm import Swarm
from libp2p.protocol_muxer import multiselect_client
from libp2p.pubsub.gossipsub import GossipSub
from libp2p.pubsub.pubsub import Pubsub
from libp2p.security.secure_session import SecureSession
from libp2p.stream_muxer.yamux.yamux import Yamux, YamuxStream
from libp2p.tools.anyio_service.trio_manager import TrioManager

from zerostate.p2p._libp2p.yamux import UnreadLimitError

CALLS = {
    # patched or overridden hook: (its caller in libp2p, the call)
    "frames are sent here": (YamuxStream.write, "self.conn._write_frame("),
    "bodies are read here": (Yamux.handle_incoming, "self._read_data_body("),
    "streams are locked here": (Yamux.handle_incoming, "with self.streams_lock:"),
    "reads send window updates here": (
        YamuxStream.read,
        "self._auto_tune_and_send_window_update(bytes_read=",
    ),
    "incoming connections come here": (Swarm, "self._handle_inbound_connection("),
    "all connections are added here": (Swarm, "await self.add_conn("),
    "services learn of connections here": (Swarm.add_conn, "self.notify_connected("),
    "connections are trimmed here": (Swarm, "self._trim_connections("),
    "streams are served here": (SwarmConn, "self.swarm.common_stream_handler("),
    "tasks of connections start here": (Swarm.add_conn, "self.manager.run_task("),
    "neighbours are read here": (Pubsub, "self.continuously_read_stream("),
    "neighbours are added here": (Pubsub, "self._handle_new_peer("),
    "neighbours are forgotten here": (Pubsub, "self._handle_dead_peer("),
    "subscriptions are announced here": (Pubsub.subscribe, "_build_announce_rpc("),
    "dropped messages are reported here": (GossipSub, "self._handle_dropped_rpc("),
    "notes are removed here": (GossipSub, "self._periodic_security_cleanup("),
    "copies are announced here": (GossipSub, "self._emit_idontwant_for_message("),
    "requests are limited here": (KadDHT, "self._inbound_limiter"),
}

SIGNATURES = {
    TrioManager.run_task: "self async_fn args daemon name _internal",
    YamuxStream._auto_tune_and_send_window_update: "self bytes_read",
    Yamux._read_data_body: "self length",
    Yamux._write_frame: "self data",
    Swarm.add_conn: "self muxed_conn direction",
    Swarm._handle_inbound_connection: "self read_write_closer maddr",
    Swarm._trim_connections: "self peer_id",
    SecureSession._drain: "self n",
}


@pytest.mark.parametrize("what", CALLS)
def test_libp2p_calls_patched_method(what):
    caller, call = CALLS[what]

    assert call in inspect.getsource(caller)


@pytest.mark.parametrize("method", SIGNATURES, ids=lambda method: method.__qualname__)
def test_patched_method_signature_is_unchanged(method):
    assert " ".join(inspect.signature(method).parameters) == SIGNATURES[method]


def test_yamux_closes_connection_on_too_slow_error():
    """`UnreadLimitError` relies on it."""
    assert issubclass(UnreadLimitError, trio.TooSlowError)
    assert "except trio.TooSlowError:" in inspect.getsource(Yamux.handle_incoming)


def test_unsupported_protocol_error_text_is_unchanged():
    """`open_stream` relies on it."""
    source = inspect.getsource(multiselect_client)

    assert "protocols not supported: tried" in source


def test_new_stream_dials_disconnected_peer():
    """`open_stream` checks the connection first because of it."""
    assert "self._network.new_stream(" in inspect.getsource(BasicHost.new_stream)
    assert "await self.dial_peer(" in inspect.getsource(Swarm.new_stream)
