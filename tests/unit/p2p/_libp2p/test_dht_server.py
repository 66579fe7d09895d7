"""`KadServer` stream limits, which keep one peer from blocking the DHT server."""

from types import SimpleNamespace

import trio
import trio.testing
from libp2p.network.stream.exceptions import StreamReset

from zerostate.p2p._libp2p.dht_server import (
    MAX_STREAMS,
    MAX_STREAMS_PER_PEER,
    SERVE_TIMEOUT_S,
    KadServer,
)


class Stream:
    """Minimal stub of a libp2p stream."""

    def __init__(self, peer, *, fails=False):
        self.muxed_conn = SimpleNamespace(peer_id=peer)
        self.served = False
        self.resets = 0
        self.fails = fails

    async def reset(self):
        self.resets += 1
        if self.fails:
            raise StreamReset


async def serve_forever(stream):
    stream.served = True
    await trio.sleep_forever()


async def serve_quickly(stream):
    stream.served = True


async def test_streams_are_limited_per_peer(autojump_clock):
    rejections = []
    server = KadServer(serve_forever, rejections.append)
    greedy = [Stream("greedy", fails=True) for _ in range(MAX_STREAMS_PER_PEER + 3)]
    modest = Stream("modest")
    async with trio.open_nursery() as nursery:
        for stream in [*greedy, modest]:
            nursery.start_soon(server.handle, stream)
        await trio.testing.wait_all_tasks_blocked()

        assert sum(stream.served for stream in greedy) == MAX_STREAMS_PER_PEER
        assert modest.served
        assert rejections == ["too_many"] * 3
        assert sum(stream.resets for stream in greedy) == 3
        nursery.cancel_scope.cancel()


async def test_streams_are_limited_in_total(autojump_clock):
    rejections = []
    server = KadServer(serve_forever, rejections.append)
    streams = [Stream(f"peer {number}") for number in range(MAX_STREAMS + 1)]
    async with trio.open_nursery() as nursery:
        for stream in streams:
            nursery.start_soon(server.handle, stream)
        await trio.testing.wait_all_tasks_blocked()
        assert sum(stream.served for stream in streams) == MAX_STREAMS
        nursery.cancel_scope.cancel()
    assert rejections == ["too_many"]


async def test_idle_stream_is_reset_and_frees_slot(autojump_clock):
    rejections = []
    server = KadServer(serve_forever, rejections.append)
    idle = Stream("idle")
    started = trio.current_time()
    await server.handle(idle)

    assert trio.current_time() - started == SERVE_TIMEOUT_S
    assert (idle.resets, rejections) == (1, ["too_slow"])
    assert not server._streams._held


async def test_completed_stream_is_not_reset(autojump_clock):
    rejections = []
    server = KadServer(serve_quickly, rejections.append)
    for _ in range(MAX_STREAMS_PER_PEER + 1):
        stream = Stream("peer")
        await server.handle(stream)
        assert (stream.served, stream.resets) == (True, 0)
    assert rejections == []
