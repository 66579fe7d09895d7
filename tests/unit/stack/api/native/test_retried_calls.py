"""``/api/zs/tasks`` omits the retried attempts of calls and jobs."""

from dataclasses import replace

import pytest

from kit.stack.spans import span, span_id, trace_id
from unit.stack.api.native.test_jobs import job_run, task
from unit.stack.api.native.test_running_tasks import Stack, of_peer
from zerostate.semconv import attributes as attr


@pytest.mark.parametrize("has_restarted", [False, True])
def test_retried_call_is_listed_as_its_last_attempt(has_restarted):
    stack, calls = Stack(), [span(1, 1, "task.call", duration_ms=9000)]
    retry, result = task(11, "", "carl", attempt=2)
    if has_restarted:
        calls.append(span(1, 2, "task.call", parent=1))
        retry = replace(retry, parent_span_id=span_id(2))
    failed = task(10, "", "bob", error=True)
    stack.export(of_peer("alice", *calls, *failed, retry, result))

    (listed,) = stack.client.get("/api/zs/tasks").json()["tasks"]
    opened = stack.client.get(f"/api/zs/tasks/{trace_id(1).hex()}").json()

    for each in (listed, opened):
        assert (each["taskId"], each["state"]) == ("task-11", "done")
    found = stack.client.get("/api/zs/tasks", params={"state": "failed"}).json()
    assert found["tasks"] == []


def listed_ids(stack, **params):
    tasks = stack.client.get("/api/zs/tasks", params=params).json()["tasks"]
    return [each["taskId"] for each in tasks]


def failed_program(number, label, code):
    run, result = task(number, label, "bob", error=True)
    error = {attr.ERROR_TYPE: code}
    run = replace(run, attributes=tuple((dict(run.attributes) | error).items()))
    signed = (*result.attributes, *error.items(), (attr.RECEIPT_SHA256, "ab"))
    return run, replace(result, attributes=signed)


@pytest.mark.parametrize("code", ["exit_code", "out_of_fuel"])
@pytest.mark.parametrize("labels", ["abc", ("", "", "")])
def test_failed_filter_lists_only_the_final_failures_of_a_job(labels, code):
    stack, (broken, flaky, lost) = Stack(), labels
    attempts = (
        *failed_program(10, broken, code),
        *task(11, flaky, "bob", error=True),
        *task(12, lost, "bob", error=True),
        *task(13, flaky, "carl", attempt=2),
        *task(14, lost, "carl", attempt=2, error=True),
    )
    stack.export(of_peer("alice", job_run(inputs=3, completed=1, failed=2), *attempts))

    assert listed_ids(stack, state="failed") == ["task-14", "task-10"]
    assert listed_ids(stack, state="failed", limit=1) == ["task-14"]
    assert listed_ids(stack) == ["task-14", "task-13", "task-10"]


@pytest.mark.parametrize("has_started", [False, True])
def test_failed_filter_omits_an_attempt_whose_retry_has_not_ended(has_started):
    stack = Stack()
    failed = *failed_program(10, "a", "trap"), *task(11, "b", "bob", error=True)
    stack.export(of_peer("alice", *failed))
    retry = task(12, "b", "carl", attempt=2) if has_started else ()
    stack.beat(of_peer("alice", job_run(inputs=2, failed=1), *retry))

    assert listed_ids(stack, state="failed") == ["task-10"]
