"""Running tasks, and traces with several tasks, in ``/api/zs/tasks``."""

import asyncio
from dataclasses import replace

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.running import heartbeat, logs_request
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.semconv import attributes as attr
from zerostate.stack.api.routes import query_routes
from zerostate.stack.running import RunningIntake, RunningSpans
from zerostate.testing import FakeClock


def of_peer(name, *spans):
    return of_service(name, *spans, resource=((attr.PEER_ID, f"{name}-id"),))


def run(task="task-1", number=1, **fields):
    attributes = ((attr.TASK_ID, task),)
    return span(
        1, number, "task.run", attributes=attributes, duration_ms=9000, **fields
    )


def result(*attributes, **fields):
    attributes = ((attr.PEER_ID, "bob-id"), *attributes)
    return span(1, 2, "task.result", parent=1, attributes=attributes, **fields)


EXECUTING = of_peer(
    "bob",
    span(1, 3, "execution.task", parent=1, duration_ms=8000),
    span(
        1,
        4,
        "execution.wasm.execute",
        parent=3,
        duration_ms=7000,
        attributes=((attr.STDERR, "row 7\n::group::sort\n"),),
    ),
)
LOST = result((attr.ERROR_TYPE, "peer_lost"), error=True)


class Stack:
    def __init__(self):
        self.clock, store = FakeClock(), MemoryStore()
        self.clock.advance((T0_NS - self.clock.wall_ns()) / 1e9 + 10)
        running = RunningSpans(self.clock)

        async def unchanged(body):
            return [body]

        self.intake = RunningIntake(running, store, unchanged)
        routes = query_routes(store.reader, self.clock, running=running)
        self.client = AppClient(Starlette(routes=routes))

    def beat(self, *groups):
        asyncio.run(self.intake.take_heartbeats(logs_request(*map(heartbeat, groups))))

    def export(self, *groups):
        asyncio.run(self.intake.write_protobuf(batch(*groups).payload))

    def tasks(self, **params):
        return self.client.get("/api/zs/tasks", params=params).json()

    def task(self, **params):
        return self.client.get(f"/api/zs/tasks/{trace_id(1).hex()}", params=params)


@pytest.fixture
def stack():
    return Stack()


def test_task_with_only_heartbeats_shows_its_progress(stack):
    stack.beat(of_peer("alice", run(), result()), EXECUTING)

    (listed,) = stack.tasks()["tasks"]

    assert (listed["state"], listed["durationNano"]) == ("running", None)
    assert listed["elapsedNano"] == str(9 * 10**9)
    assert listed["executor"] == {"peerId": "bob-id", "service": "bob"}
    assert listed["progress"] == stack.task().json()["progress"]
    assert listed["progress"] == {
        "reason": None,
        "phase": "executing",
        "spanId": f"{4:016x}",
        "isStopped": False,
        "elapsedNano": str(7 * 10**9),
        "stderr": "row 7",
    }


def test_lost_executor_does_not_determine_the_phase(stack):
    stack.beat(of_peer("alice", run(), span(1, 5, "guild.create", parent=1)), EXECUTING)
    stack.export(of_peer("alice", LOST))

    assert stack.task().json()["progress"]["phase"] == "forming a guild"


def test_failed_task_shows_where_it_stopped(stack):
    stack.beat(EXECUTING)
    stack.export(of_peer("alice", run(error=True), LOST))

    (listed,) = stack.tasks()["tasks"]

    assert (listed["state"], listed["judgement"]) == ("failed", "unchecked")
    assert listed["progress"]["phase"] == "executing"
    assert listed["progress"]["isStopped"]


def test_task_without_further_heartbeats_is_unfinished(stack):
    stack.beat(of_peer("alice", run(), span(1, 5, "task.queue", parent=1)))
    stack.clock.advance(16)

    (listed,) = stack.tasks()["tasks"]

    assert (listed["state"], listed["progress"]["phase"]) == ("unfinished", "queued")


def test_tasks_of_a_job_are_listed_and_judged_separately(stack):
    ended = (run(f"task-{n}", n, parent=9, start_ms=n) for n in (2, 3))
    stack.export(of_peer("alice", span(1, 9, "job.run"), *ended))
    stack.beat(of_peer("alice", run(parent=9)))

    page = stack.tasks(limit=2)

    assert [(task["taskId"], task["state"]) for task in page["tasks"]] == [
        ("task-3", "done"),
        ("task-1", "running"),
    ]
    assert page["omittedTasks"] == 1
    assert {task["judgement"] for task in page["tasks"]} == {"unchecked"}
    assert stack.task(task="task-2").json()["taskId"] == "task-2"
    assert stack.task(task="task-4").status_code == 404


@pytest.mark.parametrize("params", [{}, {"state": "done"}])
@pytest.mark.parametrize(("trace_state", "weight"), [("ot=th:0", None), ("ot=th:c", 4)])
def test_sampled_task_is_listed_with_its_weight(params, trace_state, weight):
    stack = Stack()
    stack.export(of_peer("alice", replace(run(), trace_state=trace_state)))

    [task] = stack.tasks(**params)["tasks"]

    assert task.get("samplingWeight") == weight
