"""Both sides of a task whose connection is lost, in virtual time."""

import pytest
import trio

from kit.guild.world import id_of
from kit.node.assignments import open_assignments
from kit.node.executor_world import open_executor
from zerostate.errors import (
    NotAMemberError,
    P2PError,
    PeerLostError,
    TaskInterruptedError,
)
from zerostate.node.task.transfer import DISCONNECT_GRACE_S, PROBE_INTERVAL_S


def is_running(harness):
    return bool(harness.executor._in_progress)


async def start_and_disconnect(harness, outage_s):
    harness.runner.takes_s = 100 + outage_s + 30
    await harness.send()
    await harness.requester.host.vanish()
    await trio.sleep(outage_s)


@pytest.mark.threat("greedy-requester")
async def test_executor_aborts_after_the_grace_period(autojump_clock):
    async with open_executor() as harness:
        await start_and_disconnect(harness, DISCONNECT_GRACE_S - 1)
        assert is_running(harness)
        await trio.sleep(2)
        assert not is_running(harness)
        assert not harness.runner.receipts
        assert harness.earnings.noted == {}


@pytest.mark.parametrize("is_wanted", [True, False])
async def test_executor_continues_after_an_outage_if_the_task_is_wanted(
    autojump_clock, is_wanted
):
    async def reject():
        raise NotAMemberError("reassigned")

    async with open_executor() as harness:
        await start_and_disconnect(harness, 75)
        harness.on_result += [] if is_wanted else [reject]
        await harness.requester.node.connect(harness.peers.addresses[0])
        await trio.sleep(40)

        outcomes = [
            result.outcome for _, result in harness.results if not result.is_piece
        ]
        assert outcomes == (["ok"] if is_wanted else [])
        assert not is_running(harness)


@pytest.mark.parametrize(
    ("worked_s", "outage_s", "probes", "lost_after_s"),
    [
        (5, 1, True, 0),
        (20, 25, True, 20),
        pytest.param(200, 190, True, DISCONNECT_GRACE_S, marks=pytest.mark.slow),
        (20, 15, False, 15 + 2 * PROBE_INTERVAL_S),
        (20, 15, True, None),
    ],
)
async def test_requester_waits_for_as_long_as_the_executor_had_worked(
    autojump_clock, worked_s, outage_s, probes, lost_after_s
):
    async def interrupt():
        await trio.sleep(worked_s)
        await harness.world.host("b").vanish()
        await trio.sleep(outage_s)
        peers = harness.world.peers
        await peers["a"].connect(peers["b"].addresses[0])
        if probes:
            await harness.finish("b", harness.report.task_id, "", is_piece=True)
        await trio.sleep(15)
        await harness.finish("b", harness.report.task_id, "trap")

    async with open_assignments() as harness, trio.open_nursery() as nursery:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")
        lost_at_s = trio.current_time() + worked_s
        nursery.start_soon(interrupt)
        waiting = harness.assignments.wait_for_result(assignment, 5000)
        if lost_after_s is None:
            assert (await waiting).outcome == "trap"
        else:
            with pytest.raises(PeerLostError):
                await waiting
            assert trio.current_time() - lost_at_s == pytest.approx(lost_after_s, abs=1)
        nursery.cancel_scope.cancel()


async def test_disconnect_during_own_suspension_is_an_interruption(autojump_clock):
    async def suspend():
        await trio.sleep(2)
        harness.assignments._parts.clock.advance(60)
        await harness.world.host("b").vanish()

    async with open_assignments() as harness, trio.open_nursery() as nursery:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")
        nursery.start_soon(suspend)
        with pytest.raises(TaskInterruptedError, match="suspended"):
            await harness.assignments.wait_for_result(assignment, 5000)


@pytest.mark.parametrize(
    ("silent", "error"), [("b", PeerLostError), ("bcde", TaskInterruptedError)]
)
async def test_executor_is_not_at_fault_if_all_peers_fall_silent(
    autojump_clock, silent, error
):
    async with open_assignments() as harness:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")
        for name in silent:
            harness.world.host(name).freeze()
        with pytest.raises(error):
            await harness.assignments.wait_for_result(assignment, 5000)
        for name in silent:
            harness.world.host(name).thaw()


@pytest.mark.parametrize(("silent", "lost"), [("b", 1), ("bcde", 0)])
async def test_unanswered_request_does_not_count_if_all_peers_fall_silent(
    autojump_clock, silent, lost
):
    async with open_assignments() as harness:
        for name in silent:
            harness.world.host(name).freeze()
        with pytest.raises(P2PError):
            await harness.assign("b")
        for name in silent:
            harness.world.host(name).thaw()

        assert harness.history.of(id_of("b")).lost == lost
