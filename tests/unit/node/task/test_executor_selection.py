"""Executor selection in virtual time: falling back to other executors after a rejection."""

from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from kit.guild.world import id_of, open_guild_world
from kit.node.assignments import FILES, EmptyPendingStore, Funds, parts_of
from zerostate.errors import (
    ChainUnreachableError,
    InsufficientBalanceError,
    ManifestError,
    NoExecutorError,
)
from zerostate.guild.turns import TURN_S
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.submission import TaskSubmission
from zerostate.node.task import executor_selection
from zerostate.node.task.assignment import Assignments
from zerostate.node.task.report import TaskReport
from zerostate.node.tracing import NodeTracer, TaskSpanRecorder

ANY_PRICE = {"capabilities": ("wasm", "seed-2")}
WITNESS = {"capabilities": ("witness",)}


def priced_at(base):
    return {**ANY_PRICE, "price_base": base, "price_per_gigafuel": 0}


class Network:
    """Requester "a", and executors that accept once their `refusals` are used up."""

    def __init__(self, world):
        self.world = world
        self.refusals = {}
        self.stages = []
        self.funds, self.history = Funds(), ExecutorHistory()
        parts = parts_of(
            world,
            history=self.history,
            pending=EmptyPendingStore(),
            payments=self.funds,
        )
        self.harness = executor_selection.ExecutorSelector(
            parts, Assignments(parts, late=None)
        )
        for name in world.offers:
            world.guilds[name].on_message("task_request", self._request_handler(name))

    def _request_handler(self, name):
        async def on_request(_guild_id, message):
            task_id = pb.TaskRequest.FromString(message.body).task_id
            kind, body = "task_accept", pb.TaskAccept(task_id=task_id)
            if self.refusals.get(name):
                outcome = self.refusals[name].pop()
                kind, body = (
                    "task_result",
                    pb.TaskResult(task_id=task_id, outcome=outcome, message="so it is"),
                )
            await self.world.peers[name].request(
                id_of("a"), kind, body.SerializeToString()
            )

        return on_request

    def joins_late(self, name):
        self.world.guilds[name].join_last_if(lambda: True)

    async def find(self, members=1):
        async def progress(stage, _text, _data=None):
            self.stages.append(stage)

        report = TaskReport(new_task_id())
        submission = TaskSubmission(Path(), None, {}, members, deadline_s=60)
        with NodeTracer(self.world.recorder.provider).trace_task(
            report.task_id
        ) as span:
            self.task = executor_selection.Task(
                submission, FILES, progress, report, TaskSpanRecorder(span)
            )
            return await self.harness.find(self.task)

    async def run(self, members=1):
        """Complete a task, and return the name of its executor."""
        accepted = await self.find(members)
        executor = accepted.assignment.executor
        with self.harness.at_work(accepted, self.task):
            self.history.record(executor, "completed")
        await trio.sleep(2)  # the others' requests arrive, within their rate limits
        return next(name for name in self.world.offers if id_of(name) == executor)

    def delay(self, name, delay_s):
        """Let a peer's requests to join arrive later than the others'."""
        peer = self.world.peers[name]
        request = peer.request

        async def delayed(*arguments, **options):
            await trio.sleep(delay_s)
            return await request(*arguments, **options)

        peer.request = delayed

    @property
    def guilds(self):
        return len(self.world.spans("guild.create"))


@asynccontextmanager
async def open_network(**offers):
    async with open_guild_world(
        {"a": {}, **offers}, heartbeat_interval_s=1000
    ) as world:
        yield Network(world)


@pytest.mark.parametrize(
    "refusal", ["price", "manifest", "unpaid_tasks", "store_unavailable"]
)
async def test_rejection_by_first_joiner_falls_back_to_second(autojump_clock, refusal):
    first = priced_at(101) if refusal == "price" else ANY_PRICE
    async with open_network(first=first, second=ANY_PRICE) as network:
        network.refusals["first"] = [refusal]
        network.joins_late("second")

        accepted = await network.find()

    assert accepted.assignment.executor == id_of("second")
    assert network.stages == [
        "guild.formed",
        "task.declined",
        "guild.formed",
        "task.accepted",
    ]


async def test_retry_guild_has_same_size(autojump_clock):
    async with open_network(
        first=priced_at(101), w=WITNESS, second=ANY_PRICE
    ) as network:
        network.joins_late("second")

        accepted = await network.find(members=2)

    assert accepted.assignment.executor == id_of("second")
    assert (network.guilds, len(accepted.guild.members)) == (2, 3)


