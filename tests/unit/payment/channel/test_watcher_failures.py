"""Stale closes that coincide with other failures."""

import pytest
import trio
import trio.testing

from kit.payment.chain_parties import MemoryWorld
from zerostate.errors import ChainUnreachableError, ReorganisedError
from zerostate.payment.contract import CosignedState
from zerostate.payment.queues import MAX_WAITING


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


async def close_with_stale_state(pair, channel_id):
    await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))


def fail_once_after_events(chain, error: BaseException, call: str = "channel"):
    """Fail the first `call` after a page of events has been read."""
    seen = {"events": False, "failed": False}

    def before(name: str) -> None:
        if name == "events":
            seen["events"] = True
        elif name == call and seen["events"] and not seen["failed"]:
            seen["failed"] = True
            raise error

    chain.before = before
    return seen


async def test_stale_close_is_challenged_after_transient_node_error(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await close_with_stale_state(pair, channel_id)
        seen = fail_once_after_events(
            pair.chains["payee"], ChainUnreachableError("transient outage")
        )
        async with pair.watching("payee"):
            await pair.eventually(lambda: seen["failed"])
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
        assert pair.payee.failures["chain_unreachable"] >= 1


async def test_close_seen_before_crash_is_challenged_after_restart(world):
    class Crash(BaseException):
        """A simulated process crash."""

    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await close_with_stale_state(pair, channel_id)
        fail_once_after_events(pair.chains["payee"], Crash())
        with pytest.raises(BaseExceptionGroup):
            await pair.payee.watch()
    async with world.started() as pair, pair.watching("payee"):
        await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)


async def test_challenge_bypasses_lock_waiter_limit(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        locks = pair.payee._ledger.locks

        async def wait() -> None:
            async with locks.hold(channel_id):
                pass

        async with trio.open_nursery() as nursery:
            async with locks.hold(channel_id):
                for _ in range(MAX_WAITING):
                    nursery.start_soon(wait)
                await trio.testing.wait_all_tasks_blocked()
                assert len(locks._held[channel_id]) == MAX_WAITING
                await close_with_stale_state(pair, channel_id)
                nursery.start_soon(pair.payee.watch)
                await pair.eventually(lambda: pair.payee._watcher._recording)
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
            nursery.cancel_scope.cancel()


async def test_locked_channel_does_not_delay_other_challenges(world):
    async with world.started() as pair:
        busy, other = await pair.open(1000), await pair.open(2000)
        for channel_id in (busy, other):
            await pair.pay(channel_id, 250)
        # Simulate an operation that holds the lock for minutes.
        async with pair.payee._ledger.locks.hold(busy):
            await close_with_stale_state(pair, busy)
            await close_with_stale_state(pair, other)
            async with pair.watching("payee"):
                await pair.eventually(lambda: world.on_chain(other).nonce == 1)
        assert world.on_chain(busy).nonce == 0
        async with pair.watching("payee"):
            await pair.eventually(lambda: world.on_chain(busy).nonce == 1)


async def test_endless_reorg_errors_do_not_hang_watcher(world):
    async with world.started() as pair:
        await pair.open(1000)

        def before(name: str) -> None:
            if name == "events":
                raise ReorganisedError("block 1 was replaced")

        pair.chains["payee"].before = before
        async with pair.watching("payee"):
            await pair.eventually(lambda: pair.payee.failures["reorganised"] >= 2)
