"""Control API methods for tasks."""

from functools import partial

import pytest
import trio

from kit.node.task_commands import TASK, TRACE, open_commands
from zerostate.errors import (
    ExecutorBusyError,
    InvalidQueryError,
    NoExecutorError,
    StoreUnavailableError,
    TaskDeadlineError,
    TaskEndedError,
    TaskNotFoundError,
)
from zerostate.ids import TaskId, new_channel_id, new_task_id
from zerostate.node.control.record import MAX_STAGES
from zerostate.node.control.server import CommandError
from zerostate.node.control.tasks import MAX_IN_PROGRESS, STATUS_INTERVAL_S
from zerostate.node.task.report import PaymentReport
from zerostate.units import NS_PER_S


@pytest.mark.parametrize("ending", [None, ("trap", "it did")], ids=["well", "badly"])
async def test_submit_and_result_include_trace_url(autojump_clock, ending):
    async with open_commands() as harness:
        harness.requester.ending = ending
        started = await harness.call("task_submit", **TASK)
        trace_fields = {"trace_id": TRACE, "trace_url": f"http://page/{TRACE}"}
        assert started == {"task_id": started["task_id"], **trace_fields}
        try:
            ended = await harness.call("task_result", task_id=started["task_id"])
        except CommandError as exc:
            ended = exc.data
        assert ended.items() >= trace_fields.items()


async def test_result_warns_of_a_low_balance(autojump_clock):
    async with open_commands() as harness:
        harness.account.warnings = lambda: ("low balance",)
        result = await harness.call("task_result", task_id=await harness.submit())
    assert result["warning"] == "low balance"


async def test_unsampled_trace_has_no_url(autojump_clock):
    async with open_commands() as harness:
        harness.requester.is_recorded = False
        started = await harness.call("task_submit", **TASK)

        assert (started["trace_id"], started["trace_url"]) == (TRACE, None)


async def test_task_runs_in_background_and_reports_status_and_result(
    autojump_clock,
):
    async with open_commands() as harness:
        task_id = await harness.submit()
        await trio.sleep(0.25)
        status = await harness.call("task_status", task_id=task_id)
        assert (status["task_id"], status["state"]) == (task_id, "running")
        assert [stage["text"] for stage in status["stages"]] == ["text 0"]
        started_ns = harness.clock.wall_ns()
        harness.clock.advance(7)

        result = await harness.call("task_result", task_id=task_id)
        assert trio.current_time() == pytest.approx(1)
        assert (result["task"]["id"], result["task"]["outcome"]) == (task_id, "ok")
        assert harness.updates == [
            ("stage.0", "text 0", {"n": 0, "at_unix_ns": started_ns}),
            ("stage.1", "text 1", {"n": 1, "at_unix_ns": started_ns + 7 * NS_PER_S}),
        ]
        assert (await harness.call("task_status", task_id=task_id))["state"] == "done"
        assert await harness.call("task_result", task_id=task_id) == result
        (submission,) = harness.requester.submissions
        assert submission.deadline_s == 5


async def test_failed_task_result_includes_error_and_report(autojump_clock):
    async with open_commands() as harness:
        harness.requester.ending = ("trap", "unreachable")
        task_id = await harness.submit()

        with pytest.raises(CommandError, match="unreachable") as failure:
            await harness.call("task_result", task_id=task_id)
        assert failure.value.reported_code == "trap"
        assert failure.value.data["task"]["id"] == task_id
        status = await harness.call("task_status", task_id=task_id)
        assert status["state"] == "failed"
        assert status["error"] == {"code": "trap", "message": "unreachable"}


PAYMENT = PaymentReport(new_channel_id(), 10, 1, verified=True)


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize(("outcome", "state"), [("ok", "done"), ("trap", "failed")])
async def test_deferred_payment_updates_record(
    is_restarted, outcome, state, autojump_clock
):
    async with open_commands() as harness:
        harness.requester.ending = ("chain_unreachable", "the chain is gone")
        harness.requester.outcome = outcome
        task_id = await harness.submit()
        with pytest.raises(CommandError):
            await harness.call("task_result", task_id=task_id)
        if is_restarted:
            harness.restart()
        await harness.commands.on_deferred_payment(task_id, PAYMENT)
        harness.restart()

        status = await harness.call("task_status", task_id=task_id)
        assert status["state"] == state
        assert status["stages"][-1]["text"] == "paid 10"
        if outcome == "ok":
            result = await harness.call("task_result", task_id=task_id)
            assert result["payment"]["amount"] == 10


