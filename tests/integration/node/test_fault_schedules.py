"""Jobs under seeded faults: each input has one output and one payment, as the trace says."""

import asyncio

import pytest
import trio

from kit.node.fault_peers import TRAPS, use_virtual_time
from kit.node.fault_schedules import INPUTS, JOB_STEPS, Fault, FaultWorld, schedule
from kit.node.job_accounts import assert_accounts_agree, stack_with
from zerostate.cli.query import QueryClient
from zerostate.stack.api.native.task_network import task_spans, tasks
from zerostate.verification.fetching import prepare_verification

SCHEDULES = 200


@pytest.fixture
def run_job(tmp_path, monkeypatch):
    def run(faults, seed=0):
        use_virtual_time(monkeypatch)
        monkeypatch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
        trio._core._run._r.seed(seed)
        world = FaultWorld(tmp_path, faults, monkeypatch).run()

        expected = {name: data[::-1] for name, data in INPUTS.items() if data != TRAPS}
        outputs = {p.name: p.read_bytes() for p in (tmp_path / "out").glob("[!.]*")}
        assert outputs == expected, world.summary
        assert [failure["input"] for failure in world.summary["failed"]] == ["bad"]
        executors = (tmp_path / "bob", tmp_path / "carol")
        stack = stack_with(world.exported)
        job = assert_accounts_agree(
            stack, world.summary, expected, tmp_path / "alice", executors
        )
        return world, job

    return run


def test_large_job_is_verified_in_pages(run_job, monkeypatch):
    monkeypatch.setattr(task_spans, "PAGE_SPANS", 60)
    monkeypatch.setattr(tasks, "MAX_WHOLE_SPANS", 60)
    world, job = run_job([])
    assert 0.7 < world.steps / JOB_STEPS < 1.3, "faults must cover the whole job"
    stack, tokens = stack_with(world.exported), []

    class Query(QueryClient):
        async def linked_traces(self, _trace_id):
            return ()

        async def request(self, path, params):
            tokens.append(params["pageToken"])
            return (await asyncio.to_thread(stack.get, path, params=params)).json()

    verdict = asyncio.run(prepare_verification(Query(None, ""), job["traceId"], None))()

    assert len(tokens) > 1
    assert verdict.task_verdicts == (("verified", len(INPUTS)),)


@pytest.mark.parametrize("kind", ["kill", "interrupt"])
def test_requester_interruption_is_neither_retry_nor_executor_failure(run_job, kind):
    world, job = run_job([Fault(JOB_STEPS // 2, kind, "alice", 3)])

    assert job["runs"] == 2
    assert world.summary["retries"] == 0
    # Each run processes the inputs that have failed.
    assert {t["label"] for t in job["tasks"] if t["state"] == "retried"} <= {"bad"}
    assert [executor["failed"] for executor in job["executors"]] == [0, 0]


@pytest.mark.slow
@pytest.mark.parametrize(
    "number", [pytest.param(n, marks=pytest.mark.rotated(n)) for n in range(SCHEDULES)]
)
def test_accounts_agree_after_faults(run_job, seed, number):
    run_job(schedule(f"{seed} {number}"), number)
