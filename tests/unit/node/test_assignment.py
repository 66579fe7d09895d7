"""`Assignments` in virtual time: bidder order, timeouts and executor history."""

from functools import partial

import pytest
import trio

from kit.guild.world import id_of
from kit.node.begun_tasks import BEGUN
from kit.node.hiring import (
    UNANSWERED_S,
    open_hiring,
)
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
    MAX_ASKING_S,
    MAX_ASSIGNED,
    MAX_UNANSWERED,
)
from zerostate.node.task.transfer import RETURN_S


async def test_best_bidder_is_requested_at_its_price(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("b", hiring.accept)
        assignment = await hiring.assign("b", "c")

        assert assignment.executor == hiring.report.executor == id_of("b")
        ((request,), received_by_c) = hiring.requests["b"], hiring.requests["c"]
        terms = PriceTerms(base=5, per_gigafuel=7, max_total=75)
        sent = open_manifest(request.manifest, requester=id_of("a"))
        assert sent.price == terms
        assert assignment.manifest == request.manifest
        assert assignment.files.manifest.price == terms
        assert (received_by_c, hiring.stages) == ([], [])
        assert hiring.root.attributes["task.asked"] == 1
        assert hiring.root.events == ()
        assert len(hiring.history) == 0


async def test_unresponsive_bidder_is_marked_lost_and_skipped(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("c", hiring.accept)
        began_s = trio.current_time()
        assignment = await hiring.assign("b", "c")

        assert trio.current_time() - began_s == UNANSWERED_S
        assert assignment.executor == hiring.report.executor == id_of("c")
        assert len(hiring.requests["b"]) == 1
        assert hiring.history.of(id_of("b")) == Record(lost=1)
        assert hiring.history.of(id_of("c")) == Record()
        ((stage, text),) = hiring.stages
        assert stage == "task.declined"
        assert text.startswith(f"{id_of('b')} did not accept")
        (event,) = hiring.root.events
        assert event.name == "task.declined"
        assert event.attributes == {
            "peer.id": id_of("b"),
            "error.type": "request_timeout",
        }
        assert hiring.root.attributes["task.asked"] == 2
        assert hiring.root.status.is_unset


async def test_disconnected_bidder_is_skipped_immediately(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("c", hiring.accept)
        await hiring.world.host("b").vanish()
        began_s = trio.current_time()
        assignment = await hiring.assign("b", "c")

        assert trio.current_time() == began_s
        assert assignment.executor == id_of("c")
        assert hiring.history.of(id_of("b")) == Record(lost=1)


@pytest.mark.parametrize("outcome", ["executor_busy", "price", "manifest"])
async def test_declining_bidder_is_not_marked_lost(autojump_clock, outcome):
    async def decline(name, task_id):
        await hiring.finish(name, task_id, outcome)

    async with open_hiring() as hiring:
        hiring.does("b", decline)
        hiring.does("c", hiring.accept)
        began_s = trio.current_time()
        assignment = await hiring.assign("b", "c")

        assert trio.current_time() == began_s
        assert assignment.executor == id_of("c")
        assert len(hiring.history) == 0
        (event,) = hiring.root.events
        assert event.attributes["error.type"] == outcome


async def test_assign_raises_last_bidders_error(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("c", hiring.finish)

        with pytest.raises(ExecutorBusyError, match="so it is"):
            await hiring.assign("b", "c")
        assert hiring.root.attributes["error.type"] == "executor_busy"
        with pytest.raises(RequestTimeoutError):
            await hiring.assign("b")


async def test_declining_own_bid_is_recorded_in_history(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("b", hiring.finish)
        hiring.does("c", hiring.accept)
        later_ns = hiring.world.clock.monotonic_ns() + 1_000_000_000
        await hiring.assign("b", "c", expires_ns=later_ns)

        assert hiring.history.of(id_of("b")) == Record(declined=1)
        assert hiring.history.of(id_of("c")) == Record()


async def test_immediate_declines_do_not_exhaust_attempts(autojump_clock):
    async with open_hiring() as hiring:
        for name in "bcd":
            hiring.does(name, hiring.finish)
        hiring.does("e", hiring.accept)

        assert (await hiring.assign("b", "c", "d", "e")).executor == id_of("e")
        assert hiring.root.attributes["task.asked"] == 4


async def test_slow_declines_consume_time_budget(
    autojump_clock,
):
    async def decline_late(name, task_id):
        await trio.sleep(MAX_ASKING_S / 4 + 0.5)
        await hiring.finish(name, task_id)

    async with open_hiring() as hiring:
        for name in "bcde":
            hiring.does(name, decline_late)
        began_s = trio.current_time()

        with pytest.raises(ExecutorBusyError):
            await hiring.assign("b", "c", "d", "e", "b")
        assert (
            MAX_ASKING_S < trio.current_time() - began_s < MAX_ASKING_S + UNANSWERED_S
        )
        assert [len(hiring.requests[name]) for name in "bcde"] == [1, 1, 1, 1]


async def test_unresponsive_bidders_are_limited(autojump_clock):
    assert MAX_UNANSWERED == 3
    async with open_hiring() as hiring:
        hiring.does("e", hiring.accept)

        with pytest.raises(RequestTimeoutError):
            await hiring.assign("b", "c", "d", "e")
        assert [len(hiring.requests[name]) for name in "bcde"] == [1, 1, 1, 0]
        declined = [e for e in hiring.root.events if e.name == "task.declined"]
        asked = [event.attributes["peer.id"] for event in declined]
        assert asked == [id_of(name) for name in "bcd"]


async def test_late_acceptance_is_rejected(autojump_clock):
    async def accept_late(name, task_id):
        await trio.sleep(UNANSWERED_S + 1)
        try:
            inputs.append(await hiring.accept(name, task_id))
        except RemoteError as exc:
            error_codes.append(exc.remote_code)

    inputs, error_codes = [], []
    async with open_hiring() as hiring:
        hiring.does("b", accept_late)
        hiring.does("c", hiring.accept)
        assignment = await hiring.assign("b", "c")
        await trio.sleep(10)

        assert (inputs, error_codes) == ([], ["not_a_member"])
        assert assignment.executor == id_of("c")


async def test_expired_bid_is_skipped(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("c", hiring.accept)
        soon_ns = hiring.world.clock.monotonic_ns() + 1_000_000_000

        with pytest.raises(RequestTimeoutError):
            await hiring.assign("b", "c", expires_ns=soon_ns)
        assert hiring.requests["c"] == []
        with pytest.raises(NoExecutorError, match="all bids have expired"):
            await hiring.assign("c", expires_ns=soon_ns)


async def test_request_lost_in_gossip_is_resent_and_handled_once(
    autojump_clock,
):
    async with open_hiring() as hiring:
        hiring.world.lose_gossip()
        hiring.does("b", hiring.accept)
        assignment = await hiring.assign("b")

        assert assignment.is_accepted
        assert len(hiring.requests["b"]) == 1


async def test_assignment_tolerates_half_of_gossip_being_lost(autojump_clock):
    async with open_hiring() as hiring:
        sent = []
        hiring.world.network.loses = lambda *_: bool(sent.append(0)) or len(sent) % 2
        for name in "bcde":
            hiring.does(name, hiring.accept)
        for _ in range(5):
            for name in "bcde":
                assert (await hiring.assign(name)).executor == id_of(name)
                hiring.assignments.release(hiring.report.task_id, hiring.guild_id)

        assert [len(hiring.requests[name]) for name in "bcde"] == [5] * 4
        assert len(sent) >= 20


async def test_concurrent_assignments_are_limited(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("b", hiring.accept)
        for _ in range(MAX_ASSIGNED):
            await hiring.assign("b")

        with pytest.raises(
            ExecutorBusyError, match=f"{MAX_ASSIGNED} tasks are already"
        ):
            await hiring.assign("b")
        hiring.assignments.release(new_task_id(), hiring.guild_id)
        hiring.assignments.release(hiring.report.task_id, new_guild_id())
        with pytest.raises(ExecutorBusyError):
            await hiring.assign("b")


async def test_first_result_wins(autojump_clock):
    async def run(name, task_id):
        await hiring.accept(name, task_id)
        for outcome in ("ok", "trap"):
            await hiring.finish(name, task_id, outcome)

    async with open_hiring() as hiring:
        hiring.does("b", run)
        assignment = await hiring.assign("b")

        result = await hiring.assignments.wait_for_result(assignment, 5)
        await trio.testing.wait_all_tasks_blocked()
        assert result.outcome == assignment.result.outcome == "ok"


async def test_wait_for_result_raises_on_deadline_or_disconnect(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("b", hiring.accept)
        assignment = await hiring.assign("b")

        with pytest.raises(TaskDeadlineError, match="no result within 5 s"):
            await hiring.assignments.wait_for_result(assignment, 5)
        await hiring.world.host("b").vanish()
        with pytest.raises(PeerLostError, match="disconnected during the task"):
            await hiring.assignments.wait_for_result(assignment, 5)


async def test_output_transfer_resumes_after_reconnect(autojump_clock):
    async with open_hiring() as hiring, trio.open_nursery() as nursery:
        hiring.does("b", hiring.accept)
        assignment = await hiring.assign("b")
        finish = partial(hiring.finish, "b", hiring.report.task_id, "ok")
        await finish(output=b"one, ", is_piece=True)

        async def come_back():
            await hiring.world.host("b").vanish()
            await trio.sleep(RETURN_S / 2)
            await hiring.world.connect("a", "b")
            await finish(output=b"two", offset=5)

        nursery.start_soon(come_back)
        result = await hiring.assignments.wait_for_result(assignment, 60)
        assert result.output == b"one, two"
        hiring.assignments.release(hiring.report.task_id, hiring.guild_id)


async def test_output_transfer_fails_without_reconnect(autojump_clock):
    async with open_hiring() as hiring:
        hiring.does("b", hiring.accept)
        assignment = await hiring.assign("b")
        task_id = hiring.report.task_id
        await hiring.finish("b", task_id, "ok", output=b"one, ", is_piece=True)
        await hiring.world.host("b").vanish()

        with pytest.raises(PeerLostError, match="disconnected during the task"):
            await hiring.assignments.wait_for_result(assignment, 600)
        assert trio.current_time() >= RETURN_S


async def lose(hiring, name):
    """Assign a task to `name`, treat it as lost, and return the `expect_back` assignment."""
    hiring.does(name, hiring.accept)
    lost = await hiring.assign(name)
    hiring.assignments.release(hiring.report.task_id, hiring.guild_id)
    return hiring.assignments.expect_back(lost)


async def test_lost_executor_may_deliver_result_before_reassignment(
    autojump_clock,
):
    async with open_hiring() as hiring, trio.open_nursery() as nursery:
        back = await lose(hiring, "b")
        task_id = hiring.report.task_id
        # An abort is not a result: another executor may still complete the task.
        await hiring.finish("b", task_id, "peer_lost")
        assert not back.ended.is_set()

        nursery.start_soon(partial(hiring.finish, "b", task_id, "ok", receipt=b"it"))
        await back.ended.wait()
        assert back.result.receipt == b"it"
        back.taken.set()
        with pytest.raises(RemoteError, match="not_a_member"):
            await hiring.accept("c", task_id)


async def test_lost_executor_is_not_replaced_once_delivering(
    autojump_clock,
):
    async with open_hiring() as hiring, trio.open_nursery() as nursery:
        back = await lose(hiring, "b")
        task_id = hiring.report.task_id
        # An empty chunk probes whether the result is still wanted.
        await hiring.finish("b", task_id, is_piece=True)
        assert back.returned.is_set()

        hiring.does("c", hiring.accept)
        with pytest.raises(NoExecutorError, match="reconnected with the result"):
            await hiring.assign("c", task_id=task_id)
        nursery.start_soon(partial(hiring.finish, "b", task_id, "ok", receipt=b"it"))
        await back.ended.wait()
        assert back.result.receipt == b"it"
        back.taken.set()


async def test_lost_executor_result_is_rejected_after_reassignment(autojump_clock):
    async with open_hiring() as hiring:
        back = await lose(hiring, "b")
        hiring.does("c", hiring.accept)
        await hiring.assign("c", task_id=hiring.report.task_id)

        with pytest.raises(RemoteError, match="not_a_member"):
            await hiring.finish("b", hiring.report.task_id, "ok", receipt=b"it")
        assert back.result is None


async def test_disconnect_during_acceptance_counts_as_accepted(autojump_clock):
    """The executor may have reconnected and started, so its result must stay acceptable."""

    class Disk:
        def get(self, _task_id):
            return BEGUN

        async def keep(self, _task_id, begun):
            assert begun.asked.executor == id_of("b")
            await hiring.world.host("b").vanish()
            await trio.sleep(1)

    async with open_hiring(Disk()) as hiring:
        hiring.does("b", hiring.accept)
        assignment = await hiring.assign("b")

        assert assignment.is_accepted
        with pytest.raises(PeerLostError):
            await hiring.assignments.wait_for_result(assignment, 5)
