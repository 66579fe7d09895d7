"""Channel synchronisation when a counterparty reconnects."""

from contextlib import asynccontextmanager

import pytest
import trio

from zerostate.errors import PeerLostError
from zerostate.node.channels import MAX_CONCURRENT, ChannelSynchroniser


class Channels:
    """Records synchronisations, each of which takes one second."""

    def __init__(self):
        self.started = []
        self.done = []
        self.error = None

    async def synchronise(self, peer_id):
        self.started.append(peer_id)
        await trio.sleep(1)
        if self.error is not None:
            raise self.error
        self.done.append(peer_id)


@asynccontextmanager
async def running(channels, counterparts):
    reconnections = ChannelSynchroniser(channels.synchronise, counterparts.__contains__)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reconnections.run)
        yield reconnections
        nursery.cancel_scope.cancel()


async def test_only_counterparties_are_synchronised(autojump_clock):
    channels = Channels()
    async with running(channels, {"a", "b"}) as reconnections:
        for peer_id in ("a", "stranger", "b"):
            reconnections.arrived(peer_id)
        await trio.sleep(1.5)

    assert sorted(channels.done) == ["a", "b"]


async def test_queued_reconnections_are_coalesced(autojump_clock):
    channels = Channels()
    async with running(channels, {"a"}) as reconnections:
        reconnections.arrived("a")
        reconnections.arrived("a")
        await trio.sleep(1.5)
        assert channels.done == ["a"]
        reconnections.arrived("a")
        await trio.sleep(1.5)

    assert channels.done == ["a", "a"]


async def test_reconnection_during_sync_triggers_another_sync(autojump_clock):
    channels = Channels()
    async with running(channels, {"a"}) as reconnections:
        reconnections.arrived("a")
        await trio.sleep(0.5)
        reconnections.arrived("a")
        await trio.sleep(2)

    assert channels.done == ["a", "a"]


async def test_concurrent_synchronisations_are_limited(autojump_clock):
    channels = Channels()
    peers = [str(number) for number in range(2 * MAX_CONCURRENT)]
    async with running(channels, set(peers)) as reconnections:
        for peer_id in peers:
            reconnections.arrived(peer_id)
        await trio.sleep(0.5)
        assert sorted(channels.started) == peers[:MAX_CONCURRENT]
        await trio.sleep(2)

    assert sorted(channels.done) == peers


@pytest.mark.parametrize("error", [PeerLostError("gone"), RuntimeError("a bug")])
async def test_failed_sync_is_logged_and_counted(autojump_clock, caplog, error):
    channels = Channels()
    channels.error = error
    async with running(channels, {"a", "b"}) as reconnections:
        reconnections.arrived("a")
        await trio.sleep(1.5)
        assert reconnections.failed == 1
        assert "failed to synchronise channels with a" in caplog.text
        channels.error = None
        reconnections.arrived("b")
        await trio.sleep(1.5)

    assert channels.done == ["b"]