@pytest.mark.parametrize("hindrance", ["a full disk", "the task has not ended"])
async def test_unrecordable_deferred_payment_raises_for_retry(
    hindrance, autojump_clock
):
    """Otherwise the debt would be dropped, and the task reported as unpaid forever."""
    async with open_commands() as harness:
        harness.requester.ending = ("peer_lost", "done, and not paid yet")
        harness.requester.outcome = "ok"
        task_id = await harness.submit()
        if hindrance == "a full disk":
            await trio.sleep(10)
            harness.archive.is_full = True
        with pytest.raises(StoreUnavailableError, match="the task is paid, but"):
            await harness.commands.on_deferred_payment(task_id, PAYMENT)

        await trio.sleep(10)
        harness.archive.is_full = False
        await harness.commands.on_deferred_payment(task_id, PAYMENT)
        harness.restart()

        status = await harness.call("task_status", task_id=task_id)
        assert status["state"] == "done"
        assert [stage["stage"] for stage in status["stages"]].count("payment.done") == 1


async def test_deferred_payment_for_unknown_task_is_ignored():
    async with open_commands() as harness:
        await harness.commands.on_deferred_payment(new_task_id(), PAYMENT)
        broken = new_task_id()
        harness.archive.records[broken] = b"{"
        await harness.commands.on_deferred_payment(broken, PAYMENT)
        assert harness.archive.records == {broken: b"{"}


async def test_unexpected_exception_fails_task_and_is_counted(autojump_clock, caplog):
    async with open_commands() as harness:
        harness.requester.ending = RuntimeError("a bug")
        task_id = await harness.submit()

        with pytest.raises(CommandError, match="a bug") as failure:
            await harness.call("task_result", task_id=task_id)
        assert failure.value.reported_code == "internal"
        assert harness.commands.stats() == {"tasks.under_way": 0, "tasks.crashed": 1}
        assert f"{task_id} aborted by an internal error" in caplog.text


async def test_result_timeout_leaves_task_running(autojump_clock):
    async with open_commands() as harness:
        task_id = await harness.submit()

        with pytest.raises(
            TaskDeadlineError, match=r"within 0.5 s and is still running"
        ):
            await harness.call("task_result", task_id=task_id, wait_s=0.5)
        assert (await harness.call("task_result", task_id=task_id))["task"]


async def test_cancelled_result_request_leaves_task_running(autojump_clock):
    async with open_commands() as harness:
        task_id = await harness.submit()
        with trio.move_on_after(0.5):
            await harness.call("task_result", task_id=task_id)

        assert (await harness.call("task_result", task_id=task_id))["task"]


async def test_submit_is_rejected_at_task_limit(autojump_clock):
    async with open_commands() as harness:
        for _ in range(MAX_IN_PROGRESS):
            await harness.submit()

        with pytest.raises(NoExecutorError, match="running or queued tasks reached"):
            await harness.submit()
        await trio.sleep(2)
        await harness.submit()


async def test_queued_task_reports_position(autojump_clock):
    async with open_commands() as harness:
        harness.requester.takes_s = 100
        task_id = await harness.submit()
        with enqueued(harness, new_task_id()), enqueued(harness, task_id) as entry:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(
                    partial(harness.call, "task_result", task_id=task_id)
                )
                nursery.start_soon(entry.decline, ExecutorBusyError("busy"))
                await trio.sleep(0.1)
                status = await harness.call("task_status", task_id=task_id)

                assert (status["state"], status["tasks_ahead"]) == ("queued", 1)
                await trio.sleep(STATUS_INTERVAL_S)
                nursery.cancel_scope.cancel()
        data = {"tasks_ahead": 1, "waiting": "busy"}
        assert ("task.now", f"{AHEAD}: busy", data) in harness.updates
        status = await harness.call("task_status", task_id=task_id)
        assert (status["state"], status["tasks_ahead"]) == ("running", None)


AHEAD = "queued behind 1 of your tasks"


async def test_queued_task_reports_the_latest_reason_of_its_line(autojump_clock):
    async with open_commands() as harness:
        harness.requester.takes_s = 1000
        task_id = await harness.submit()
        with enqueued(harness, new_task_id()) as head:
            await head.report_queued("executor_busy", "busy")
            head.line.width = 1
            with enqueued(harness, task_id) as entry:
                with pytest.raises(ExecutorBusyError, match="earlier tasks: busy"):
                    await entry.turn()
                assert harness.updates[-1][1] == f"{AHEAD}: busy"
                await head.report_queued("guild_not_formed", "no peers")

                status = await harness.call("task_status", task_id=task_id)
                listed = await harness.call("task_list")

        assert (status["waiting"], listed["waiting"]) == ("no peers", ["no peers"])


def enqueued(harness, task_id):
    return harness.requester.queue.enqueue(
        task_id, (), timeout_s=100, progress=harness.progress
    )


async def test_transfer_progress_is_reported(autojump_clock):
    async with open_commands() as harness:
        harness.requester.takes_s = 2
        harness.requester.moving = "1 of 2 MiB are sent"
        task_id = await harness.submit()
        status = await harness.call("task_status", task_id=task_id)
        await harness.call("task_result", task_id=task_id)

        assert status["transfer"] == harness.requester.moving
        updates = [text for stage, text, _ in harness.updates if stage == "task.now"]
        assert updates == [harness.requester.moving]


