from contextlib import ExitStack, nullcontext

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
from zerostate.node.progress import BufferedProgress
from zerostate.node.task.queue import (
    INITIAL_BACKOFF_S,
    MAX_HELD_BYTES,
    MAX_SEARCHING,
    MIN_RETRY_DELAY_S,
    TaskQueue,
)

BUSY = ExecutorBusyError("1 task is in progress")


class ExecutorPool:
    """Simulated executors with `workers` slots in total."""

    def __init__(self, workers, *, takes_s=10):
        self.workers = self.free = workers
        self.takes_s = takes_s
        self.queue = TaskQueue(lambda: self.free < self.workers)
        self.assigned = []
        self.updates = []
        self.attempts = 0

    async def progress(self, stage, text, data=None):
        self.updates.append((stage, text))

    def enqueue(self, needs=("wasm",), *, timeout_s=1000.0, is_first=False):
        return self.queue.enqueue(
            new_task_id(),
            needs,
            timeout_s=timeout_s,
            progress=self.progress,
            is_first=is_first,
        )

    async def run(self, name):
        with self.enqueue() as entry:
            while True:
                await entry.turn()
                self.attempts += 1
                await trio.sleep(0.1)
                if self.free:
                    break
                await entry.decline(BUSY)
            self.free -= 1
        self.assigned.append(name)
        await trio.sleep(self.takes_s)
        self.free += 1
        self.queue.call()


async def submit(pool, count):
    async with trio.open_nursery() as nursery:
        for number in range(count):
            nursery.start_soon(pool.run, number)
            await trio.testing.wait_all_tasks_blocked()


async def test_fifty_tasks_share_three_executors(autojump_clock):
    pool = ExecutorPool(3)
    started_s = trio.current_time()
    await submit(pool, 50)

    assert sorted(pool.assigned) == list(range(50))
    assert trio.current_time() - started_s < 17 * (pool.takes_s + 0.5)
    # While all executors are busy, only the head of the line retries, with backoff.
    assert pool.attempts < 50 * 4
    assert len(pool.updates) >= 46


async def test_tasks_are_assigned_in_submission_order(autojump_clock):
    pool = ExecutorPool(1)
    await submit(pool, 10)

    first, *others = pool.assigned
    assert first < MAX_SEARCHING
    assert others == sorted(others)


async def test_head_of_line_retries_with_exponential_backoff(autojump_clock):
    pool = ExecutorPool(1)
    with pool.enqueue() as entry:
        pauses_s = []
        for _ in range(5):
            started_s = trio.current_time()
            await entry.decline(BUSY)
            pauses_s.append(trio.current_time() - started_s)

    growing_s = [INITIAL_BACKOFF_S * 2**number for number in range(5)]
    assert pauses_s == pytest.approx(
        [MIN_RETRY_DELAY_S + backoff_s for backoff_s in growing_s]
    )
    text = "next in the queue: 1 task is in progress"
    assert pool.updates == [("task.queued", text)]


async def test_wake_up_skips_backoff(autojump_clock):
    pool = ExecutorPool(1)
    task_id = new_task_id()
    with pool.queue.enqueue(
        task_id, (), timeout_s=100, progress=pool.progress
    ) as entry:
        started_s = trio.current_time()
        for _ in range(5):
            await entry.turn()
            # The wake-up arrives during an attempt that then fails.
            pool.queue.call_for(task_id)
            pool.queue.call_for(new_task_id())
            await entry.decline(BUSY)
    took_s = trio.current_time() - started_s
    assert took_s == pytest.approx(5 * MIN_RETRY_DELAY_S)


async def test_tasks_with_other_capabilities_use_separate_line(autojump_clock):
    pool = ExecutorPool(1)
    with ExitStack() as stack:
        first, *others = (stack.enter_context(pool.enqueue()) for _ in range(3))
        await first.decline(BUSY)
        with trio.move_on_after(10) as scope:
            await others[0].turn()
        assert scope.cancelled_caught

        await stack.enter_context(pool.enqueue(("gpu",))).turn()


@pytest.mark.parametrize(
    ("error", "is_transient", "is_transient_while_working"),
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
async def test_only_transient_errors_are_retried(
    autojump_clock, error, is_transient, is_transient_while_working
):
    for free, waits in ((1, is_transient), (0, is_transient_while_working)):
        pool = ExecutorPool(1)
        pool.free = free
        with pool.enqueue() as entry:
            if waits:
                await entry.decline(error)
            else:
                with pytest.raises(type(error)):
                    await entry.decline(error)
                assert not pool.updates


async def test_queue_timeout_raises_last_rejection(autojump_clock):
    pool = ExecutorPool(1)
    with pool.enqueue(timeout_s=5) as first, pool.enqueue(timeout_s=5) as second:
        with pytest.raises(ExecutorBusyError, match="1 task is in progress"):
            while True:
                await first.decline(BUSY)
        assert trio.current_time() == 5
        with pytest.raises(ExecutorBusyError, match="behind earlier tasks"):
            await second.turn()


def test_memory_held_by_tasks_is_limited():
    queue = TaskQueue(lambda: False)
    with queue.holding(MAX_HELD_BYTES):
        with pytest.raises(NoExecutorError, match="already use 1024 MiB"):
            queue.holding(1).__enter__()
    with queue.holding(1):
        pass


async def test_is_first_inserts_at_head_of_line(autojump_clock):
    pool = ExecutorPool(1)
    with pool.enqueue() as first, pool.enqueue() as second:
        with pool.enqueue(is_first=True) as lost:
            assert [entry.ahead for entry in (lost, first, second)] == [0, 1, 2]
        assert [entry.ahead for entry in (first, second)] == [0, 1]


async def test_task_of_a_job_does_not_overtake_a_single_task(autojump_clock):
    queue = TaskQueue(lambda: False)

    async def ignore(*_stage): ...

    def enqueue(**options):
        return queue.enqueue(new_task_id(), (), timeout_s=5, progress=ignore, **options)

    with enqueue(is_pooled=True), enqueue() as single, enqueue(is_pooled=True) as last:
        await single.turn()
        with pytest.raises(ExecutorBusyError, match="behind earlier tasks"):
            await last.turn()


async def test_span_of_a_wait_follows_the_reason_of_its_line():
    queue, recorded = TaskQueue(lambda: False), []
    options = {"timeout_s": 60, "progress": BufferedProgress()}

    def trace_wait(_ahead, _code):
        return nullcontext(recorded.append)

    with (
        queue.enqueue("first", (), **options) as first,
        queue.enqueue("second", (), **options, trace_wait=trace_wait) as second,
    ):
        await second.report_queued("executor_busy", "busy")
        await first.report_queued("guild_not_formed", "absent")

    assert recorded == ["busy", "absent"]
