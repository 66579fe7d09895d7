"""How short work shares the event loop; the CPU time is the test's."""

import asyncio
import math

import pytest

from kit.stack.virtual_time import run_jumping
from zerostate.stack.collector.loop_scheduler import (
    MAX_SLICE_S,
    MIN_SLICE_S,
    ShortWork,
)
from zerostate.stack.collector.memory_budget import BusyError

_PIECE_S = 1 / 64
"""A power of two, whose sums are exact."""


class _Loop:
    """Has pieces done, each of which takes `_PIECE_S`, and does other work as well."""

    def __init__(self):
        self.cpu_s = 0.0
        self.done = []
        self.short = ShortWork(cpu_s=lambda: self.cpu_s)

    def _piece(self, number):
        self.cpu_s += _PIECE_S
        self.done.append(number)

    async def count_a_round(self, pieces, others_s):
        """Return how many of the pieces are done in each round."""
        tasks = [
            asyncio.create_task(
                self.short.run(lambda number=number: self._piece(number))
            )
            for number in range(pieces)
        ]
        # The round in which they come.
        await asyncio.sleep(0)
        rounds = []
        while len(self.done) < pieces:
            before = len(self.done)
            self.cpu_s += others_s
            await asyncio.sleep(0)
            rounds.append(len(self.done) - before)
        await asyncio.gather(*tasks)
        assert self.done == list(range(pieces))
        return rounds


@pytest.mark.parametrize(
    ("others_s", "rounds"),
    [
        (0, [1] * 6),
        (MIN_SLICE_S / 2, [1] * 6),
        (2 * _PIECE_S, [2, 2, 2]),
        (1, [6]),
    ],
    ids=["no other work", "hardly any", "some", "much"],
)
def test_pieces_get_as_much_time_as_everything_else(others_s, rounds):
    async def run():
        return await _Loop().count_a_round(6, others_s)

    assert asyncio.run(run()) == rounds


def test_pieces_stop_others_for_a_bounded_time():
    async def run():
        return await _Loop().count_a_round(30, 1)

    assert max(asyncio.run(run())) == math.ceil(MAX_SLICE_S / _PIECE_S)


def test_results_and_errors_reach_the_caller():
    async def run():
        short = ShortWork()
        failing = short.run([].pop)
        fine = short.run(lambda: 7)
        return await asyncio.gather(failing, fine, return_exceptions=True)

    error, result = asyncio.run(run())
    assert isinstance(error, IndexError)
    assert result == 7


def test_cancelled_work_is_never_begun():
    async def run():
        short, begun = ShortWork(), []
        cancelled = asyncio.create_task(short.run(lambda: begun.append(1)))
        following = asyncio.create_task(short.run(lambda: 7))
        await asyncio.sleep(0)
        cancelled.cancel()
        assert await following == 7
        assert begun == []

    asyncio.run(run())


def test_who_waits_too_long_or_finds_too_many_waiting_is_turned_away():
    async def run():
        short = ShortWork(max_wait_s=5, max_waiting=2)
        loop = asyncio.get_running_loop()

        def hold_up():
            # As if the machine had stood still; virtual time costs none.
            loop.jump(6)

        first = asyncio.create_task(short.run(hold_up))
        late = asyncio.create_task(short.run(lambda: 7))
        await asyncio.sleep(0)
        with pytest.raises(BusyError, match="try again later"):
            await short.run(lambda: 8)
        await first
        with pytest.raises(BusyError, match="try again later"):
            await late
        assert await short.run(lambda: 9) == 9

    run_jumping(run())
