"""Services, the graph, Errors, searches and incidents count messages, not consumer spans."""

import pytest

from kit.stack.incidents import brief
from kit.stack.queues import Messages, link_to
from kit.stack.views import count_matches, view_of
from zerostate.stack.otlp import SpanKind

RECEIVE = {"messaging.destination.name": "mails", "messaging.operation": "receive"}


def counts(spans):
    """Return the requests and the failures of the worker, and of its edge from the topic."""
    graph = view_of(spans, "service-graph")
    [service] = [each for each in graph["services"] if each["service"] == "worker"]
    [edge] = [each for each in graph["calls"] if each["connection"] == "consume"]
    assert (edge["calls"], edge["errors"]) == (service["calls"], service["errors"])
    return service["calls"], service["errors"]


def test_poll_is_no_request_but_a_callback_is():
    spans = Messages()
    poll = spans.add("worker receive", 1, kind=SpanKind.CONSUMER, facts=RECEIVE)
    spans.deliver(spans.send(0), 1.001, is_linked=True, parent=poll)
    spans.add("worker receive", 2, kind=SpanKind.CONSUMER, facts=RECEIVE)
    spans.deliver(spans.send(3), 4, facts=RECEIVE, error="boom")

    assert counts(spans) == (2, 1)


@pytest.mark.parametrize(("last_error", "impact"), [(None, "retried"), ("boom", "job")])
def test_deliveries_of_a_message_have_the_outcome_of_the_last(last_error, impact):
    spans = Messages()
    message = spans.send(0)
    for at_s, error in enumerate(["boom", "boom", last_error], 1):
        spans.deliver(message, at_s, error=error)

    [group] = view_of(spans, "errors")["groups"]

    assert counts(spans) == (1, int(bool(last_error)))
    assert (group["count"], group["impact"]) == (1, impact)
    assert count_matches(spans, "{ work:kind = retry }") == 2


def test_attempt_that_catches_the_error_and_sends_a_dead_letter_has_failed():
    spans, facts = Messages(), {"messaging.kafka.offset": 7}
    message = spans.send(0)
    spans.deliver(message, 1, error="boom", facts=facts)
    job = spans.deliver(message, 2, facts=facts)
    spans.send(2.001, "mails-dlt", name="worker send", parent=job)

    assert counts(spans) == (1, 1)
    assert count_matches(spans, "{ work:kind = request && work:outcome = failed }") == 1


@pytest.mark.parametrize(
    ("repeated", "expected"), [(0, (4, 4)), (1, (4, 3)), (4, (4, 0))]
)
def test_batch_counts_only_the_messages_that_do_not_come_again(repeated, expected):
    spans = Messages()
    sent = [spans.send(at_s) for at_s in range(4)]
    spans.deliver(sent[0], 5, is_linked=True, links=map(link_to, sent), error="boom")
    if repeated:
        spans.deliver(sent[0], 6, is_linked=True, links=map(link_to, sent[:repeated]))

    assert counts(spans) == expected


def test_incident_counts_the_messages_of_failed_batches_that_did_not_come_again():
    spans = Messages()
    for at_s in range(0, 900, 2):
        sent = [spans.send(at_s) for _ in range(4)]
        error = "boom" if 600 <= at_s < 700 else None
        spans.deliver(
            sent[0], at_s + 0.1, is_linked=True, links=map(link_to, sent), error=error
        )
        if error:
            spans.deliver(sent[0], at_s + 0.5, is_linked=True)

    [incident] = spans.incidents(900)

    assert brief(incident).failed == 150
