"""Reports of an executor with a full disk or a wrong clock, in virtual time."""

import logging

import pytest
import trio

from kit.guild.world import TrioClock, id_of, open_guild_world
from kit.node.executor_world import open_executor
from unit.node.task.test_executor_pool import WASM, open_pool
from zerostate.errors import GuildNotFormedError, RemoteError, StoreUnavailableError
from zerostate.node import messages_pb2 as pb
from zerostate.node.task.executor_health import CHECK_INTERVAL_S, ExecutorHealth
from zerostate.node.task.queue import MAX_BACKOFF_S
from zerostate.node.task.report import MAX_MESSAGE_CHARS, failure_of


class HealthyDisk:
    def require_free_space(self): ...


async def measure_clock(world, name, offset_s, *, by="a"):
    """Let `by` measure the clock of `name`, and find it off by `offset_s`."""
    clock = TrioClock()
    clock.advance(-offset_s)
    health = world.peers[by].health
    health._clocks._clock = clock
    await health.check(id_of(name))


def wait_reason(pool):
    queue = pool.selector.queue
    (reason,) = {queue.wait_reason(task_id) for task_id in queue._entries}
    return reason


async def test_full_disk_is_logged_once_per_change(autojump_clock, caplog):
    caplog.set_level(logging.INFO, "zerostate.node")
    async with open_executor() as harness, trio.open_nursery() as nursery:
        health = harness.executor.health
        nursery.start_soon(health.run)
        for free_mib in (3, 2):
            harness.outbox.full = StoreUnavailableError(f"{free_mib} MiB are free")
            await harness.offer()
            await trio.sleep(2 * CHECK_INTERVAL_S)
        assert health.problems == {"disk": "2 MiB are free"}
        harness.outbox.full = None
        await trio.sleep(2 * CHECK_INTERVAL_S)
        assert not health.problems
        nursery.cancel_scope.cancel()

    assert caplog.messages == [
        "executor unusable: 3 MiB are free",
        "executor no longer reports a disk problem",
    ]


@pytest.mark.parametrize(("other_s", "problems"), [(300, ["clock"]), (2, [])])
async def test_executor_doubts_its_clock_only_if_all_peers_disagree(
    autojump_clock, other_s, problems
):
    async with open_guild_world(p2p={"health_interval_s": 0}) as world:
        await measure_clock(world, "a", 300, by="b")
        await measure_clock(world, "c", other_s, by="b")
        health = ExecutorHealth(world.peers["b"], HealthyDisk())
        with trio.move_on_after(CHECK_INTERVAL_S):
            await health.run()

        assert list(health.problems) == problems


@pytest.mark.parametrize(
    ("offset_s", "text"), [(300, "300 s ahead of"), (-30, "30 s behind")]
)
async def test_formation_error_names_the_peer_with_a_wrong_clock(
    autojump_clock, offset_s, text
):
    async with open_guild_world(p2p={"health_interval_s": 0}) as world:
        await measure_clock(world, "b", offset_s)
        world.network.loses = lambda *_message: True
        with pytest.raises(GuildNotFormedError) as caught:
            await world.form(members=1, needs=("wasm",))

        assert f"{id_of('b')} reports a clock {text} this node's" in str(caught.value)
        assert "none offers" not in str(caught.value)
        await world.peers["a"].disconnect(id_of("b"))
        assert not world.peers["a"].health.describe_skew()


async def test_job_waits_for_an_executor_with_a_full_disk(autojump_clock):
    async def free_space():
        await trio.sleep(5)
        reason = wait_reason(pool)
        assert reason.startswith("an executor declined because of its disk")
        assert id_of("b") in reason
        assert "busy" not in reason
        del pool.behaviour["b"]

    async with open_pool(b=WASM) as pool, trio.open_nursery() as nursery:
        pool.behaviour["b"] = "store_unavailable"
        nursery.start_soon(free_space)
        await pool.find(waits_for_absent=True)
        nursery.start_soon(pool.find)
        await trio.sleep(MAX_BACKOFF_S)

        assert wait_reason(pool) == "all eligible executors are busy (1 for this task)"
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("offers", "text"),
    [({}, "none offers wasm"), (WASM, "excluded after a failed spot check")],
)
async def test_waiting_job_says_why_it_has_no_executor(autojump_clock, offers, text):
    async with open_pool(b=offers) as pool, trio.open_nursery() as nursery:
        if offers:
            pool.selector._parts.history.record(id_of("b"), "contradicted")
        nursery.start_soon(lambda: pool.find(waits_for_absent=True))
        await trio.sleep(15)

        assert text in wait_reason(pool)
        nursery.cancel_scope.cancel()


def test_message_of_an_executor_is_a_bounded_claim():
    result = pb.TaskResult(outcome="store_unavailable", message="a\n" + "b" * 10**6)

    failure = failure_of(result, "bob")

    assert isinstance(failure, RemoteError)
    claim = "a\\n" + "b" * (MAX_MESSAGE_CHARS - 2)
    assert str(failure) == f'store_unavailable: bob reports "{claim}"'
