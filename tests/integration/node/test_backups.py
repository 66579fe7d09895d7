"""Backups of a job's slow tasks: one result is paid, and the other leaves no debt."""

import pytest
import trio

from integration.node import test_fault_schedules
from kit.node.fault_peers import VirtualRunner, use_virtual_time
from kit.node.fault_schedules import INPUTS, Fault, FaultWorld
from kit.node.job_accounts import payments_of, stack_with
from zerostate.errors import WorkerLostError
from zerostate.execution.rerun import RerunVerdict
from zerostate.node.task import results, spot_checks
from zerostate.node.task.completion import TaskCompletion
from zerostate.node.task.executor_pool import ExecutorPool
from zerostate.node.task.executor_selection import ExecutorSelector

run_job = test_fault_schedules.run_job

LABEL = "in5"
FOREVER_S = 50
RACE_STEPS = 600
"""More than the number of scheduler steps from the start of a backup to its payment."""


@pytest.fixture
def stall_input(monkeypatch):
    """Stall one input until it has a backup; return the list of its two executors.

    The two executions then take `delays_s` longer than usual, the one with the index
    `crashing` fails, and the count of the fault's steps starts.
    """

    def install(*delays_s, crashing=None):
        execute, step = VirtualRunner.execute, FaultWorld.after_task_step
        executors, has_backup = [], trio.Event()

        async def stall(runner, order):
            if order.input == INPUTS[LABEL] and not has_backup.is_set():
                index = len(executors)
                executors.append(runner._identity.peer_id)
                if index:
                    has_backup.set()
                await has_backup.wait()
                await trio.sleep(delays_s[index])
                if index == crashing:
                    raise WorkerLostError("killed")
            return await execute(runner, order)

        def count_step(world, task):
            if has_backup.is_set():
                step(world, task)

        monkeypatch.setitem(INPUTS, LABEL, b"slow")
        monkeypatch.setattr(VirtualRunner, "execute", stall)
        monkeypatch.setattr(FaultWorld, "after_task_step", count_step)
        return executors

    return install


@pytest.fixture
def race(run_job, stall_input):
    def run(*delays_s, crashing=None, fault=None, seed=0):
        executors = stall_input(*delays_s, crashing=crashing)
        world, job = run_job([fault] if fault else [], seed)
        return world, job, executors

    return run


@pytest.fixture
def worlds(monkeypatch):
    """The running world, for a fault that depends on the state of a task."""
    run, started = FaultWorld.run, []

    def record(world):
        started.append(world)
        return run(world)

    monkeypatch.setattr(FaultWorld, "run", record)
    return started


def payee_in(job):
    completed = (task for task in job["tasks"] if task["state"] == "completed")
    return next(task["executor"] for task in completed if task["label"] == LABEL)


def debts(world):
    ledgers = (world.peers[name].process.layers.earnings for name in ("bob", "carol"))
    return [debtor for ledger in ledgers for debtor in ledger.all_unpaid().worst]


@pytest.mark.parametrize(
    ("delays_s", "crashing", "winner"),
    [
        ((FOREVER_S, 0), None, 1),
        ((0, FOREVER_S), None, 0),
        ((1, 5), 0, 1),
        ((5, 1), 1, 0),
    ],
    ids=["backup wins", "original wins", "original fails", "backup fails"],
)
def test_first_result_is_paid_and_the_other_execution_is_cancelled(
    race, delays_s, crashing, winner
):
    world, job, executors = race(*delays_s, crashing=crashing)

    (task,) = (task for task in job["tasks"] if task["label"] == LABEL)
    assert task["executor"] == executors[winner]
    assert [each["state"] for each in task["executions"]] == ["cancelled", "completed"]
    assert (world.summary["retries"], debts(world)) == (0, [])

    path, params = f"/api/zs/tasks/{job['traceId']}", {"task": task["taskId"]}
    peer = None
    for stage in stack_with(world.exported).get(path, params=params).json()["stages"]:
        peer = stage["executor"] or peer
        assert not stage["isPhase"] or stage["service"] == peer["service"]


@pytest.mark.parametrize("delays_s", [(0, 0), (0.5, 0), (0, 0.5)])
def test_result_of_a_loser_that_missed_its_cancellation_is_written_off(
    race, monkeypatch, delays_s
):
    if any(delays_s):
        monkeypatch.setattr(ExecutorPool, "cancel_soon", lambda *_: None)

    world, _, _ = race(*delays_s)

    ledgers = [world.peers[name].process.layers.earnings for name in ("bob", "carol")]
    assert sum(ledger.all_unpaid().unwanted for ledger in ledgers) == 1
    assert debts(world) == []


@pytest.mark.parametrize("crashes", [False, True])
def test_task_is_verified_if_its_backup_was_never_awaited(
    race, worlds, monkeypatch, crashes
):
    find_backup = ExecutorSelector.find_backup

    async def return_late(selector, task, among):
        if backup := await find_backup(selector, task, among):
            await trio.sleep(2)
            if crashes and worlds:
                worlds.pop().peers["alice"].kill(3)
        return backup

    monkeypatch.setattr(ExecutorSelector, "find_backup", return_late)
    monkeypatch.setattr(FaultWorld, "has_shared_stack", True)

    world, job, executors = race(0, 0.5)

    assert (payee_in(job), debts(world)) == (executors[0], [])