async def test_cancel_is_idempotent_and_persistent(autojump_clock):
    async with open_commands() as harness:
        harness.requester.takes_s = 100
        task_id = await harness.submit()
        cancelled = {"task_id": task_id, "state": "cancelled"}

        assert await harness.call("task_cancel", task_id=task_id) == cancelled
        assert await harness.call("task_cancel", task_id=task_id) == cancelled
        for _ in range(2):
            status = await harness.call("task_status", task_id=task_id)
            assert status["state"] == status["error"]["code"] == "cancelled"
            with pytest.raises(
                CommandError, match="cancelled by its requester"
            ) as failure:
                await harness.call("task_result", task_id=task_id)
            assert failure.value.reported_code == "cancelled"
            harness.restart()


async def test_cancel_fails_after_result_arrives(autojump_clock):
    async with open_commands() as harness:
        task_id = await harness.submit()
        harness.requester.reports[0].outcome = "ok"
        with pytest.raises(TaskEndedError, match=task_id):
            await harness.call("task_cancel", task_id=task_id)
        await harness.call("task_result", task_id=task_id)
        with pytest.raises(TaskEndedError, match=task_id):
            await harness.call("task_cancel", task_id=task_id)


async def test_oldest_finished_record_is_evicted(autojump_clock):
    async with open_commands() as harness:
        harness.requester.takes_s = 100
        slow = await harness.submit()
        await trio.sleep(1)
        harness.requester.takes_s = 1
        ended = await harness.submit()
        await trio.sleep(2)
        last = await harness.submit()

        for task_id in (slow, last):
            status = await harness.call("task_status", task_id=task_id)
            assert status["state"] == "running"
        harness.archive.records.clear()
        with pytest.raises(TaskNotFoundError):
            await harness.call("task_status", task_id=ended)


@pytest.mark.parametrize("ending", [None, ("trap", "unreachable")])
async def test_finished_task_is_reported_identically_after_restart(
    autojump_clock, ending
):
    async with open_commands() as harness:
        harness.requester.ending = ending
        task_id = await harness.submit()

        async def snapshot():
            harness.updates = []
            status = await harness.call("task_status", task_id=task_id)
            try:
                result = await harness.call("task_result", task_id=task_id)
            except CommandError as exc:
                result = (exc.reported_code, str(exc), exc.data)
            return status, result, harness.updates

        await trio.sleep(2)
        before = await snapshot()
        assert before[0]["state"] == ("failed" if ending else "done")
        harness.restart()
        assert await snapshot() == before


async def test_running_task_record_is_not_persisted(autojump_clock):
    async with open_commands() as harness:
        task_id = await harness.submit()
        harness.restart()

        with pytest.raises(TaskNotFoundError, match=task_id):
            await harness.call("task_status", task_id=task_id)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"[]",
        b'{"version": 2, "stages": [], "result": {}, "error": null}',
        b'{"version": 1, "stages": [], "result": null, "error": null}',
        b'{"version": 1, "stages": [{}], "result": {}, "error": null}',
        b'{"version": 1, "stages": [], "result": {}, "error": ["trap"]}',
        b"[" * 100_000,
    ],
    ids=range(7),
)
async def test_corrupt_record_raises_task_not_found(autojump_clock, data):
    async with open_commands() as harness:
        task_id = new_task_id()
        harness.archive.records[task_id] = data

        with pytest.raises(TaskNotFoundError, match="corrupt task record"):
            await harness.call("task_status", task_id=task_id)


async def test_recorded_stages_are_limited(autojump_clock):
    async with open_commands() as harness:
        harness.requester.stages = 3 * MAX_STAGES
        task_id = await harness.submit()
        await harness.call("task_result", task_id=task_id)

        assert len(harness.updates) == MAX_STAGES


@pytest.mark.parametrize(
    ("task_id", "error"),
    [(TaskId(f"task-{0:032x}"), TaskNotFoundError), ("mine", InvalidQueryError)],
)
@pytest.mark.parametrize("method", ["task_status", "task_result"])
async def test_unknown_or_invalid_task_id_is_rejected(
    autojump_clock, method, task_id, error
):
    async with open_commands() as harness:
        with pytest.raises(error, match=task_id):
            await harness.call(method, task_id=task_id)


async def test_submit_requires_module_path(autojump_clock):
    async with open_commands() as harness:
        with pytest.raises(
            InvalidQueryError, match="module_path: must be a non-empty string"
        ):
            await harness.call("task_submit", **(TASK | {"module_path": None}))


async def test_list_returns_newest_first_after_restart(autojump_clock):
    async with open_commands() as harness:
        ids = [(await harness.submit(), harness.clock.advance(1))[0] for _ in range(3)]
        await trio.sleep(2)
        harness.restart()
        tasks = (await harness.call("task_list", limit=2))["tasks"]
        assert [task["task_id"] for task in tasks] == ids[:0:-1]
