from contextlib import ExitStack

import pytest
import trio

from zerostate.errors import (
    ExecutorBusyError,
    GuildNotFormedError,
    NoExecutorError,
    PriceError,
    RemoteError,
    RequestTimeoutError,
    UnpaidTasksError,
)
from zerostate.ids import new_task_id
from zerostate.node.task.queue import (
    FIRST_PAUSE_S,
    MAX_HELD_BYTES,
    MAX_LOOKING,
    SHORTEST_PAUSE_S,
    TaskQueue,
)

BUSY = ExecutorBusyError("1 task is under way")


class Fair:
    """Executors that take as many tasks at once as there are `stands`."""

    def __init__(self, stands, *, takes_s=10):
        self.stands = self.free = stands
        self.takes_s = takes_s
        self.queue = TaskQueue(lambda: self.free < self.stands)
        self.taken = []
        self.told = []
        self.asked = 0

    async def progress(self, stage, text, data=None):
        self.told.append((stage, text))

    def place(self, needs=("wasm",), *, longest_s=1000.0, is_first=False):
        return self.queue.place(
            new_task_id(),
            needs,
            longest_s=longest_s,
            progress=self.progress,
            is_first=is_first,
        )

    async def run(self, name):
        with self.place() as place:
            while True:
                await place.turn()
                self.asked += 1
                await trio.sleep(0.1)
                if self.free:
                    break
                await place.decline(BUSY)
            self.free -= 1
        self.taken.append(name)
        await trio.sleep(self.takes_s)
        self.free += 1
        self.queue.call()


async def submit(fair, count):
    async with trio.open_nursery() as nursery:
        for number in range(count):
            nursery.start_soon(fair.run, number)
            await trio.testing.wait_all_tasks_blocked()


async def test_fifty_tasks_share_three_executors(autojump_clock):
    fair = Fair(3)
    began_s = trio.current_time()
    await submit(fair, 50)

    assert sorted(fair.taken) == list(range(50))
    assert trio.current_time() - began_s < 17 * (fair.takes_s + 0.5)
    # While nobody is free, only the first in line asks, and rarely.
    assert fair.asked < 50 * 4
    assert len(fair.told) >= 46


async def test_tasks_are_taken_in_the_order_of_their_submission(autojump_clock):
    fair = Fair(1)
    await submit(fair, 10)

    first, *others = fair.taken
    assert first < MAX_LOOKING
    assert others == sorted(others)


async def test_the_first_in_line_asks_again_after_growing_pauses(autojump_clock):
    fair = Fair(1)
    with fair.place() as place:
        pauses_s = []
        for _ in range(5):
            began_s = trio.current_time()
            await place.decline(BUSY)
            pauses_s.append(trio.current_time() - began_s)

    growing_s = [FIRST_PAUSE_S * 2**number for number in range(5)]
    assert pauses_s == pytest.approx([SHORTEST_PAUSE_S + one for one in growing_s])
    text = "next in the queue: 1 task is under way"
    assert fair.told == [("task.queued", text)]


async def test_who_is_called_asks_at_once(autojump_clock):
    fair = Fair(1)
    task_id = new_task_id()
    with fair.queue.place(task_id, (), longest_s=100, progress=fair.progress) as place:
        began_s = trio.current_time()
        for _ in range(5):
            await place.turn()
            # While it looked for an executor that has refused it.
            fair.queue.call_for(task_id)
            fair.queue.call_for(new_task_id())
            await place.decline(BUSY)
    took_s = trio.current_time() - began_s
    assert took_s == pytest.approx(5 * SHORTEST_PAUSE_S)


async def test_who_needs_something_else_does_not_wait_in_the_same_line(autojump_clock):
    fair = Fair(1)
    with ExitStack() as stack:
        first, *others = (stack.enter_context(fair.place()) for _ in range(3))
        await first.decline(BUSY)
        with trio.move_on_after(10) as scope:
            await others[0].turn()
        assert scope.cancelled_caught

        await stack.enter_context(fair.place(("gpu",))).turn()


@pytest.mark.parametrize(
    ("why", "passes", "passes_during_work"),
    [
        (BUSY, True, True),
        (RemoteError("executor_busy", "no"), True, True),
        (UnpaidTasksError("pay"), False, True),
        (RemoteError("unpaid_tasks", "pay"), False, True),
        (GuildNotFormedError("nobody"), False, True),
        (RequestTimeoutError("silence"), False, True),
        (PriceError("too low"), False, False),
        (NoExecutorError("nobody can"), False, False),
    ],
)
async def test_only_what_passes_is_waited_for(
    autojump_clock, why, passes, passes_during_work
):
    for free, waits in ((1, passes), (0, passes_during_work)):
        fair = Fair(1)
        fair.free = free
        with fair.place() as place:
            if waits:
                await place.decline(why)
            else:
                with pytest.raises(type(why)):
                    await place.decline(why)
                assert not fair.told


async def test_a_task_that_has_waited_too_long_says_why_it_was_declined(autojump_clock):
    fair = Fair(1)
    with fair.place(longest_s=5) as first, fair.place(longest_s=5) as second:
        with pytest.raises(ExecutorBusyError, match="1 task is under way"):
            while True:
                await first.decline(BUSY)
        assert trio.current_time() == 5
        with pytest.raises(ExecutorBusyError, match="the tasks ahead of it"):
            await second.turn()


def test_what_tasks_hold_in_memory_is_bounded():
    queue = TaskQueue(lambda: False)
    with queue.holding(MAX_HELD_BYTES):
        with pytest.raises(NoExecutorError, match="1024 MiB together"):
            queue.holding(1).__enter__()
    with queue.holding(1):
        pass


async def test_a_task_that_lost_its_executor_goes_before_the_others(autojump_clock):
    fair = Fair(1)
    with fair.place() as first, fair.place() as second:
        with fair.place(is_first=True) as lost:
            assert [place.ahead for place in (lost, first, second)] == [0, 1, 2]
        assert [place.ahead for place in (first, second)] == [0, 1]
