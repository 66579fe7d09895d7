"""Comparison of a finished job's trace with the databases of its peers."""

import asyncio
import sqlite3
from contextlib import closing

from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from zerostate.clock import SystemClock
from zerostate.evidence.channel import decode_state
from zerostate.stack.api.routes import query_routes
from zerostate.stack.running import RunningIntake, RunningSpans
from zerostate.verification.related_traces import StoredTaskTraces, verify_task_traces
from zerostate.verification.task_split import split_tasks
from zerostate.verification.traces import parse_trace

QUERY = """
    SELECT own.task_id, holder.state FROM payments AS own JOIN payments AS holder
    USING (channel_id, nonce) WHERE own.status = 'agreed' AND holder.state IS NOT NULL
"""
"""A batch may store its state with only one of its tasks."""


def stack_with(requests):
    """Return a client of the query API, over the spans of OTLP requests."""
    clock, store = SystemClock(), MemoryStore()
    running = RunningSpans(clock)

    async def unchanged(body):
        return [body]

    async def write():
        for request in requests:
            await RunningIntake(running, store, unchanged).write_protobuf(request)

    asyncio.run(write())
    return AppClient(
        Starlette(routes=query_routes(store.reader, clock, running=running))
    )


def payments_of(data_dir):
    """Return the amount of each co-signed payment in a peer's database, by task id."""
    with closing(sqlite3.connect(data_dir / "payments.db")) as database:
        rows = database.execute(QUERY).fetchall()
    return {
        task: decode_state(state).update.payment_of(task).amount for task, state in rows
    }


def assert_accounts_agree(stack, summary, labels, requester_dir, executor_dirs):
    """Assert that each of `labels` was paid once, or twice if redone, and that all sources say so."""
    paid = payments_of(requester_dir)
    earned = [item for path in executor_dirs for item in payments_of(path).items()]
    assert sorted(earned) == sorted(paid.items())
    runs = sorted([*labels, *summary["redone"]])
    assert (len(paid), sum(paid.values())) == (len(runs), summary["cost"])

    trace_id = summary["trace_id"]
    job = stack.get(f"/api/zs/jobs/{trace_id}").json()
    completed = [task for task in job["tasks"] if task["state"] == "completed"]
    assert {task["taskId"]: int(task["price"]) for task in completed} == paid
    assert sorted(task["label"] for task in completed) == runs
    assert job["cost"] == job["tasksCost"] == str(summary["cost"])
    assert job["completed"] == len(labels)

    trace = parse_trace(stack.get(f"/api/v3/traces/{trace_id}").json(), trace_id)
    verdicts = {
        task_id: verify_task_traces(StoredTaskTraces(task))
        for task_id, task in split_tasks(trace).items()
    }
    reasons = {key: verdicts[key].reasons for key in paid if verdicts[key].reasons}
    assert not reasons, reasons
    proven = {key: v.payment.update.amount for key, v in verdicts.items() if v.payment}
    assert proven == paid
    overall = verify_task_traces(StoredTaskTraces(trace))
    assert (overall.verdict, overall.reasons) == ("verified", ()), overall.reasons
    for task_id in paid:
        task = stack.get(f"/api/zs/tasks/{trace_id}", params={"task": task_id}).json()
        assert (task["state"], task["judgement"]) == ("paid", "confirmed")
    return job
