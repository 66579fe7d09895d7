import asyncio

import pytest

from kit.stack.virtual_time import run_jumping
from zerostate.stack.collector.read_limiter import (
    CONTENDED_TIMEOUT_S,
    MAX_EXTRA_BYTES,
    SLOT_TIMEOUT_S,
    ReadLimiter,
)
from zerostate.stack.collector.reservation import BusyError


async def _hold(slots, seconds=None):
    """Hold a slot for `seconds`, or until evicted, and return the release time."""
    async with slots.take():
        await (asyncio.sleep(seconds) if seconds else asyncio.Event().wait())
    return asyncio.get_running_loop().time()


async def _start(*holders):
    """Start the coroutines as tasks, in order."""
    tasks = []
    for holder in holders:
        task = asyncio.create_task(holder)
        # Otherwise asyncio logs an eviction at garbage collection, in a later test.
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        tasks.append(task)
        await asyncio.sleep(0)
    return tasks


def _elapsed_s(started_s):
    return asyncio.get_running_loop().time() - started_s


def test_holder_gets_full_timeout_without_contention():
    async def run():
        started_s = asyncio.get_running_loop().time()
        slots = ReadLimiter(2)
        (idle,) = await _start(_hold(slots))
        await _hold(slots, SLOT_TIMEOUT_S / 2)
        with pytest.raises(TimeoutError):
            await idle
        return _elapsed_s(started_s)

    assert run_jumping(run()) == pytest.approx(SLOT_TIMEOUT_S, abs=0.1)


def test_many_idle_holders_delay_new_call_only_briefly():
    async def run():
        slots = ReadLimiter(4)
        idle = await _start(*(_hold(slots) for _ in range(40)))
        await asyncio.sleep(CONTENDED_TIMEOUT_S / 2)
        started_s = asyncio.get_running_loop().time()
        await _hold(slots, 0.01)
        waited_s = _elapsed_s(started_s)
        await asyncio.wait(idle)
        return waited_s, {type(task.exception()) for task in idle}

    waited_s, error_types = run_jumping(run())
    assert waited_s < CONTENDED_TIMEOUT_S
    assert error_types == {TimeoutError, BusyError}


def test_later_idle_calls_delay_waiter_only_briefly():
    async def run():
        slots = ReadLimiter(2)
        holders = [_hold(slots) for _ in range(2)]
        *idle, active = await _start(*holders, _hold(slots, 0.01))
        idle += await _start(*(_hold(slots) for _ in range(4)))
        started_s = asyncio.get_running_loop().time()
        await active
        waited_s = _elapsed_s(started_s)
        await asyncio.wait(idle)
        return waited_s

    assert run_jumping(run()) == pytest.approx(3 * CONTENDED_TIMEOUT_S, abs=0.1)


def test_each_waiter_evicts_only_one_holder():
    async def run():
        slots = ReadLimiter(2)
        started_s = asyncio.get_running_loop().time()
        first, second = await _start(
            _hold(slots), _hold(slots, SLOT_TIMEOUT_S - CONTENDED_TIMEOUT_S)
        )
        await _hold(slots, 0.01)
        assert isinstance(first.exception(), TimeoutError)
        return await second - started_s

    assert run_jumping(run()) == pytest.approx(
        SLOT_TIMEOUT_S - CONTENDED_TIMEOUT_S, abs=0.1
    )


def test_slow_holders_of_protected_slots_finish_despite_contention():
    async def run():
        slots = ReadLimiter(2, protected=1)
        finished = []
        for _ in range(2):
            slow = await _start(*(_hold(slots, SLOT_TIMEOUT_S / 2) for _ in range(20)))
            started_s = asyncio.get_running_loop().time()
            await _hold(slots, 0.01)
            assert _elapsed_s(started_s) < 2 * CONTENDED_TIMEOUT_S
            await asyncio.wait(slow)
            finished.append(slow[0].exception() is None)
        return finished

    assert run_jumping(run()) == [True, True]


def test_wait_timeout_raises_busy_error():
    async def run():
        slots = ReadLimiter(1, max_wait_s=CONTENDED_TIMEOUT_S / 2)
        (holder,) = await _start(_hold(slots, CONTENDED_TIMEOUT_S * 0.9))
        with pytest.raises(BusyError, match="retry later"):
            await _hold(slots, 1)
        await holder
        await _hold(slots, 0.01)

    run_jumping(run())


@pytest.mark.parametrize("given", [False, True], ids=["waiting", "just given a place"])
def test_cancelled_waiter_does_not_leak_slot(given):
    async def run():
        slots = ReadLimiter(1)
        holder, waiting = await _start(_hold(slots), _hold(slots))
        if given:
            holder.cancel()
            # One iteration releases the slot; a second would resume the waiter.
            await asyncio.sleep(0)
        waiting.cancel()
        holder.cancel()
        await asyncio.wait([holder, waiting])
        assert waiting.cancelled()
        await _hold(slots, 0.01)

    run_jumping(run())


def test_slow_clients_get_extra_slots_that_are_then_retired():
    async def run():
        slots = ReadLimiter(4, protected=2, max_extra=100, memory_bytes=lambda: 0)
        started_s = asyncio.get_running_loop().time()
        ends_s = await asyncio.gather(*(_hold(slots, 3) for _ in range(20)))
        assert max(ends_s) - started_s < 4

        ends_s = await asyncio.gather(*(_hold(slots, 0.01) for _ in range(8)))
        assert max(ends_s) - min(ends_s) == pytest.approx(0.01, abs=0.005)

    run_jumping(run())


@pytest.mark.parametrize(
    ("grown_bytes", "cancelled"), [(MAX_EXTRA_BYTES, 0), (MAX_EXTRA_BYTES + 1, 8)]
)
def test_extra_reads_are_cancelled_if_memory_grows(grown_bytes, cancelled):
    async def run():
        memory = [10**9]
        slots = ReadLimiter(2, max_extra=100, memory_bytes=lambda: memory[0])
        tasks = await _start(*(_hold(slots, 5) for _ in range(10)))
        await asyncio.sleep(2)
        memory[0] += grown_bytes
        results = await asyncio.gather(*tasks, return_exceptions=True)
        assert sum(isinstance(each, TimeoutError) for each in results) == cancelled

    run_jumping(run())


def test_idle_clients_are_evicted_once_no_slot_can_be_added():
    async def run():
        slots = ReadLimiter(1, max_extra=2, memory_bytes=lambda: 0)
        started_s = asyncio.get_running_loop().time()
        tasks = await _start(*(_hold(slots) for _ in range(3)))
        await asyncio.sleep(0.5)
        assert await _hold(slots, 0.01) - started_s < CONTENDED_TIMEOUT_S + 0.1
        await asyncio.gather(*tasks, return_exceptions=True)

    run_jumping(run())


def test_idle_holders_of_extra_slots_do_not_block_calls_while_memory_is_tight():
    async def run():
        memory = [0]
        slots = ReadLimiter(
            4, protected=2, max_extra=99, memory_bytes=lambda: memory[0]
        )
        tasks = await _start(*(_hold(slots) for _ in range(50)))
        await asyncio.sleep(2)
        memory[0] = MAX_EXTRA_BYTES
        await asyncio.sleep(1)
        started_s = asyncio.get_running_loop().time()
        assert await _hold(slots, 0.01) - started_s < CONTENDED_TIMEOUT_S
        await asyncio.gather(*tasks, return_exceptions=True)

    run_jumping(run())
