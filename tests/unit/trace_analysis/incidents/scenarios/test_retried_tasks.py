"""The attempts of a job's task are one request."""

import pytest

from kit.stack.task_network import Network
from zerostate.stack.otlp import SpanKind

_LOST = "peer_lost", "the executor disconnected"


@pytest.mark.parametrize(("retried", "failed"), [(20, 0), (15, 5)])
def test_task_that_succeeds_on_another_executor_has_not_failed(retried, failed):
    spans = Network()
    job = spans.span("job.run", 0, 400)

    def attempt(number, executor, at_s, failure=None):
        facts = {"task.attempt": number}
        top = spans.span(
            "task.run", at_s, 0.2, parent=job, facts=facts, failure=failure
        )
        spans.task(executor, at_s, top=top, failure=failure)

    for at_s in range(300):
        attempt(1, "bob", at_s, _LOST if 200 <= at_s < 220 else None)
        if 200 <= at_s < 200 + retried:
            attempt(2, "carol", at_s + 0.3)

    [incident] = spans.incidents(300)

    assert incident["causes"][0]["name"] == "bob"
    assert (incident["affectedRequests"], incident["failedRequests"]) == (20, failed)


def test_task_of_a_job_that_lacks_only_its_payment_has_not_failed():
    spans = Network()
    for at_s in range(300):
        failure = _LOST if 200 <= at_s < 220 else None
        top = spans.span(
            "task.run", at_s, 0.2, facts={"task.attempt": 1}, failure=failure
        )
        spans.task("bob", at_s, top=top)
        flow = spans.span("payment.flow", at_s + 0.1, 0.05, parent=top, failure=failure)
        fields = {
            "to": "bob",
            "parent": flow,
            "kind": SpanKind.CLIENT,
            "failure": failure,
        }
        spans.span("p2p.message.payment_update", at_s + 0.1, 0.05, **fields)

    [incident] = spans.incidents(300)

    assert (incident["affectedRequests"], incident["failedRequests"]) == (20, 0)
