"""Backups of a job's slow tasks: one result is paid, and the other leaves no debt."""

import pytest
import trio

from integration.node import test_fault_schedules
from kit.node.fault_peers import VirtualRunner
from kit.node.fault_schedules import INPUTS, Fault, FaultWorld
from kit.node.job_accounts import stack_with
from zerostate.errors import WorkerLostError

run_job = test_fault_schedules.run_job

LABEL = "in5"
FOREVER_S = 50
RACE_STEPS = 600
"""More than the number of scheduler steps from the start of a backup to its payment."""


@pytest.fixture
def race(run_job, monkeypatch):
    """Run a job in which one input stalls until it has a backup.

    The two executions then take `delays_s` longer than usual, the one with the index
    `crashing` fails, and the count of the fault's steps starts.
    """

    def run(*delays_s, crashing=None, fault=None, seed=0):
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
        world, job = run_job([fault] if fault else [], seed)
        return world, job, executors

    return run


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


def test_simultaneous_result_of_the_loser_is_written_off(race):
    world, _, _ = race(0, 0)

    ledgers = [world.peers[name].process.layers.earnings for name in ("bob", "carol")]
    assert sum(ledger.all_unpaid().unwanted for ledger in ledgers) == 1
    assert debts(world) == []


@pytest.mark.slow
@pytest.mark.parametrize("step", range(1, RACE_STEPS, 75))
@pytest.mark.parametrize("delay_s", [0, 2])
@pytest.mark.parametrize("peer", ["alice", "bob", "carol"])
def test_input_is_paid_once_after_a_crash_during_its_backup(race, peer, delay_s, step):
    world, _, _ = race(delay_s, 0, fault=Fault(step, "kill", peer, 3), seed=step)

    assert debts(world) == []
