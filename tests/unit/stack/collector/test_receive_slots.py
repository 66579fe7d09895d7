import asyncio

import pytest

from kit.stack.virtual_time import run_jumping
from zerostate.stack.collector.memory_budget import BusyError
from zerostate.stack.collector.receive_slots import HASTE_S, PATIENCE_S, Places


async def _hold(places, seconds=None):
    """Hold a place for some time, or for as long as it lasts; return when it ended."""
    async with places.take():
        await (asyncio.sleep(seconds) if seconds else asyncio.Event().wait())
    return asyncio.get_running_loop().time()


async def _begin(*holders):
    """Let each begin in turn."""
    tasks = []
    for holder in holders:
        tasks.append(asyncio.create_task(holder))
        await asyncio.sleep(0)
    return tasks


def _after(began_s):
    return asyncio.get_running_loop().time() - began_s


def test_who_has_a_place_may_take_time_while_nobody_waits():
    async def run():
        began_s = asyncio.get_running_loop().time()
        places = Places(2)
        (silent,) = await _begin(_hold(places))
        await _hold(places, PATIENCE_S / 2)
        with pytest.raises(TimeoutError):
            await silent
        return _after(began_s)

    assert run_jumping(run()) == pytest.approx(PATIENCE_S, abs=0.1)


def test_however_many_are_silent_the_next_is_held_up_for_a_moment_only():
    async def run():
        places = Places(4)
        silent = await _begin(*(_hold(places) for _ in range(40)))
        await asyncio.sleep(HASTE_S / 2)
        began_s = asyncio.get_running_loop().time()
        await _hold(places, 0.01)
        waited_s = _after(began_s)
        await asyncio.wait(silent)
        return waited_s, {type(one.exception()) for one in silent}

    waited_s, ends = run_jumping(run())
    assert waited_s < HASTE_S
    assert ends == {TimeoutError, BusyError}


def test_silent_ones_that_come_later_hold_nobody_up_either():
    async def run():
        places = Places(2)
        holders = [_hold(places) for _ in range(2)]
        *silent, speaking = await _begin(*holders, _hold(places, 0.01))
        silent += await _begin(*(_hold(places) for _ in range(4)))
        began_s = asyncio.get_running_loop().time()
        await speaking
        waited_s = _after(began_s)
        await asyncio.wait(silent)
        return waited_s

    assert run_jumping(run()) == pytest.approx(3 * HASTE_S, abs=0.1)


def test_who_waits_hurries_one_only():
    async def run():
        places = Places(2)
        began_s = asyncio.get_running_loop().time()
        first, second = await _begin(_hold(places), _hold(places, PATIENCE_S - HASTE_S))
        await _hold(places, 0.01)
        assert isinstance(first.exception(), TimeoutError)
        return await second - began_s

    assert run_jumping(run()) == pytest.approx(PATIENCE_S - HASTE_S, abs=0.1)


def test_who_waits_too_long_is_turned_away():
    async def run():
        places = Places(1, max_wait_s=HASTE_S / 2)
        (holder,) = await _begin(_hold(places, HASTE_S * 0.9))
        with pytest.raises(BusyError, match="try again later"):
            await _hold(places, 1)
        await holder
        await _hold(places, 0.01)

    run_jumping(run())


@pytest.mark.parametrize("given", [False, True], ids=["waiting", "just given a place"])
def test_a_cancelled_wait_takes_no_place(given):
    async def run():
        places = Places(1)
        holder, waiting = await _begin(_hold(places), _hold(places))
        if given:
            holder.cancel()
            # One round for the holder's end; the next would be the other's beginning.
            await asyncio.sleep(0)
        waiting.cancel()
        holder.cancel()
        await asyncio.wait([holder, waiting])
        assert waiting.cancelled()
        await _hold(places, 0.01)

    run_jumping(run())
