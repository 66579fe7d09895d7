"""Settlement when a party cannot claim its share yet, or another claim includes it."""

from dataclasses import replace
from unittest.mock import patch

import pytest
import trio

from kit.payment.chain_parties import WINDOW_S, MemoryWorld
from zerostate.errors import InsufficientGasError
from zerostate.payment.channel import watcher
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.settlement import Settler, _any_unclaimed
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.units import Minor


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


async def test_share_is_reported_if_another_claim_has_paid_it_out(world, monkeypatch):
    ensure_settled = Settler._ensure_settled

    async def settle_then_claim(settler, *arguments, **options):
        outcome = await ensure_settled(settler, *arguments, **options)
        await settler.claim()
        return outcome

    monkeypatch.setattr(Settler, "_ensure_settled", settle_then_claim)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.withdraw(channel_id, to_payee=Minor(7), to_payer=Minor(20))
        payers = await pair.payer.close(channel_id)
        async with pair.watching("payee"):
            await pair.until("payee", channel_id, "settled")

        payees = (await pair.view("payee", channel_id)).settlement
        assert (payers.claimed, payees.claimed) == (730, 243)


async def test_share_of_a_payee_that_settles_excludes_its_withdrawals(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.withdraw(channel_id, to_payee=Minor(7), to_payer=Minor(20))
        # The payer is not watching, so the close is unilateral.
        await pair.payee.close(channel_id)
        await world.travel(WINDOW_S + 1)

        settlement = await pair.payee.settle(channel_id)

        assert (settlement.net, settlement.claimed) == (250, 243)


async def test_share_excludes_the_unclaimed_funds_of_other_channels(world):
    async with world.started() as pair:
        first = await pair.open(500)
        without_gas(pair.chains["payer"])
        await pair.payer.close(first)
        pair.chains["payer"].before = lambda _name: None
        second = await pair.open(1000)
        await pair.pay(second, 250)

        settlement = await pair.payer.close(second)

        assert (settlement.claimed, world.claimable("payer")) == (750, 0)


@pytest.mark.parametrize("knows_channel", [True, False])
async def test_share_is_right_if_a_lagging_node_returns_the_state_before_the_close(
    world, tmp_path, knows_channel
):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        lagging = world if knows_channel else MemoryWorld(tmp_path)
        chain, earlier = pair.chains["payer"], lagging.on_chain(channel_id)
        transact = pair.payer._watcher._ctx.transact

        async def lag_once(*_arguments, **_options):
            del chain.channel
            return earlier

        async def transact_then_lag(*arguments):
            receipt = await transact(*arguments)
            chain.channel = lag_once
            return receipt

        with patch.object(ChannelContext, "transact", staticmethod(transact_then_lag)):
            settlement = await pair.payer.close(channel_id)

        assert (settlement.net, settlement.claimed) == (250, 750)


async def test_claim_of_the_other_party_does_not_count(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.payer.close(channel_id)

        async def no_balance(_owner):
            return Minor(0)

        pair.chains["payee"].claimable = no_balance
        async with pair.watching("payee"):
            await pair.until("payee", channel_id, "settled")

        assert (await pair.view("payee", channel_id)).settlement.claimed == 0


@pytest.mark.parametrize("shows_settlement", [True, False])
async def test_share_is_unclaimed_if_a_lagging_node_reports_no_balance(
    world, monkeypatch, shows_settlement
):
    async with world.started() as pair:
        chain = pair.chains["payer"]
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        # The claim for this withdrawal is the last event before the settlement.
        await pair.payer.withdraw(channel_id, to_payee=Minor(0), to_payer=Minor(20))
        earlier_head, events = await chain.head(), chain.events

        async def no_balance(_owner):
            if not shows_settlement:
                monkeypatch.setattr(chain, "events", earlier_events)
            return Minor(0)

        async def earlier_events(since, *, depth):
            page = await events(since, depth=depth)
            newest = earlier_head.block.number
            kept = tuple(each for each in page.events if each.block.number <= newest)
            return replace(page, events=kept)

        monkeypatch.setattr(chain, "claimable", no_balance)

        settlement = await pair.payer.close(channel_id)

        assert (settlement.claimed, world.claimable("payer")) == (0, 730)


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
