"""`Assignments` in virtual time: bidder order, timeouts and executor history."""

from functools import partial

import pytest
import trio

from kit.guild.world import id_of
from kit.node.assignments import (
    NO_RESPONSE_S,
    open_assignments,
)
from kit.node.pending_tasks import PENDING
from zerostate.errors import (
    ExecutorBusyError,
    NoExecutorError,
    PeerLostError,
    RemoteError,
    RequestTimeoutError,
    TaskDeadlineError,
)
from zerostate.execution.manifest import PriceTerms
from zerostate.execution.signed_manifest import open_manifest
from zerostate.ids import new_guild_id, new_task_id
from zerostate.node.storage.history import Record
from zerostate.node.task.assignment import (
    ASSIGNMENT_BUDGET_S,
    MAX_ASSIGNED,
    MAX_UNRESPONSIVE,
)
from zerostate.node.task.transfer import RECONNECT_GRACE_S


async def test_best_bidder_is_requested_at_its_price(autojump_clock):
    async with open_assignments() as harness:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b", "c")

        assert assignment.executor == harness.report.executor == id_of("b")
        ((request,), received_by_c) = harness.requests["b"], harness.requests["c"]
        terms = PriceTerms(base=5, per_gigafuel=7, max_total=75)
        sent = open_manifest(request.manifest, requester=id_of("a"))
        assert sent.price == terms
        assert assignment.manifest == request.manifest
        assert assignment.files.manifest.price == terms
        assert (received_by_c, harness.stages) == ([], [])
        assert harness.root.attributes["task.asked"] == 1
        assert harness.root.events == ()
        assert len(harness.history) == 0


async def test_unresponsive_bidder_is_marked_lost_and_skipped(autojump_clock):
    async with open_assignments() as harness:
        harness.does("c", harness.accept)
        started_s = trio.current_time()
        assignment = await harness.assign("b", "c")

        assert trio.current_time() - started_s == NO_RESPONSE_S
        assert assignment.executor == harness.report.executor == id_of("c")
        assert len(harness.requests["b"]) == 1
        assert harness.history.of(id_of("b")) == Record(lost=1)
        assert harness.history.of(id_of("c")) == Record()
        ((stage, text),) = harness.stages
        assert stage == "task.declined"
        assert text.startswith(f"{id_of('b')} did not accept")
        (event,) = harness.root.events
        assert event.name == "task.declined"
        assert event.attributes == {
            "peer.id": id_of("b"),
            "error.type": "request_timeout",
        }
        assert harness.root.attributes["task.asked"] == 2
        assert harness.root.status.is_unset


async def test_disconnected_bidder_is_skipped_immediately(autojump_clock):
    async with open_assignments() as harness:
        harness.does("c", harness.accept)
        await harness.world.host("b").vanish()
        started_s = trio.current_time()
        assignment = await harness.assign("b", "c")

        assert trio.current_time() == started_s
        assert assignment.executor == id_of("c")
        assert harness.history.of(id_of("b")) == Record(lost=1)


@pytest.mark.parametrize("outcome", ["executor_busy", "price", "manifest"])
async def test_declining_bidder_is_not_marked_lost(autojump_clock, outcome):
    async def decline(name, task_id):
        await harness.finish(name, task_id, outcome)

    async with open_assignments() as harness:
        harness.does("b", decline)
        harness.does("c", harness.accept)
        started_s = trio.current_time()
        assignment = await harness.assign("b", "c")

        assert trio.current_time() == started_s
        assert assignment.executor == id_of("c")
        assert len(harness.history) == 0
        (event,) = harness.root.events
        assert event.attributes["error.type"] == outcome


async def test_assign_raises_last_bidders_error(autojump_clock):
    async with open_assignments() as harness:
        harness.does("c", harness.finish)

        with pytest.raises(ExecutorBusyError, match="so it is"):
            await harness.assign("b", "c")
        assert harness.root.attributes["error.type"] == "executor_busy"
        with pytest.raises(RequestTimeoutError):
            await harness.assign("b")


async def test_declining_own_bid_is_recorded_in_history(autojump_clock):
    async with open_assignments() as harness:
        harness.does("b", harness.finish)
        harness.does("c", harness.accept)
        later_ns = harness.world.clock.monotonic_ns() + 1_000_000_000
        await harness.assign("b", "c", expires_ns=later_ns)

        assert harness.history.of(id_of("b")) == Record(declined=1)
        assert harness.history.of(id_of("c")) == Record()