async def test_task_waits_for_affordable_busy_executor(autojump_clock):
    async with open_network(first=priced_at(101), second=ANY_PRICE) as network:
        network.refusals["second"] = ["executor_busy"] * 3
        network.joins_late("second")

        accepted = await network.find()

    assert accepted.assignment.executor == id_of("second")
    # One guild without the late executor, then the attempts before polling is untraced.
    assert network.guilds == 1 + executor_selection.MAX_TRACED_WAITS
    assert network.refusals["second"] == []


async def test_known_working_executor_may_join_late(autojump_clock):
    async with open_network(first=priced_at(101), second=ANY_PRICE) as network:
        with network.harness.at_work(await network.find(), network.task):
            until_s = trio.current_time() + 3 * executor_selection.FORMATION_TIMEOUT_S
            network.world.network.loses = lambda _topic, _sender, receiver: (
                receiver == id_of("second") and trio.current_time() < until_s
            )

            accepted = await network.find()

    assert accepted.assignment.executor == id_of("second")


@pytest.mark.parametrize("late", ["cheap", "costly"])
async def test_error_suggests_lowest_price_across_guilds(autojump_clock, late):
    async with open_network(cheap=priced_at(101), costly=priced_at(999)) as network:
        network.joins_late(late)

        with pytest.raises(NoExecutorError, match=r'none of 2 .* \(2\).*"base": 101,'):
            await network.find()

    assert network.guilds == 2


async def test_error_includes_rejections_from_earlier_guilds(autojump_clock):
    async with open_network(small=ANY_PRICE, costly=priced_at(999)) as network:
        network.refusals["small"] = ["manifest"]
        network.joins_late("costly")

        with pytest.raises(NoExecutorError, match=r'"so it is" \(1\), price \(1\);'):
            await network.find()


async def test_sole_peer_rejection_is_raised_immediately(autojump_clock):
    async with open_network(only=priced_at(101)) as network:
        started_s = trio.current_time()

        with pytest.raises(NoExecutorError, match=r"the only executor .*: price;"):
            await network.find()

        assert trio.current_time() == started_s


async def test_rejection_is_raised_if_no_other_executor_joins(autojump_clock):
    async with open_network(only=ANY_PRICE, w=WITNESS) as network:
        network.refusals["only"] = ["manifest"]
        started_s = trio.current_time()

        with pytest.raises(ManifestError):
            await network.find()

        assert (
            trio.current_time() - started_s
            == executor_selection.RETRY_FORMATION_TIMEOUT_S
        )


async def test_search_stops_after_max_refusals(autojump_clock, monkeypatch):
    monkeypatch.setattr(executor_selection, "MAX_REFUSALS", 2)
    async with open_network(**dict.fromkeys("bcd", priced_at(101))) as network:
        with pytest.raises(NoExecutorError, match="none of 2 "):
            await network.find()


@pytest.mark.parametrize("error", [ChainUnreachableError, InsufficientBalanceError])
async def test_task_goes_to_an_executor_that_can_be_paid(autojump_clock, error):
    async with open_network(unpaid=ANY_PRICE, paid=ANY_PRICE) as network:
        network.funds.errors[id_of("unpaid")] = error("no channel")
        network.joins_late("paid")

        assert await network.run() == "paid"


async def test_task_fails_if_no_executor_can_be_paid(autojump_clock):
    async with open_network(b=ANY_PRICE, c=ANY_PRICE) as network:
        await network.run()
        network.funds.errors = {id_of(n): ChainUnreachableError("down") for n in "bc"}
        started_s = trio.current_time()

        with pytest.raises(ChainUnreachableError):
            await network.find()

        assert trio.current_time() - started_s < 1


async def test_single_tasks_are_spread_over_equal_executors(autojump_clock):
    names = "bcdefg"
    async with open_network(**dict.fromkeys(names, ANY_PRICE)) as network:
        for place, name in enumerate(names):
            network.delay(name, place * 0.02)

        counts = Counter([await network.run() for _ in range(18)])

    assert counts == dict.fromkeys(names, 3)


async def test_nearest_executor_does_not_yield_to_one_with_another_price(
    autojump_clock,
):
    async with open_network(near=priced_at(5), far=priced_at(6)) as network:
        network.delay("far", 0.02)

        assert {await network.run() for _ in range(4)} == {"near"}


async def test_busy_executor_misses_its_turn(autojump_clock):
    async with open_network(idle=ANY_PRICE, busy=ANY_PRICE) as network:
        network.joins_late("busy")

        assert {await network.run() for _ in range(4)} == {"idle"}


async def test_disconnected_executor_delays_no_task(autojump_clock):
    async with open_network(near=ANY_PRICE, gone=ANY_PRICE) as network:
        network.delay("gone", 0.02)
        assert await network.run() == "near"
        await network.world.host("gone").vanish()
        await network.world.peers["a"].wait_lost(id_of("gone"))
        started_s = trio.current_time()

        await network.find()

        assert trio.current_time() - started_s < TURN_S
