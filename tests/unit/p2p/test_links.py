"""Attribution of lost connections, in virtual time."""

import pytest
import trio

from zerostate.p2p import P2PConfig
from zerostate.p2p.links import Links
from zerostate.testing import FakeClock
from zerostate.testing.peers import open_memory_peers


@pytest.mark.parametrize("ping_interval_s", [1, 11])
async def test_links_blame_the_own_link_if_pings_fail_one_after_another(
    ping_interval_s, autojump_clock
):
    config = P2PConfig(health_interval_s=0, ping_interval_s=ping_interval_s)
    async with open_memory_peers(3, config=config, clock=FakeClock()) as (own, *others):
        links = Links(own.node, FakeClock())
        # Traffic postpones the next ping of one connection.
        await trio.sleep(0.8 * ping_interval_s)
        await own.node.health.check(others[0].peer_id)
        for each in others:
            each.host.freeze()
        for _ in range(40):
            links.observe()
            await trio.sleep(1)
        for each in others:
            each.host.thaw()

        assert links.is_offline
        assert all(links.to(each.peer_id).is_cut_off for each in others)


async def test_responsive_local_peer_does_not_hide_an_outage(autojump_clock):
    async with open_memory_peers(4, clock=FakeClock()) as (own, local, *others):
        own.node.access.local_peer = local.peer_id
        links = Links(own.node, FakeClock())
        for each in others:
            each.host.freeze()
        for _ in range(10):
            links.observe()
            await trio.sleep(1)
        for each in others:
            each.host.thaw()

        assert links.is_offline
