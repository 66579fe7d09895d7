"""Executor selection for the tasks of jobs, in virtual time."""

from contextlib import asynccontextmanager, nullcontext
from pathlib import Path

import pytest
import trio

from kit.guild.world import id_of, open_guild_world
from kit.node.assignments import FILES, EmptyPendingStore, Funds, parts_of
from zerostate.errors import (
    ChainUnreachableError,
    ExecutorBusyError,
    GuildNotFormedError,
    InsufficientBalanceError,
    InsufficientGasError,
    NoExecutorError,
)
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.submission import JobPart, TaskSubmission
from zerostate.node.task import executor_selection
from zerostate.node.task.assignment import Assignments
from zerostate.node.task.executor_pool import IDLE_S
from zerostate.node.task.executor_selection import ExecutorSelector, Task
from zerostate.node.task.queue import MAX_SEARCHING
from zerostate.node.task.report import TaskReport
from zerostate.node.tracing import NodeTracer, TaskSpanRecorder
from zerostate.p2p.background import open_background
from zerostate.p2p.dht.discovery import ADVERTISE_AFTER_S

WASM = {"capabilities": ("wasm", "seed-2")}
EXPENSIVE = {**WASM, "price_base": 101, "price_per_gigafuel": 0}


async def ignore(*_arguments): ...


class Pool:
    """Requester "a", and executors that accept, decline or ignore every request."""

    def __init__(self, world, nursery):
        self.world = world
        self.behaviour = {}
        self.funds, self.debts = Funds(), []
        self.history = ExecutorHistory()
        self.tracer = NodeTracer(world.recorder.provider)
        parts = parts_of(
            world,
            history=self.history,
            pending=EmptyPendingStore(),
            payments=self.funds,
            debts=self.debts,
            tracer=self.tracer,
            background=nursery,
        )
        self.selector = ExecutorSelector(parts, Assignments(parts, late=None))
        for name in world.offers:
            world.guilds[name].on_message("task_request", self._handler(name))

    def _handler(self, name):
        async def on_request(_guild_id, message):
            task_id = pb.TaskRequest.FromString(message.body).task_id
            kind, body = "task_accept", pb.TaskAccept(task_id=task_id)
            match self.behaviour.get(name):
                case "silent":
                    return
                case int(workers):
                    body.workers = workers
                case str(outcome):
                    kind = "task_result"
                    body = pb.TaskResult(task_id=task_id, outcome=outcome)
            peers = self.world.peers[name]
            await peers.request(id_of("a"), kind, body.SerializeToString())

        return on_request

    async def find(self, *, is_first=False, **fields):
        report = TaskReport(new_task_id())
        submission = TaskSubmission(
            Path(), None, {}, 1, 60, **{"queue_s": 30, "job": JobPart("j"), **fields}
        )
        with self.tracer.trace_task(report.task_id) as span:
            task = Task(submission, FILES, ignore, report, TaskSpanRecorder(span))
            return await self.selector.find(task, is_first=is_first), task


@asynccontextmanager
async def open_pool(**offers):
    async with (
        open_guild_world({"a": {}, **offers}, heartbeat_interval_s=1000) as world,
        open_background() as nursery,
    ):
        yield Pool(world, nursery)


async def test_each_executor_receives_as_many_tasks_as_it_has_workers(autojump_clock):
    async with open_pool(old=WASM, new=WASM, expensive=EXPENSIVE) as pool:
        pool.behaviour["new"] = 2
        executors = [(await pool.find())[0].assignment.executor for _ in range(3)]
        with pytest.raises(ExecutorBusyError):
            await pool.find()
    assert sorted(executors) == sorted(map(id_of, ("old", "new", "new")))
    assert len(pool.world.spans("guild.create")) == 1


@pytest.mark.parametrize("behaviour", ["silent", "executor_busy", "manifest"])
async def test_task_moves_on_from_an_executor_that_does_not_accept(
    autojump_clock, behaviour
):
    async with open_pool(first=WASM, second=WASM) as pool:
        pool.behaviour["first"] = behaviour
        pool.world.guilds["second"].join_last_if(lambda: True)
        accepted, _ = await pool.find()
    assert accepted.assignment.executor == id_of("second")


@pytest.mark.parametrize(
    ("offer", "error", "message"),
    [
        (EXPENSIVE, NoExecutorError, "cheapest requires"),
        ({}, GuildNotFormedError, "wasm"),
    ],
)
async def test_task_fails_without_a_suitable_executor(
    autojump_clock, offer, error, message
):
    async with open_pool(other=offer) as pool:
        with pytest.raises(error, match=message):
            await pool.find(queue_s=600)
        assert trio.current_time() < 600, (
            "a new node does not wait for its queue timeout"
        )