@pytest.mark.parametrize("backup_delay_s", [0, FOREVER_S])
@pytest.mark.parametrize("dies", [False, True])
def test_input_runs_again_if_the_winner_withholds_its_result(
    race, worlds, monkeypatch, dies, backup_delay_s
):
    send, winners = results._send, []

    async def withhold(peers, requester, result):
        if result.output == INPUTS[LABEL][::-1] and not winners:
            winners.append(peers.peer_id)
            for peer in worlds[0].peers.values():
                if dies and peer.identity.peer_id == peers.peer_id:
                    peer.kill(40)
            await trio.sleep_forever()
        await send(peers, requester, result)

    monkeypatch.setattr(results, "_send", withhold)

    world, job, executors = race(0, backup_delay_s)

    assert {payee_in(job), *winners} == set(executors)
    assert not dies or debts(world) == []


@pytest.fixture
def checked_input(monkeypatch):
    def sample(_checker, submission):
        return submission.job.label == LABEL

    monkeypatch.setattr(spot_checks.SpotChecker, "sample", sample)


@pytest.mark.usefixtures("checked_input")
@pytest.mark.parametrize(
    ("delays_s", "verdict", "payee"),
    [
        ((FOREVER_S, 0), "confirmed", 1),
        ((FOREVER_S, 0), "contradicted", 0),
        ((0, FOREVER_S), "contradicted", 1),
        ((0, 0), "contradicted", None),
    ],
)
def test_winner_is_paid_only_if_it_passes_its_spot_check(
    race, monkeypatch, delays_s, verdict, payee
):
    verdicts = iter([verdict])

    async def rerun(*_arguments, task_input, **_keywords):
        if task_input != INPUTS[LABEL]:
            return RerunVerdict("confirmed", (), None)
        await trio.sleep(5)
        return RerunVerdict(next(verdicts, "confirmed"), (), None)

    monkeypatch.setattr(spot_checks, "verify_by_rerun", rerun)

    world, job, executors = race(*delays_s)

    assert payee is None or payee_in(job) == executors[payee]
    rejected = set(executors) - {payee_in(job)} if verdict == "contradicted" else set()
    assert set(world.summary["mismatches"]) == rejected


@pytest.mark.usefixtures("checked_input")
def test_overtaken_executor_is_paid_for_checking_the_backup(
    stall_input, tmp_path, monkeypatch
):
    executors = stall_input(FOREVER_S, 0)
    use_virtual_time(monkeypatch)
    monkeypatch.setattr(spot_checks.SpotChecker, "_is_local", lambda *_: False)

    world = FaultWorld(tmp_path, [], monkeypatch).run()

    paid, summary = payments_of(tmp_path / "alice"), world.summary
    assert (len(executors), summary["spot_checks"]) == (2, {"confirmed": 1})
    assert paid == payments_of(tmp_path / "bob") | payments_of(tmp_path / "carol")
    assert len(paid) == summary["completed"] + 1
    assert (sum(paid.values()), debts(world)) == (summary["cost"], [])


@pytest.mark.usefixtures("checked_input")
def test_slow_check_has_no_backup_on_the_checked_executor(tmp_path, monkeypatch):
    execute, executors = VirtualRunner.execute, []

    async def delay_check(runner, order):
        if order.input == INPUTS[LABEL]:
            executors.append(runner._identity.peer_id)
            await trio.sleep(10 if len(executors) == 2 else 0)
        return await execute(runner, order)

    use_virtual_time(monkeypatch)
    monkeypatch.setitem(INPUTS, LABEL, b"checked")
    monkeypatch.setattr(VirtualRunner, "execute", delay_check)
    monkeypatch.setattr(spot_checks.SpotChecker, "_is_local", lambda *_: False)

    FaultWorld(tmp_path, [], monkeypatch).run()

    assert len(executors) == len(set(executors)) == 2


def test_archived_result_of_a_backup_survives_a_crash(race, worlds, monkeypatch):
    pay = TaskCompletion.pay

    async def crash_once(completion, task):
        if task.submission.job.label == LABEL and worlds:
            worlds.pop().peers["alice"].kill(3)
        await pay(completion, task)

    monkeypatch.setattr(TaskCompletion, "pay", crash_once)

    world, job, executors = race(FOREVER_S, 0)

    assert payee_in(job) == executors[1]
    assert (world.summary["retries"], debts(world)) == (0, [])


@pytest.mark.slow
@pytest.mark.parametrize("step", range(1, RACE_STEPS, 75))
@pytest.mark.parametrize("delay_s", [0, 2])
@pytest.mark.parametrize("peer", ["alice", "bob", "carol"])
def test_input_is_paid_once_after_a_crash_during_its_backup(race, peer, delay_s, step):
    world, _, _ = race(delay_s, 0, fault=Fault(step, "kill", peer, 3), seed=step)

    assert debts(world) == []
