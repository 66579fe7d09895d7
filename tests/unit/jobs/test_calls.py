"""The attempts of `Client.submit` form one call, even if the node restarts."""

import asyncio
from types import SimpleNamespace

from kit.node.task_world import TASKS
from zerostate.jobs.calls import Calls
from zerostate.jobs.control import ControlError
from zerostate.jobs.options import TaskOptions
from zerostate.jobs.program import Program
from zerostate.jobs.read_ahead import Input
from zerostate.jobs.runner import JobRunner
from zerostate.jobs.streamed_job import part_of

CALL_SPAN = {"traceparent": f"00-{'ab' * 16}-{'1' * 16}-01"}


def run_call(call):
    options = TaskOptions(module=TASKS / "word_count.wasm", input=None, manifest=None)
    part = part_of(Program.load(options), {"trace_headers": {}}, Input("", b""))
    node = SimpleNamespace(call=call)
    return Calls(node, JobRunner(node, retries=1, budget=None)).run(part)


def test_retry_names_the_span_of_its_call():
    submitted = []

    async def call(method, params, *, timeout_s, on_progress=None):
        if method == "job_submit":
            submitted.append(params)
            on_progress(
                "task.accepted", "", {"is_new": True, "trace_headers": CALL_SPAN}
            )
            if len(submitted) == 1:
                raise ControlError("task_interrupted", "the node stopped", {})
        return {"has_receipt": False}

    assert asyncio.run(run_call(call)).failure is None

    first, retry = submitted
    assert first["call_id"] == retry["call_id"]
    assert (first["trace_headers"], retry["trace_headers"]) == ({}, CALL_SPAN)


def test_cancellation_while_the_span_ends_does_not_discard_the_result():
    async def scenario():
        async def call(method, _params, **_options):
            if method == "call_end":
                task.cancel()
                await asyncio.Event().wait()
            return {"task": {"outcome": "ok"}}

        task = asyncio.create_task(run_call(call))
        return await task

    assert asyncio.run(scenario()).task == {"outcome": "ok"}
