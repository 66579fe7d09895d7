"""A call of the Python client is one task in ``/api/zs/tasks``, whatever its attempts."""

from dataclasses import replace

import pytest

from kit.stack.spans import span, span_id, trace_id
from unit.stack.api.native.test_jobs import task
from unit.stack.api.native.test_running_tasks import Stack, of_peer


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