async def test_immediate_declines_do_not_exhaust_attempts(autojump_clock):
    async with open_assignments() as harness:
        for name in "bcd":
            harness.does(name, harness.finish)
        harness.does("e", harness.accept)

        assert (await harness.assign("b", "c", "d", "e")).executor == id_of("e")
        assert harness.root.attributes["task.asked"] == 4


async def test_slow_declines_consume_time_budget(
    autojump_clock,
):
    async def decline_late(name, task_id):
        await trio.sleep(ASSIGNMENT_BUDGET_S / 4 + 0.5)
        await harness.finish(name, task_id)

    async with open_assignments() as harness:
        for name in "bcde":
            harness.does(name, decline_late)
        started_s = trio.current_time()

        with pytest.raises(ExecutorBusyError):
            await harness.assign("b", "c", "d", "e", "b")
        assert (
            ASSIGNMENT_BUDGET_S
            < trio.current_time() - started_s
            < ASSIGNMENT_BUDGET_S + NO_RESPONSE_S
        )
        assert [len(harness.requests[name]) for name in "bcde"] == [1, 1, 1, 1]


async def test_unresponsive_bidders_are_limited(autojump_clock):
    assert MAX_UNRESPONSIVE == 3
    async with open_assignments() as harness:
        harness.does("e", harness.accept)

        with pytest.raises(RequestTimeoutError):
            await harness.assign("b", "c", "d", "e")
        assert [len(harness.requests[name]) for name in "bcde"] == [1, 1, 1, 0]
        declined = [e for e in harness.root.events if e.name == "task.declined"]
        assigned = [event.attributes["peer.id"] for event in declined]
        assert assigned == [id_of(name) for name in "bcd"]


async def test_late_acceptance_is_rejected(autojump_clock):
    async def accept_late(name, task_id):
        await trio.sleep(NO_RESPONSE_S + 1)
        try:
            inputs.append(await harness.accept(name, task_id))
        except RemoteError as exc:
            error_codes.append(exc.remote_code)

    inputs, error_codes = [], []
    async with open_assignments() as harness:
        harness.does("b", accept_late)
        harness.does("c", harness.accept)
        assignment = await harness.assign("b", "c")
        await trio.sleep(10)

        assert (inputs, error_codes) == ([], ["not_a_member"])
        assert assignment.executor == id_of("c")


async def test_expired_bid_is_skipped(autojump_clock):
    async with open_assignments() as harness:
        harness.does("c", harness.accept)
        soon_ns = harness.world.clock.monotonic_ns() + 1_000_000_000

        with pytest.raises(RequestTimeoutError):
            await harness.assign("b", "c", expires_ns=soon_ns)
        assert harness.requests["c"] == []
        with pytest.raises(NoExecutorError, match="all bids have expired"):
            await harness.assign("c", expires_ns=soon_ns)


async def test_request_lost_in_gossip_is_resent_and_handled_once(
    autojump_clock,
):
    async with open_assignments() as harness:
        harness.world.lose_gossip()
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")

        assert assignment.is_accepted
        assert len(harness.requests["b"]) == 1


async def test_assignment_tolerates_half_of_gossip_being_lost(autojump_clock):
    async with open_assignments() as harness:
        sent = []
        harness.world.network.loses = lambda *_: bool(sent.append(0)) or len(sent) % 2
        for name in "bcde":
            harness.does(name, harness.accept)
        for _ in range(5):
            for name in "bcde":
                assert (await harness.assign(name)).executor == id_of(name)
                harness.assignments.release(harness.report.task_id, harness.guild_id)

        assert [len(harness.requests[name]) for name in "bcde"] == [5] * 4
        assert len(sent) >= 20


async def test_concurrent_assignments_are_limited(autojump_clock):
    async with open_assignments() as harness:
        harness.does("b", harness.accept)
        for _ in range(MAX_ASSIGNED):
            await harness.assign("b")

        with pytest.raises(
            ExecutorBusyError, match=f"{MAX_ASSIGNED} tasks are already"
        ):
            await harness.assign("b")
        harness.assignments.release(new_task_id(), harness.guild_id)
        harness.assignments.release(harness.report.task_id, new_guild_id())
        with pytest.raises(ExecutorBusyError):
            await harness.assign("b")


async def test_first_result_wins(autojump_clock):
    async def run(name, task_id):
        await harness.accept(name, task_id)
        for outcome in ("ok", "trap"):
            await harness.finish(name, task_id, outcome)

    async with open_assignments() as harness:
        harness.does("b", run)
        assignment = await harness.assign("b")

        result = await harness.assignments.wait_for_result(assignment, 5)
        await trio.testing.wait_all_tasks_blocked()
        assert result.outcome == assignment.result.outcome == "ok"