async def test_idle_guild_is_dissolved_and_formed_again(autojump_clock):
    async with open_pool(only=WASM) as pool:
        first, task = await pool.find()
        with pool.selector.at_work(first, task):
            await trio.sleep(100)
            assert pool.world.guilds["a"].show(first.guild.guild_id).state == "open"
        await trio.sleep(2 * IDLE_S)
        assert (
            pool.world.guilds["a"].show(first.guild.guild_id).end_reason == "dissolved"
        )
        second, _ = await pool.find()
    assert second.guild.guild_id != first.guild.guild_id


@pytest.mark.parametrize("job", [None, JobPart("j")])
@pytest.mark.parametrize(("queue_s", "is_accepted"), [(60, False), (200, True)])
async def test_task_waits_out_an_outage_for_its_queue_timeout(
    autojump_clock, job, queue_s, is_accepted
):
    async def reconnect():
        await trio.sleep(75)
        await pool.world.peers["a"].connect(pool.world.peers["only"].addresses[0])

    async with open_pool(only=WASM) as pool, trio.open_nursery() as nursery:
        pool.selector._parts.history.record(id_of("only"), "completed")
        await pool.world.host("only").vanish()
        nursery.start_soon(reconnect)
        with nullcontext() if is_accepted else pytest.raises(GuildNotFormedError):
            await pool.find(queue_s=queue_s, job=job)
        assert trio.current_time() >= min(75, queue_s)


@pytest.mark.parametrize("job", [None, JobPart("j")])
async def test_task_that_was_queued_before_the_first_result_waits_out_an_outage(
    autojump_clock, job
):
    async def finish_first_task_and_reconnect():
        await trio.sleep(1)
        pool.history.record(id_of("only"), "completed")
        await trio.sleep(75)
        await pool.world.peers["a"].connect(pool.world.peers["only"].addresses[0])

    async with open_pool(only=WASM) as pool, trio.open_nursery() as nursery:
        await pool.world.host("only").vanish()
        nursery.start_soon(finish_first_task_and_reconnect)

        accepted, _ = await pool.find(job=job, queue_s=200)

    assert accepted.assignment.executor == id_of("only")


def finish(pool, accepted, task, *, has_failed):
    with pool.selector.at_work(accepted, task):
        accepted.assignment.has_failed = has_failed
        pool.selector.free_worker(accepted, task)


async def test_retry_waits_for_a_busy_executor_instead_of_the_failing_one(
    autojump_clock,
):
    async def finish_healthy():
        await trio.sleep(100)
        finish(pool, *healthy, has_failed=False)

    async with open_pool(one=WASM, other=WASM) as pool, trio.open_nursery() as nursery:
        healthy, broken = await pool.find(), await pool.find()
        finish(pool, *broken, has_failed=True)
        nursery.start_soon(finish_healthy)
        failed_on = frozenset({broken[0].assignment.executor})
        retry, _ = await pool.find(queue_s=200, failed_on=failed_on)
    assert retry.assignment.executor == healthy[0].assignment.executor


async def test_failing_executor_is_paused_until_it_recovers(autojump_clock):
    async with open_pool(only=WASM) as pool:
        pool.behaviour["only"], waits_s = 4, []
        for has_failed in (True, True, True, False, False):
            started_s = trio.current_time()
            found = await pool.find(failed_on=frozenset({id_of("only")}))
            waits_s.append(trio.current_time() - started_s)
            finish(pool, *found, has_failed=has_failed)
    assert waits_s[1:] == pytest.approx([1, 2, 4, 0], abs=0.6)


async def test_free_workers_go_to_waiting_tasks_in_queue_order(autojump_clock):
    sender, receiver = trio.open_memory_channel(MAX_SEARCHING)

    async def wait(number):
        is_requeued = number == 0
        await sender.send((number, await pool.find(is_first=is_requeued)))

    async with open_pool(only=WASM) as pool, trio.open_nursery() as nursery:
        running = await pool.find()
        for _ in range(5):
            for number in (*range(1, MAX_SEARCHING), 0):
                nursery.start_soon(wait, number)
                await trio.testing.wait_all_tasks_blocked()
            for expected in range(MAX_SEARCHING):
                finish(pool, *running, has_failed=False)
                number, running = await receiver.receive()
                assert number == expected


@pytest.mark.parametrize("offers", [{}, {"relay": {}}])
async def test_absence_of_executors_is_reported_immediately(autojump_clock, offers):
    async with open_pool(**offers) as pool, open_background() as nursery:
        if offers:
            pool.history.record(id_of("absent"), "completed")
        nursery.start_soon(pool.find)
        await trio.sleep(1)
        assert pool.selector.queue.wait_reasons() == ["no known executor is connected"]


