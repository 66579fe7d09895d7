"""The figures of queues with several brokers, replicas or subscribers, and with long jobs."""

import pytest

from kit.stack.queues import Messages, figures_of, gaps_of, only, rows


def test_second_broker_does_not_hide_the_backlog_of_a_queue_with_the_same_name():
    spans = Messages()
    for at_s in range(100):
        for host in ("eu", "us"):
            facts = {"messaging.system": "rabbitmq", "server.address": host}
            message = spans.send(at_s, facts=facts)
            if host == "eu" or at_s < 10:
                spans.deliver(message, at_s + 0.1)

    assert figures_of(only(spans)) == {"sent": 200, "done": 110, "waiting": 90}


@pytest.mark.parametrize(("copied", "retried"), [(20, 0), (3, 3)])
def test_regular_copies_for_replicas_are_no_retries(copied, retried):
    spans = Messages()
    for at_s in range(20):
        message = spans.send(at_s)
        for number in range(2 if at_s < copied else 1):
            resource = {"service.instance.id": f"worker-{number}"}
            spans.deliver(message, at_s + 0.1 + number / 10, resource=resource)

    row = only(spans)

    assert (row["done"], row["retried"], bool(row["gaps"])) == (
        20,
        retried,
        retried > 0,
    )


def test_long_job_is_tied_to_its_dead_letter():
    spans = Messages()
    job = spans.deliver(spans.send(0), 1, time_s=700)
    spans.send(700.9, "mails-dlt", name="worker send", parent=job)

    row = rows(spans, 5_000)["mails", "worker"]

    assert (row["failed"], row["deadLettered"], row["done"]) == (1, 1, 0)


def test_long_job_is_tied_to_a_retry_without_an_id():
    spans = Messages()
    job = spans.deliver(spans.send(0), 1, time_s=400, error="boom")
    spans.deliver(spans.send(400.9, name="worker send", parent=job), 410)

    assert figures_of(only(spans)) == {"sent": 1, "done": 1, "retried": 1}


def test_subscriber_that_is_always_far_behind_gets_its_backlog():
    spans = Messages()
    for at_s in range(0, 9_000, 10):
        message = spans.send(at_s)
        spans.deliver(message, at_s + 0.1)
        spans.deliver(message, at_s + 1_505, name="billing process")

    row = rows(spans, 9_000, first_s=6_000)["mails", "billing"]

    assert figures_of(row) == {"sent": 300, "done": 300, "waiting": 150}


def test_retired_consumer_keeps_its_past_backlog():
    spans = Messages()
    for at_s in range(0, 4 * 86_400, 7_200):
        message = spans.send(at_s)
        spans.deliver(message, at_s + 0.1)
        if not at_s:
            spans.deliver(message, 0.1, name="billing process")

    past = rows(spans, 4 * 86_400, end_s=36_000)["mails", "billing"]
    whole = rows(spans, 4 * 86_400)["mails", "billing"]

    assert figures_of(past) == {"sent": 5, "done": 1, "waiting": 4}
    assert (whole.get("waiting"), gaps_of(whole)) == (None, ["retired"])


def test_brokers_of_one_kafka_cluster_share_their_progress():
    spans = Messages()
    for at_s in range(100):
        host = "a" if at_s < 50 else "b"
        facts = {"messaging.kafka.cluster.id": "main", "server.address": host}
        message = spans.send(at_s, facts={"messaging.system": "kafka", **facts})
        if at_s != 49:
            spans.deliver(message, at_s + 0.1)

    assert figures_of(only(spans)) == {"sent": 100, "done": 99, "unknown": 1}


@pytest.mark.parametrize(
    ("pause_s", "error"), [(1, "boom"), (30, None)], ids=["failed", "late"]
)
def test_regular_retries_on_another_replica_are_no_copies(pause_s, error):
    spans = Messages()
    first, second = ({"service.instance.id": each} for each in "ab")
    for at_s in range(20):
        message = spans.send(at_s)
        spans.deliver(message, at_s + 0.1, resource=first, error=error)
        spans.deliver(message, at_s + pause_s, resource=second)

    assert figures_of(only(spans)) == {"sent": 20, "done": 20, "retried": 20}


def test_long_job_that_succeeds_may_publish_a_failure_event():
    spans = Messages()
    job = spans.deliver(spans.send(0), 1, time_s=700)
    spans.send(700.9, "payment.failed", name="worker send", parent=job)

    assert figures_of(rows(spans, 5_000)["mails", "worker"]) == {"sent": 1, "done": 1}


def test_long_job_that_succeeds_may_send_another_job():
    spans = Messages()
    job = spans.deliver(spans.send(0), 1, time_s=400)
    spans.deliver(spans.send(400.9, name="worker send", parent=job), 410)

    assert figures_of(only(spans)) == {"sent": 2, "done": 2}


def test_retired_consumer_is_not_owed_the_messages_of_its_competitor():
    spans = Messages().flow([0], name="old process")
    spans.flow(range(7_200, 4 * 86_400, 7_200))

    found = rows(spans, 4 * 86_400)

    assert figures_of(found["mails", "old"]) == {"sent": 1, "done": 1}
    assert gaps_of(found["mails", "old"]) == []


def test_one_lost_send_gives_a_competing_consumer_no_backlog():
    spans = Messages().flow(range(200))
    spans.deliver(spans.send(40.5, is_exported=False), 41, name="other process")

    assert figures_of(rows(spans)["mails", "other"], ["sent", "done"]) == {"done": 1}


def test_long_job_that_fails_has_only_one_retry():
    spans = Messages()
    job = spans.deliver(spans.send(0), 1, time_s=700, error="boom")
    for at_s in range(690, 695):
        spans.deliver(spans.send(at_s, name="worker send", parent=job), at_s + 20)

    assert figures_of(only(spans, 5_000)) == {"sent": 5, "done": 5, "retried": 1}


def test_consumer_without_partitions_passes_a_message_that_has_one():
    spans = Messages().flow(range(20))
    spans.send(5.5, facts={"messaging.destination.partition.id": "3"})

    assert figures_of(only(spans)) == {"sent": 21, "done": 20, "unknown": 1}