async def test_wait_for_result_raises_on_deadline_or_disconnect(autojump_clock):
    async with open_assignments() as harness:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")

        with pytest.raises(TaskDeadlineError, match="no result within 5 s"):
            await harness.assignments.wait_for_result(assignment, 5)
        await harness.world.host("b").vanish()
        with pytest.raises(PeerLostError, match="disconnected during the task"):
            await harness.assignments.wait_for_result(assignment, 5)


async def test_output_transfer_resumes_after_reconnect(autojump_clock):
    async with open_assignments() as harness, trio.open_nursery() as nursery:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")
        finish = partial(harness.finish, "b", harness.report.task_id, "ok")
        await finish(output=b"one, ", is_piece=True)

        async def come_back():
            await harness.world.host("b").vanish()
            await trio.sleep(RECONNECT_GRACE_S / 2)
            await harness.world.connect("a", "b")
            await finish(output=b"two", offset=5)

        nursery.start_soon(come_back)
        result = await harness.assignments.wait_for_result(assignment, 60)
        assert result.output == b"one, two"
        harness.assignments.release(harness.report.task_id, harness.guild_id)


async def test_output_transfer_fails_without_reconnect(autojump_clock):
    async with open_assignments() as harness:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")
        task_id = harness.report.task_id
        await harness.finish("b", task_id, "ok", output=b"one, ", is_piece=True)
        await harness.world.host("b").vanish()

        with pytest.raises(PeerLostError, match="disconnected during the task"):
            await harness.assignments.wait_for_result(assignment, 600)
        assert trio.current_time() >= RECONNECT_GRACE_S


async def lose(harness, name):
    """Assign a task to `name`, treat it as lost, and return the `allow_late_result` assignment."""
    harness.does(name, harness.accept)
    lost = await harness.assign(name)
    harness.assignments.release(harness.report.task_id, harness.guild_id)
    return harness.assignments.allow_late_result(lost)


async def test_run_time_of_a_lost_executor_counts_from_its_request(autojump_clock):
    async with open_assignments() as harness:
        harness.does("b", harness.accept)
        lost = await harness.assign("b")
        await trio.sleep(600)

        assert harness.assignments.allow_late_result(lost).offered_s == lost.offered_s


async def test_lost_executor_may_deliver_result_before_reassignment(
    autojump_clock,
):
    async with open_assignments() as harness, trio.open_nursery() as nursery:
        back = await lose(harness, "b")
        task_id = harness.report.task_id
        # An abort is not a result: another executor may still complete the task.
        await harness.finish("b", task_id, "peer_lost")
        assert not back.ended.is_set()

        nursery.start_soon(partial(harness.finish, "b", task_id, "ok", receipt=b"it"))
        await back.ended.wait()
        assert back.result.receipt == b"it"
        back.taken.set()
        with pytest.raises(RemoteError, match="not_a_member"):
            await harness.accept("c", task_id)


async def test_lost_executor_is_not_replaced_once_delivering(
    autojump_clock,
):
    async with open_assignments() as harness, trio.open_nursery() as nursery:
        back = await lose(harness, "b")
        task_id = harness.report.task_id
        # An empty chunk probes whether the result is still wanted.
        await harness.finish("b", task_id, is_piece=True)
        assert back.returned.is_set()

        harness.does("c", harness.accept)
        with pytest.raises(NoExecutorError, match="reconnected with the result"):
            await harness.assign("c", task_id=task_id)
        nursery.start_soon(partial(harness.finish, "b", task_id, "ok", receipt=b"it"))
        await back.ended.wait()
        assert back.result.receipt == b"it"
        back.taken.set()


async def test_lost_executor_result_is_rejected_after_reassignment(autojump_clock):
    async with open_assignments() as harness:
        back = await lose(harness, "b")
        harness.does("c", harness.accept)
        await harness.assign("c", task_id=harness.report.task_id)

        with pytest.raises(RemoteError, match="not_a_member"):
            await harness.finish("b", harness.report.task_id, "ok", receipt=b"it")
        assert back.result is None


async def test_disconnect_during_acceptance_counts_as_accepted(autojump_clock):
    """The executor may have reconnected and started, so its result must stay acceptable."""

    class Disk:
        def get(self, _task_id):
            return PENDING

        async def save(self, _task_id, pending):
            assert pending.expected.executor == id_of("b")
            await harness.world.host("b").vanish()
            await trio.sleep(1)

    async with open_assignments(Disk()) as harness:
        harness.does("b", harness.accept)
        assignment = await harness.assign("b")

        assert assignment.is_accepted
        with pytest.raises(PeerLostError):
            await harness.assignments.wait_for_result(assignment, 5)
