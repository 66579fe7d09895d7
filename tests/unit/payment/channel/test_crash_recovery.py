"""Crash recovery at every step of opening, withdrawing and closing."""

from contextlib import suppress
from dataclasses import dataclass, field

import pytest
import trio

from kit.payment.chain_parties import WINDOW_S, MemoryWorld
from zerostate.errors import PeerUnreachableError, ZeroStateError
from zerostate.units import Minor

POINTS = range(1, 60, 2)


class CrashError(Exception):
    """A simulated process crash."""


@dataclass
class CrashTrigger:
    """Crash trigger that fires after `left` steps and cancels its scope."""

    left: int
    fired: bool = False
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    def step(self, _name: str = "") -> None:
        self.left -= 1
        if self.left <= 0:
            self.fired = True
            self.scope.cancel()
            raise CrashError


def install(pair, name: str, trigger: CrashTrigger) -> None:
    """Step the trigger before and after each of a party's chain calls and messages."""
    chain = pair.chains[name]
    chain.before = chain.after = trigger.step

    async def step() -> None:
        trigger.step()

    # One network hook covers both parties: the payer's request and the payee's
    # response.
    pair.there.before = pair.there.after = step


async def recover(world: MemoryWorld, channel_id) -> None:
    """Restart both parties and run their watchers until the channel is settled."""
    async with world.started() as pair, pair.watching():
        if (await pair.view("payer", channel_id)).phase == "open":
            # The crash preceded the close, so the caller retries it.
            await pair.payer.close(channel_id)
        with trio.fail_after(20):
            while True:
                views = [await pair.view(name, channel_id) for name in pair.chains]
                if all(view.phase == "settled" for view in views):
                    return
                await trio.sleep(0.01)
                if world.on_chain(channel_id).deadline_s > world.blocks.time_s:
                    await world.travel(WINDOW_S + 1)


@pytest.mark.parametrize("name", ["payer", "payee"])
async def test_crash_during_cooperative_close_loses_no_funds(tmp_path, name):
    survived = 0
    for point in POINTS:
        world = MemoryWorld(tmp_path / f"{name}-{point}")
        trigger = CrashTrigger(point)
        with suppress(CrashError, ExceptionGroup), trigger.scope:
            async with world.started() as pair:
                channel_id = await pair.open(1000)
                await pair.pay(channel_id, 250)
                install(pair, name, trigger)
                async with pair.watching("payee"):
                    await pair.payer.close(channel_id)
                    await pair.until("payee", channel_id, "settled")
        await recover(world, channel_id)
        assert (world.wallet("payer"), world.wallet("payee")) == (-250, 250), point
        survived += trigger.fired
        if not trigger.fired:
            break
    assert survived > 3


async def test_open_resumes_after_crash_at_any_step(tmp_path):
    survived = 0
    for point in POINTS:
        world = MemoryWorld(tmp_path / str(point))
        trigger = CrashTrigger(point)
        with suppress(CrashError, ExceptionGroup), trigger.scope:
            async with world.started() as pair:
                install(pair, "payer", trigger)
                await pair.open(1000)
        async with world.started() as pair:
            channel_id = await pair.open(1000)
            await pair.pay(channel_id, 250)
            assert len(await pair.payer.views()) == 1
        assert world.blocks.state.wallets[world.address("payer")] == 10**18 - 1000
        survived += trigger.fired
        if not trigger.fired:
            break
    assert survived > 3


async def test_withdrawal_pays_out_once_after_crash_at_any_step(tmp_path):
    survived = 0
    for point in POINTS:
        world = MemoryWorld(tmp_path / str(point))
        trigger = CrashTrigger(point)
        with suppress(CrashError, ExceptionGroup), trigger.scope:
            async with world.started() as pair:
                channel_id = await pair.open(1000)
                await pair.pay(channel_id, 300)
                install(pair, "payer", trigger)
                await pair.payer.withdraw(channel_id, to_payee=Minor(300))
        async with world.started() as pair, pair.watching():
            with trio.fail_after(20):
                while True:
                    with suppress(ZeroStateError):
                        await pair.pay(channel_id, 100)
                        break
                    await trio.sleep(0.01)
            await pair.payer.close(channel_id)
            await pair.until("payee", channel_id, "settled")
        assert (world.wallet("payer"), world.wallet("payee")) == (-400, 400), point
        survived += trigger.fired
        if not trigger.fired:
            break
    assert survived > 3


async def test_payee_submits_final_state_when_payer_crashes(tmp_path):
    world = MemoryWorld(tmp_path)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        # The payer crashes just before sending the transaction.
        pair.chains["payer"].before = CrashTrigger(1).step
        with suppress(CrashError, ExceptionGroup):
            await pair.payer.close(channel_id)
        async with pair.watching("payee"):
            await world.travel(120)
            await pair.until("payee", channel_id, "settled")
    assert world.wallet("payee") == 250


async def test_lost_close_response_still_settles_with_final_state(tmp_path):
    world = MemoryWorld(tmp_path)
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)

        async def lose() -> None:
            pair.reconnect()
            raise PeerUnreachableError("gone")

        pair.there.after = lose
        # The payer closes unilaterally; the final state that the payee signed stays
        # valid.
        assert await pair.payer.close(channel_id) is None
        async with pair.watching("payee"):
            await world.travel(120)
            await pair.until("payee", channel_id, "settled")
        settlement = await pair.payer.close(channel_id)
    assert (settlement.net, world.wallet("payer")) == (250, -250)