async def test_task_waiting_for_only_executor_finds_another_in_dht(autojump_clock):
    offers = {"a": {}, "hub": {}, "local": WASM, "far": WASM}
    async with (
        open_guild_world(offers, apart=offers, heartbeat_interval_s=1000) as world,
        open_background() as nursery,
    ):
        for pair in (("a", "local"), ("hub", "a"), ("hub", "far")):
            await world.connect(*pair)
        world.network.loses = lambda _topic, sender, receiver: (
            receiver == id_of("far") and sender != id_of("a")
        )
        world.peers["far"].discovery.advertise(("wasm",))
        await trio.sleep(2 * ADVERTISE_AFTER_S)
        pool = Pool(world, nursery)

        found = [(await pool.find(queue_s=10))[0] for _ in range(2)]

    assert [each.assignment.executor for each in found] == [
        id_of("local"),
        id_of("far"),
    ]


async def test_task_of_job_goes_to_an_executor_that_can_be_paid(autojump_clock):
    async with open_pool(unpaid=WASM, paid=WASM) as pool:
        pool.funds.errors[id_of("unpaid")] = ChainUnreachableError("down")
        pool.world.guilds["paid"].join_last_if(lambda: True)
        accepted, _ = await pool.find()
    assert accepted.assignment.executor == id_of("paid")


@pytest.mark.parametrize("cause", ["chain", "debts"])
async def test_task_of_job_waits_until_the_node_can_pay_again(autojump_clock, cause):
    async def recover():
        await trio.sleep(100)
        pool.funds.errors.clear()
        pool.behaviour.clear()

    async with open_pool(only=WASM) as pool, trio.open_nursery() as nursery:
        pool.history.record(id_of("only"), "completed")
        if cause == "chain":
            pool.funds.errors[id_of("only")] = ChainUnreachableError("down")
        else:
            pool.behaviour["only"] = "unpaid_tasks"
            pool.debts.append("task")
        nursery.start_soon(recover)
        accepted, _ = await pool.find(queue_s=600)
    assert accepted.assignment.executor == id_of("only")


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (InsufficientGasError, "out of funds; fund the account 0xa11ce"),
        (InsufficientBalanceError, "out of funds; fund the account 0xa11ce"),
        (ChainUnreachableError, "no"),
    ],
)
async def test_started_job_says_why_the_node_cannot_pay(autojump_clock, error, reason):
    async def run():
        accepted, task = await pool.find(queue_s=600)
        with pool.selector.at_work(accepted, task):
            pool.history.record(accepted.assignment.executor, "completed")

    async with open_pool(b=WASM, c=WASM) as pool, trio.open_nursery() as nursery:
        queue = pool.selector.queue
        await run()
        pool.funds.errors = {id_of(name): error("no") for name in "bc"}
        for _ in range(8):
            nursery.start_soon(run)
        await trio.sleep(10)
        for _ in range(240):
            await trio.sleep(0.25)
            assert queue.wait_reasons() == [reason]
            assert queue.waits_for_funds() is (error is not ChainUnreachableError)
        pool.funds.errors.clear()
    assert not queue.waits_for_funds()


async def test_job_that_cannot_afford_its_first_task_does_not_wait(autojump_clock):
    async with open_pool(b=WASM, c=WASM) as pool:
        with pool.selector.at_work(*await pool.find(job=JobPart("earlier"))):
            pass
        pool.funds.errors = {id_of(name): InsufficientGasError("no") for name in "bc"}
        with trio.fail_after(30), pytest.raises(InsufficientGasError):
            await pool.find(queue_s=600, waits_for_absent=True)


async def test_executors_that_cannot_be_paid_are_not_refusals(
    autojump_clock, monkeypatch
):
    monkeypatch.setattr(executor_selection, "MAX_REFUSALS", 1)
    async with open_pool(unpaid=WASM, paid=WASM) as pool:
        pool.funds.errors[id_of("unpaid")] = InsufficientGasError("no")
        pool.world.guilds["paid"].join_last_if(lambda: True)
        accepted, _ = await pool.find()
    assert accepted.assignment.executor == id_of("paid")


async def test_wait_for_the_chain_ends_with_the_queue_timeout(autojump_clock):
    async with open_pool(only=WASM) as pool:
        pool.funds.errors[id_of("only")] = ChainUnreachableError("down")
        with pytest.raises(ChainUnreachableError):
            await pool.find(queue_s=60, waits_for_absent=True)


async def test_consecutive_tasks_alternate_between_equal_executors(autojump_clock):
    executors = []
    async with open_pool(b=WASM, c=WASM) as pool:
        for _ in range(6):
            accepted, task = await pool.find()
            executors.append(accepted.assignment.executor)
            with pool.selector.at_work(accepted, task):
                pool.history.record(executors[-1], "completed")
                await trio.sleep(1)
    assert executors.count(id_of("b")) == 3
