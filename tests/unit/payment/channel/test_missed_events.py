"""Stale closes whose events are missing or late."""

import pytest

from kit.payment.chain_parties import WINDOW_S, MemoryWorld
from kit.payment.tower_parties import SIGNERS, TowerWorld
from kit.payment.towers import tower, until
from zerostate.errors import ChainError
from zerostate.payment.channel.maintenance import INSPECTIONS_PER_WINDOW
from zerostate.payment.contract import CosignedState
from zerostate.payment.watchtower.watcher import LAG_RETRY_DELAYS_S, OPEN_PER_TICK


def without_events(chain):
    """Simulate a lagging node."""
    chain.has_events = False


def with_refused_events(chain):
    """Simulate a provider that rejects all log queries."""

    def refuse(name):
        if name == "events":
            raise ChainError("block range is too large")

    chain.before = refuse


def with_events_too_late(chain):
    """Simulate a chain that grows faster than its events can be read."""
    chain.page_blocks = 1
    chain.blocks.pass_time(1)

    def grow(name):
        if name == "events":
            chain.blocks.mine()

    chain.before = grow


FAULTS = [without_events, with_refused_events, with_events_too_late]


@pytest.mark.parametrize("fault", FAULTS)
async def test_peer_challenges_stale_close_without_events(tmp_path, fault):
    world = MemoryWorld(tmp_path)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 700)
        await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))
        fault(pair.chains["payee"])
        async with pair.watching("payee"):
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
            pair.chains["payee"].has_events = True
            pair.chains["payee"].before = lambda _name: None
            await pair.travel(WINDOW_S + 1)
            await pair.until("payee", channel_id, "settled")

    assert world.wallet("payee") == 700


@pytest.mark.parametrize("fault", FAULTS)
async def test_watchtower_challenges_stale_close_without_events(tmp_path, fault):
    tower_world = TowerWorld()
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 7))
        await until(lambda: watchtower.watcher.counts.followed_block)
    await tower_world.close(terms, 1)
    fault(tower_world.tower)
    async with tower(tower_world, tmp_path):
        await until(lambda: tower_world.challenges == [7])


async def test_watchtower_inspects_each_channel_once_at_startup(tmp_path):
    tower_world = TowerWorld()
    terms = [await tower_world.open() for _ in range(2 * OPEN_PER_TICK + 1)]
    async with tower(tower_world, tmp_path) as watchtower:
        for channel_terms in terms:
            await watchtower.submit(SIGNERS.state(channel_terms, 7))
        await until(lambda: watchtower.watcher.counts.followed_block)
    requests = []
    tower_world.tower.before = requests.append
    async with tower(tower_world, tmp_path):
        await until(lambda: requests.count("channel") == len(terms))
        requests.clear()
        await until(lambda: requests.count("events") > 9)

    assert "channel" not in requests


async def test_watchtower_rereads_channel_when_node_lags_behind_event(
    tmp_path, mock_clock
):
    mock_clock.rate = 1.0
    tower_world = TowerWorld()
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 7))
        await until(lambda: watchtower.watcher.counts.followed_block)
        tower_world.tower.behind_blocks = 1
        await tower_world.close(terms, 1)
        newest = tower_world.blocks.newest.ref.number
        await until(lambda: watchtower.watcher.counts.followed_block == newest)
        calls = tower_world.calls
        await until(lambda: tower_world.calls > calls + 10)
        assert tower_world.challenges == []
        tower_world.tower.behind_blocks = 0
        mock_clock.jump(LAG_RETRY_DELAYS_S[0])
        await until(lambda: tower_world.challenges == [7])


async def test_open_channels_are_inspected_periodically(tmp_path, mock_clock):
    mock_clock.rate = 1.0
    world = MemoryWorld(tmp_path)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 700)
        payee, requests = pair.chains["payee"], []
        without_events(payee)
        payee.before = requests.append
        async with pair.watching("payee"):
            await pair.eventually(lambda: "channel" in requests)
            await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))
            mock_clock.jump(WINDOW_S / INSPECTIONS_PER_WINDOW)
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
