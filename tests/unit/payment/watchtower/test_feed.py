"""Peers that submit their states to a watchtower, on an in-memory chain."""

from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.payment.chain_parties import FUNDS, WINDOW_S, MemoryWorld
from kit.payment.memory_chain import CONTRACT, MemoryChain
from kit.processes.held_ports import held_ports
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import EthKey
from zerostate.payment import PaymentConfig, PaymentTracer
from zerostate.payment.contract import CosignedState
from zerostate.payment.watchtower.app import open_tower
from zerostate.payment.watchtower.config import WatchtowerConfig
from zerostate.units import Minor

KEY = EthKey(b"\x41" * 32)


@pytest.fixture
def world(tmp_path):
    world = MemoryWorld(tmp_path)
    world.blocks.fund(KEY.address, FUNDS)
    return world


@pytest.fixture
def port():
    with held_ports(1) as [port]:
        yield port


@asynccontextmanager
async def tower(world, port):
    (world.directory / "tower").mkdir(exist_ok=True)
    config = WatchtowerConfig(
        data_dir=world.directory / "tower",
        chain={"url": f"http://{UNREACHABLE_ADDRESS}", "contract": CONTRACT},
        listen=f"127.0.0.1:{port}",
        poll_s=0.01,
    )
    chain = MemoryChain(world.blocks, KEY.address)
    async with open_tower(config, chain, PaymentTracer()):
        yield


def towers(port):
    return {"watchtowers": (f"http://127.0.0.1:{port}",)}


async def close_stale_and_settle(world, pair, channel_id, nonce):
    """Close with state 0 while the payee is offline, await the challenge, and settle."""
    chain = pair.chains["payer"]
    await chain.start_close(channel_id, CosignedState.known(0, Minor(0)))
    await pair.eventually(lambda: world.on_chain(channel_id).nonce == nonce)
    await world.travel(WINDOW_S + 1)
    await chain.settle(channel_id)


async def test_watchtower_protects_offline_payee(world, port):
    async with tower(world, port), world.started(**towers(port)) as pair:
        channel_id = await pair.open(1000)
        for _ in range(3):
            await pair.pay(channel_id, 100)
        (counts,) = pair.payee.handed_in
        async with pair.watching("payee"):
            await pair.eventually(lambda: counts.submitted == 1)
            await pair.pay(channel_id, 100)
            await pair.eventually(lambda: counts.submitted == 2)
        await close_stale_and_settle(world, pair, channel_id, 4)

    assert world.claimable("payee") == 400
    assert counts.refused == {}


async def test_payments_continue_while_watchtower_is_down_and_are_submitted_later(
    world, port
):
    async with world.started(**towers(port)) as pair:
        channel_id = await pair.open(1000)
        async with pair.watching("payee"):
            await pair.pay(channel_id, 100)
            (counts,) = pair.payee.handed_in
            await pair.eventually(lambda: counts.failures)
            assert (await pair.pay(channel_id, 100)).nonce == 2
    async with tower(world, port), world.started(**towers(port)) as pair:
        async with pair.watching("payee"):
            (counts,) = pair.payee.handed_in
            await pair.eventually(lambda: counts.submitted)
        await close_stale_and_settle(world, pair, channel_id, 2)

    assert world.claimable("payee") == 200


async def test_unpaid_and_settled_channels_are_not_submitted(world, port):
    async with tower(world, port), world.started(**towers(port)) as pair:
        (counts,) = pair.payee.handed_in
        unpaid, settled = await pair.open(1000), None
        async with pair.watching():
            settled = await pair.open(5000)
            await pair.pay(settled, 100)
            await pair.eventually(lambda: counts.submitted == 1)
            await pair.payer.close(settled)
            await pair.until("payee", settled, "settled")
    async with tower(world, port), world.started(**towers(port)) as pair:
        (counts,) = pair.payee.handed_in
        async with pair.watching("payee"):
            await pair.pay(unpaid, 50)
            await pair.eventually(lambda: counts.submitted == 1)

        assert (counts.refused, counts.dropped) == ({}, 0)


@pytest.mark.parametrize(
    ("urls", "problem"),
    [
        (["http://tower.example"], "use https"),
        ([f"http://{UNREACHABLE_ADDRESS}"] * 2, "duplicate URL"),
        ([f"http://127.0.0.1:{port}" for port in range(1, 10)], "at most 8"),
    ],
)
def test_invalid_watchtower_urls_are_rejected(tmp_path, urls, problem):
    with pytest.raises(ConfigError, match=f"payment.watchtowers: .*{problem}"):
        PaymentConfig(data_dir=tmp_path, watchtowers=tuple(urls))


async def test_nothing_is_submitted_without_watchtowers(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        async with pair.watching():
            await pair.pay(channel_id, 100)
            await trio.testing.wait_all_tasks_blocked()

        assert pair.payee.handed_in == ()
