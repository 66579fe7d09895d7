"""Ordering, cancellation and limits of `KeyedLocks`."""

import pytest
import trio
import trio.testing

from zerostate.errors import PaymentError
from zerostate.payment.queues import MAX_WAITING, KeyedLocks


async def test_lock_is_exclusive_and_fifo():
    locks = KeyedLocks()
    events = []

    async def hold(number):
        async with locks.hold("a"):
            events.append(("in", number))
            await trio.testing.wait_all_tasks_blocked()
            events.append(("out", number))

    async with trio.open_nursery() as nursery:
        async with locks.hold("a"):
            for number in range(5):
                nursery.start_soon(hold, number)
                await trio.testing.wait_all_tasks_blocked()
            async with locks.hold("b"):
                events.append("another key is free")
    assert events == [
        "another key is free",
        *((direction, number) for number in range(5) for direction in ("in", "out")),
    ]
    assert locks._held == {}, "released keys must be removed"


async def test_new_caller_cannot_overtake_waiter_during_handoff():
    locks = KeyedLocks()
    order = []

    async def hold(number):
        async with locks.hold("a"):
            order.append(number)

    async with trio.open_nursery() as nursery:
        async with locks.hold("a"):
            nursery.start_soon(hold, 1)
            await trio.testing.wait_all_tasks_blocked()
        # The lock already belongs to the first waiter, which has not run yet.
        await hold(2)
    assert order == [1, 2]


async def test_cancelled_waiter_is_skipped():
    locks = KeyedLocks()
    acquired = []

    async def hold(number, scope):
        with scope:
            async with locks.hold("a"):
                acquired.append(number)

    scopes = [trio.CancelScope() for _ in range(3)]
    async with trio.open_nursery() as nursery:
        async with locks.hold("a"):
            for number, scope in enumerate(scopes):
                nursery.start_soon(hold, number, scope)
                await trio.testing.wait_all_tasks_blocked()
            scopes[0].cancel()
            await trio.testing.wait_all_tasks_blocked()
        # The second waiter already owns the lock, so this cancellation is too late.
        scopes[1].cancel()
    assert acquired == [1, 2]
    assert locks._held == {}


async def test_lock_is_released_after_exception():
    locks = KeyedLocks()
    with pytest.raises(ValueError, match="inside"):
        async with locks.hold("a"):
            raise ValueError("inside")
    async with locks.hold("a"):
        assert set(locks._held) == {"a"}


async def test_waiters_are_limited_unless_urgent():
    locks = KeyedLocks()
    urgent = []

    async def wait(*, is_urgent):
        async with locks.hold("a", urgent=is_urgent):
            urgent.append(is_urgent)

    async with trio.open_nursery() as nursery:
        async with locks.hold("a"):
            for _ in range(MAX_WAITING):
                nursery.start_soon(lambda: wait(is_urgent=False))
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(
                PaymentError, match=f"too many operations .{MAX_WAITING}"
            ):
                await wait(is_urgent=False)
            nursery.start_soon(lambda: wait(is_urgent=True))
            await trio.testing.wait_all_tasks_blocked()
    assert urgent == [False] * MAX_WAITING + [True]
