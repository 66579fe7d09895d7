"""Settlement when a party cannot claim its share yet."""

import pytest
import trio

from kit.payment.chain_parties import MemoryWorld
from zerostate.errors import InsufficientGasError
from zerostate.payment.channel import watcher
from zerostate.payment.channel.settlement import Settler, _any_unclaimed
from zerostate.payment.store.payment_store import PaymentStore


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


@pytest.fixture
def without_reorg_checks(monkeypatch):
    """Disable the checks for reorgs, whose claims would hide a missing retry."""
    monkeypatch.setattr(watcher, "RECHECK_TICKS", 10**9)


def without_gas(chain):
    """Make claims on `chain` fail, and return the list of failed calls."""
    failed = []

    def before(name: str) -> None:
        if name == "claim":
            failed.append(name)
            raise InsufficientGasError("no money for gas")

    chain.before = before
    return failed


def settlements(pair):
    return [s for s in pair.spans.spans if s.name == "payment.channel.settle"]


async def test_channel_is_settled_even_if_claim_fails(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.close(channel_id)
        pair.spans.clear()
        failed = without_gas(pair.chains["payee"])
        async with pair.watching("payee"):
            await pair.until("payee", channel_id, "settled")
            await pair.eventually(lambda: len(failed) >= 1)

        (settled,) = settlements(pair)
        assert settled.attributes["channel.id"] == channel_id
        view = await pair.view("payee", channel_id)
        assert view.settlement.claimed == 0


@pytest.mark.usefixtures("without_reorg_checks")
async def test_failed_claim_is_retried_if_a_check_precedes_its_record(
    world, monkeypatch
):
    save = Settler._save

    async def check_then_save(settler, *arguments):
        await settler.claim_outstanding()
        await save(settler, *arguments)

    monkeypatch.setattr(watcher, "CLAIM_TICKS", 2)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.close(channel_id)
        monkeypatch.setattr(Settler, "_save", check_then_save)
        without_gas(pair.chains["payee"])
        async with pair.watching("payee"):
            await pair.until("payee", channel_id, "settled")
            pair.chains["payee"].before = lambda _name: None
            await pair.eventually(lambda: not world.claimable("payee"))

        assert world.wallet("payee") == 250


@pytest.mark.usefixtures("without_reorg_checks")
async def test_failed_claim_is_retried_if_it_is_recorded_during_a_check(
    world, monkeypatch
):
    read, checked, recorded = PaymentStore.read, trio.Event(), trio.Event()

    async def delay_check(store, query):
        result = await read(store, query)
        if query is _any_unclaimed and not recorded.is_set():
            checked.set()
            await recorded.wait()
        return result

    monkeypatch.setattr(watcher, "CLAIM_TICKS", 10**9)  # only the first tick checks
    monkeypatch.setattr(PaymentStore, "read", delay_check)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        without_gas(pair.chains["payee"])
        async with pair.watching("payee"):
            await checked.wait()
            await pair.payer.close(channel_id)
            await pair.eventually(lambda: len(settlements(pair)) == 2)
            pair.chains["payee"].before = lambda _name: None
            recorded.set()
            monkeypatch.setattr(watcher, "CLAIM_TICKS", 2)
            await pair.eventually(lambda: not world.claimable("payee"))

        assert world.wallet("payee") == 250


@pytest.mark.usefixtures("without_reorg_checks")
async def test_failed_claim_is_retried_until_it_succeeds(world, monkeypatch):
    monkeypatch.setattr(watcher, "CLAIM_TICKS", 2)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.close(channel_id)
        failed = without_gas(pair.chains["payee"])
        async with pair.watching("payee"):
            await pair.eventually(lambda: len(failed) >= 5)
            pair.chains["payee"].before = lambda _name: None
            await pair.eventually(lambda: not world.claimable("payee"))

        assert world.wallet("payee") == 250


@pytest.mark.usefixtures("without_reorg_checks")
async def test_failed_claim_is_retried_after_restart(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.close(channel_id)
        without_gas(pair.chains["payee"])
        async with pair.watching("payee"):
            await pair.until("payee", channel_id, "settled")
    async with world.started() as pair:
        pair.spans.clear()
        pair.chains["payee"].before = lambda _name: None
        assert world.claimable("payee") == 250
        async with pair.watching("payee"):
            await pair.eventually(lambda: not world.claimable("payee"))

        assert world.wallet("payee") == 250
        assert not settlements(pair)


async def test_failed_claim_is_not_retried_on_every_tick(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.close(channel_id)
        failed = without_gas(pair.chains["payee"])
        async with pair.watching("payee"):
            await pair.until("payee", channel_id, "settled")
            first = len(failed)
            await pair.eventually(lambda: len(failed) == first + 1)

        assert first <= 2
        assert len(settlements(pair)) == 2  # the payer's and the payee's
