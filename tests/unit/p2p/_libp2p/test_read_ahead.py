"""Reads of a stream whose sender refills the buffer at every window update."""

from types import SimpleNamespace

import trio
from libp2p.stream_muxer.yamux.yamux import Yamux, YamuxStream

from zerostate.p2p._libp2p.stream import Libp2pStream


async def test_read_returns_without_following_a_fast_sender():
    conn = Yamux(SimpleNamespace(is_initiator=True), "peer")
    muxed = conn.streams[1] = YamuxStream(1, conn, is_initiator=True)
    conn.stream_buffers[1], conn.stream_events[1] = bytearray(b"ab"), trio.Event()
    refills = [b"cd"] * 100

    async def refill(**_counts):
        conn.stream_buffers[1] += refills.pop() if refills else b""

    muxed._auto_tune_and_send_window_update = refill
    stream = Libp2pStream(SimpleNamespace(muxed_stream=muxed, muxed_conn=conn))

    assert await stream.read_exactly(3) == b"abc"
    assert stream.ahead_bytes == 1
