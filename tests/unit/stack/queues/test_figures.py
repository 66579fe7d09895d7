"""The figures of queues, for each way in which messages are sent and delivered."""

import pytest

from kit.stack.queues import (
    Messages,
    ask,
    figures_of,
    gaps_of,
    get,
    link_to,
    only,
    rows,
)
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.queues import settlement

PARTITION = "messaging.destination.partition.id"
OFFSET = "messaging.kafka.offset"
MESSAGE_ID = "messaging.message.id"
RECEIVE = {"messaging.operation": "receive"}


def stopped(resumed_s=None):
    """Return a message per second until 900, whose consumer stops at 300 and resumes at 2 per second."""
    spans = Messages().flow(range(300))
    for at_s in range(300, 900):
        message = spans.send(at_s)
        if resumed_s:
            spans.deliver(message, resumed_s + (at_s - 300) / 2)
    return spans


def test_stopped_consumer_has_a_backlog_with_the_age_of_its_oldest_message():
    row = only(stopped(), 900)

    assert figures_of(row) == {"sent": 900, "done": 300, "waiting": 600}
    assert row["oldestNano"] == pytest.approx(600e9, rel=1e-4)
    assert ("clearNano" in row, row["estimated"], row["gaps"]) == (False, False, [])


def test_error_that_only_the_inner_span_of_a_delivery_records_fails_its_message():
    spans = Messages()
    for at_s, errors in (1, ["full"]), (2, ["full", None]):
        outer = spans.deliver(spans.send(at_s), at_s + 0.1, time_s=0.5)
        for number, error in enumerate(errors):
            spans.deliver(outer, at_s + 0.2 + number / 10, error=error)

    assert figures_of(only(spans, 60)) == {"sent": 2, "done": 1, "failed": 1}


def test_backlog_counts_messages_from_before_the_range():
    row = only(stopped(), 7_200, first_s=6_000)

    assert figures_of(row) == {"waiting": 600}


def test_past_range_has_the_backlog_at_its_end_and_the_present_has_none():
    spans = stopped(resumed_s=2_000)

    assert figures_of(only(spans, 9_000, end_s=600)) == {
        "sent": 600,
        "done": 300,
        "waiting": 300,
    }
    assert figures_of(only(spans, 9_000)) == {"sent": 900, "done": 900}


def test_time_to_clear_follows_the_recent_pace():
    row = only(stopped(resumed_s=1_000), 1_200)

    assert row["waiting"] == 200
    assert row["clearNano"] == pytest.approx(100e9, rel=0.02)


def test_message_whose_delivery_may_be_on_its_way_is_not_counted():
    spans = Messages().flow(range(95))
    for at_s in range(95, 100):
        spans.send(at_s)

    assert figures_of(only(spans, 100)) == {"sent": 95, "done": 95}
    assert figures_of(only(spans, 106)) == {"sent": 100, "done": 95, "waiting": 5}


def test_message_whose_send_may_be_on_its_way_is_not_counted():
    spans = Messages().flow(range(95))
    spans.deliver(spans.send(97, is_exported=False), 97.1)

    assert [gaps_of(only(spans, now_s)) for now_s in (100, 110)] == [[], ["sends"]]


def test_percentiles_are_those_of_the_first_deliveries():
    spans = Messages()
    for number in range(1, 101):
        message = spans.send(number)
        spans.deliver(message, number + number / 10, error="boom")
        spans.deliver(message, number + 200)

    row = only(spans)

    waits_s = [row[f"waitP{each}Nano"] / 1e9 for each in (50, 95, 99)]
    assert waits_s == pytest.approx([5, 9.5, 9.9], rel=0.05)


@pytest.mark.parametrize("is_linked", [False, True])
@pytest.mark.parametrize("pause_s", [0.01, 700])
def test_job_has_the_outcome_of_its_last_delivery(is_linked, pause_s):
    spans = Messages()
    for at_s, errors in enumerate([[None], ["a", None], ["a", "a", "a"]]):
        message = spans.send(at_s)
        for number, error in enumerate(errors):
            spans.deliver(
                message, at_s + 1 + number * pause_s, error=error, is_linked=is_linked
            )

    row = only(spans, 9_000)

    assert figures_of(row) == {"sent": 3, "done": 2, "retried": 2, "failed": 1}
    assert row["gaps"] == []


@pytest.mark.parametrize(
    ("now_s", "expected"),
    [
        (1_000, {"sent": 1, "scheduled": 1}),
        (7_300, {"sent": 1, "waiting": 1}),
        (9_000, {"sent": 1, "done": 1, "retried": 1}),
    ],
)
def test_message_that_is_sent_anew_is_scheduled_until_its_retry_is_due(now_s, expected):
    spans = Messages()
    facts = {"celery.state": "RETRY", "celery.retry.reason": "Retry in 7200s"}
    job = spans.deliver(spans.send(0), 1, facts=facts)
    spans.deliver(spans.send(1.005, name="worker send", parent=job), 8_000)

    names = "sent", "done", "retried", "failed", "waiting", "scheduled"
    assert figures_of(only(spans, now_s), names) == expected


@pytest.mark.parametrize(
    ("queue", "dead"),
    [("mails-dlt", 1), ("mails.DLQ", 1), ("deadlines", 0), ("payment.failed", 0)],
)
def test_send_to_a_dead_letter_queue_fails_a_delivery_that_recorded_no_error(
    queue, dead
):
    spans = Messages()
    spans.send(1.005, queue, name="worker send", parent=spans.deliver(spans.send(0), 1))

    found = rows(spans)

    row = found["mails", "worker"]
    assert (row["failed"], row["deadLettered"], row["done"]) == (dead, dead, 1 - dead)
    assert figures_of(found[queue, ""]) == {"sent": 1, "waiting": None}
    assert gaps_of(found[queue, ""]) == ["consumer"]


def test_redelivery_without_an_error_is_a_retry_with_a_gap():
    spans = Messages()
    message = spans.send(0)
    spans.deliver(message, 1)
    spans.deliver(message, 2)

    row = only(spans)

    assert figures_of(row) == {"sent": 1, "done": 1, "retried": 1}
    assert gaps_of(row) == ["failures"]


def test_batch_is_as_many_messages_as_it_has_links_and_its_poll_is_none():
    spans = Messages()
    links = [link_to(spans.send(at_s)) for at_s in range(20)]
    fields = {"kind": SpanKind.CONSUMER, "links": links}
    poll = spans.add("worker receive", 30, facts=RECEIVE, **fields)
    facts = {"messaging.destination.name": "mails", MESSAGE_ID: "first"}
    spans.add("worker process", 30.01, parent=poll, facts=facts, error="boom", **fields)
    spans.add("worker receive", 40, kind=SpanKind.CONSUMER, facts=RECEIVE | facts)

    assert figures_of(only(spans)) == {"sent": 20, "failed": 20}


@pytest.mark.parametrize("kind", [SpanKind.SERVER, SpanKind.INTERNAL, SpanKind.CLIENT])
def test_regular_links_of_any_kind_of_span_are_deliveries(kind):
    spans = Messages().flow(range(20), kind=kind, is_linked=True)

    assert figures_of(only(spans)) == {"sent": 20, "done": 20}


@pytest.mark.parametrize("kind", [SpanKind.INTERNAL, SpanKind.CONSUMER])
def test_stray_links_make_no_consumer(kind):
    spans = Messages()
    for at_s in range(100):
        message = spans.send(at_s)
        spans.deliver(message, at_s + 0.1)
        if at_s % 30 == 0:
            spans.add("audit check", at_s + 1, kind=kind, links=[link_to(message)])

    assert list(rows(spans)) == [("mails", "worker")]


@pytest.mark.parametrize("is_outer", [False, True])
def test_nested_sends_are_one_message(is_outer):
    spans = Messages()
    outer = spans.send(0)
    inner = spans.send(0.001, parent=outer)
    spans.deliver(outer if is_outer else inner, 500)

    assert figures_of(only(spans)) == {"sent": 1, "done": 1}


def test_span_that_publishes_created_messages_is_none_itself():
    spans = Messages()
    created = [spans.send(0, name="shop create") for _ in range(3)]
    facts = {"messaging.operation.type": "send"}
    spans.send(0.01, kind=SpanKind.CLIENT, facts=facts, links=map(link_to, created))
    spans.send(0.02, kind=SpanKind.CLIENT, facts=facts)
    spans.send(0.03, error="broker is down")
    spans.deliver(created[0], 1, is_linked=True)

    assert figures_of(only(spans)) == {"sent": 4, "done": 1, "waiting": 3}


def test_one_span_may_send_several_messages():
    spans = Messages()
    message = spans.send(0, facts={"messaging.batch.message_count": 5})
    for number in range(2):
        spans.deliver(message, 1 + number, facts={OFFSET: number})

    assert figures_of(only(spans)) == {"sent": 5, "done": 2, "waiting": 3}


def test_delivery_without_a_parent_or_a_link_is_matched_by_its_id():
    spans = Messages()
    for number in range(3):
        facts = {MESSAGE_ID: f"m{number}"}
        message = spans.send(number, facts=facts)
        if number < 2:
            spans.deliver(message, 5, parent=None, facts=facts)

    assert figures_of(only(spans)) == {"sent": 3, "done": 2, "waiting": 1}


def test_each_subscriber_of_a_topic_has_its_own_backlog():
    spans = Messages()
    for at_s in range(0, 2_000, 10):
        message = spans.send(at_s)
        spans.deliver(message, at_s + 1, name="billing process")
        if at_s < 500:
            spans.deliver(message, at_s + 1)

    found = rows(spans, 2_100)

    assert figures_of(found["mails", "billing"]) == {"sent": 200, "done": 200}
    assert figures_of(found["mails", "worker"]) == {
        "sent": 200,
        "done": 50,
        "waiting": 150,
    }


def test_consumers_that_share_the_work_have_one_backlog():
    spans = Messages()
    for at_s in range(100):
        message = spans.send(at_s)
        if at_s < 80:
            spans.deliver(message, at_s + 1, name=f"worker{at_s % 2} process")

    found = rows(spans)

    assert figures_of(found["mails", "worker0"]) == {"sent": 40, "done": 40}
    assert figures_of(found["mails", "worker1"]) == {
        "sent": 60,
        "done": 40,
        "waiting": 20,
    }


@pytest.mark.parametrize("is_recorded", [False, True])
def test_messages_of_a_stalled_partition_wait_while_others_pass(is_recorded):
    spans = Messages()
    for at_s in range(2_000):
        facts = {PARTITION: str(at_s % 2)}
        message = spans.send(at_s, facts=facts if is_recorded else {})
        if at_s < 100 or at_s % 2:
            spans.deliver(message, at_s + 0.1, facts=facts)

    async def history(analyses):
        [row] = (await get(analyses))["queues"]
        return await get(analyses, f"queues/{row['id']}")

    body = ask(spans, 2_040, history)

    assert figures_of(body["queue"]) == {"sent": 2_000, "done": 1_050, "waiting": 950}
    assert [each["waiting"] for each in body["points"][:4]] == [0, 10, 40, 70]
    assert body["points"][2]["oldestNano"] == pytest.approx(80e9, rel=1e-3)
    stalled = body["partitions"][0]
    assert (stalled.get("partition"), stalled["total"]["waiting"]) == (
        0 if is_recorded else None,
        950,
    )


def test_topics_of_one_name_in_two_clusters_have_their_own_backlogs():
    spans = Messages()
    for at_s in range(100):
        for cluster in ("eu", "us"):
            message = spans.send(at_s, facts={"messaging.kafka.cluster.id": cluster})
            if cluster == "eu" or at_s < 10:
                spans.deliver(message, at_s + 0.1)

    body = ask(spans, 1_000, get)

    assert [(e["cluster"], e["waiting"]) for e in body["queues"]] == [
        ("us", 90),
        ("eu", 0),
    ]


def test_temporary_queues_share_a_row_and_numbered_ones_do_not():
    spans = Messages()
    for number in range(2):
        spans.flow([number], queue=f"amq.gen-JzTY20BRgKO-HjmUJj0wL{number}")
        spans.flow([number], queue=f"reply-0c6f1d0e-52b7-4a34-9d1e-8f1a2b3c4d5{number}")
        spans.flow([number], queue=f"orders-{number}")

    assert {queue: row["done"] for (queue, _), row in rows(spans).items()} == {
        "amq.gen-?": 2,
        "reply-?": 2,
        "orders-0": 1,
        "orders-1": 1,
    }


def test_time_in_which_a_job_ran_is_no_backlog():
    spans = Messages().flow([0], time_s=600)

    assert figures_of(only(spans, end_s=300)) == {"sent": 1}


def test_retries_with_an_exponential_backoff_are_one_job():
    spans = Messages().flow(range(0, 90_000, 600))
    message = spans.send(1)
    for at_s in (2, 3_000, 9_000, 27_000):
        spans.deliver(message, at_s, error="boom")
    spans.deliver(message, 81_000)

    assert figures_of(only(spans, 90_000)) == {"sent": 151, "done": 151, "retried": 1}


def test_urgent_message_does_not_pass_a_backlog():
    row = only(stopped().flow([950]), 1_000)

    assert figures_of(row) == {"sent": 901, "done": 301, "waiting": 600}


def test_message_that_was_only_just_passed_still_waits():
    spans = Messages().flow(range(20)).flow(range(95, 100))
    spans.send(80)

    assert figures_of(only(spans, 100)) == {"sent": 26, "done": 25, "waiting": 1}


def test_spans_that_lack_the_only_cluster_belong_to_it():
    spans = Messages().flow([0])
    spans.deliver(spans.send(1, facts={"messaging.kafka.cluster.id": "eu"}), 2)

    assert figures_of(only(spans)) == {"sent": 2, "done": 2}


def test_queues_that_one_service_binds_to_an_exchange_are_separate_consumers():
    spans = Messages()
    for at_s in range(20):
        message = spans.send(at_s)
        for queue, error in (("smtp", "boom"), ("audit", None)):
            facts = {"messaging.destination.name": queue}
            spans.deliver(message, at_s + 0.1, facts=facts, error=error)

    body = ask(spans, 1_000, get)

    assert [(e["group"], e["done"], e["failed"]) for e in body["queues"]] == [
        ("smtp", 0, 20),
        ("audit", 20, 0),
    ]


def test_new_subscriber_is_not_owed_earlier_messages():
    spans = Messages()
    for at_s in range(300):
        message = spans.send(at_s)
        spans.deliver(message, at_s + 0.1)
        if 200 <= at_s < 250:
            spans.deliver(message, at_s + 0.1, name="billing process")

    row = rows(spans)["mails", "billing"]

    assert figures_of(row) == {"sent": 100, "done": 50, "waiting": 50}


def test_only_the_last_idle_groups_of_a_queue_remain_consumers():
    spans = Messages()
    for number in range(15):
        message = spans.send(number * 1_000)
        for group in ("main", f"pod-{number}"):
            facts = {"messaging.consumer.group.name": group}
            spans.deliver(message, number * 1_000 + 1, facts=facts)

    body = ask(spans, 15_000, get)

    retired = [each for each in body["queues"] if "waiting" not in each]
    assert [gaps_of(each) for each in retired] == [["retired"]] * 4
    assert sum(each.get("waiting", 0) > 0 for each in body["queues"]) == 10


def test_id_that_several_sends_share_matches_none():
    spans, facts = Messages(), {MESSAGE_ID: "constant"}
    message, _ = (spans.send(at_s, facts=facts) for at_s in range(2))
    spans.deliver(message, 5, parent=None, facts=facts)

    assert only(spans)["untracedSends"] == 1


def test_batch_may_link_to_one_send_for_each_of_its_messages():
    spans = Messages()
    message = spans.send(0, facts={"messaging.batch.message_count": 5})
    spans.deliver(
        message, 1, is_linked=True, links=[link_to(message)] * 3, error="boom"
    )
    spans.deliver(message, 2, is_linked=True, links=[link_to(message)] * 2)

    assert figures_of(only(spans)) == {"sent": 5, "done": 2, "failed": 3}


def test_failed_batch_may_be_retried_message_by_message():
    spans = Messages()
    sent = [spans.send(at_s) for at_s in range(3)]
    spans.deliver(sent[0], 5, is_linked=True, links=map(link_to, sent), error="boom")
    for number, message in enumerate(sent):
        spans.deliver(message, 6 + number, is_linked=True, facts={OFFSET: number})

    assert figures_of(only(spans)) == {"sent": 3, "done": 3, "retried": 3}


def test_long_job_is_tied_to_its_retry_by_the_id():
    spans, facts = Messages(), {MESSAGE_ID: "a"}
    marked = facts | {"celery.state": "RETRY"}
    job = spans.deliver(spans.send(0, facts=facts), 1, time_s=400, facts=marked)
    resent = spans.send(400.9, name="worker send", parent=job, facts=facts)
    spans.deliver(resent, 410, facts=facts)

    assert figures_of(only(spans)) == {"sent": 1, "done": 1, "retried": 1}


def test_message_that_later_ones_have_passed_is_unknown():
    spans = Messages().flow(range(20))
    spans.send(5.5)

    row = only(spans)

    assert figures_of(row) == {"sent": 21, "done": 20, "unknown": 1}
    assert gaps_of(row) == ["deliveries"]


def test_backlog_under_consistent_sampling_is_a_marked_estimate():
    spans = Messages()
    for at_s in range(30):
        message = spans.send(at_s, weight=4)
        if at_s < 20:
            spans.deliver(message, at_s + 0.1)

    row = only(spans)

    assert figures_of(row) == {"sent": 120, "done": 80, "waiting": 40}
    assert row["estimated"]


@pytest.mark.parametrize(
    ("side", "gap"), [("send", "sends"), ("delivery", "deliveries")]
)
def test_backlog_is_not_shown_if_one_side_is_sampled_separately(side, gap):
    spans = Messages()
    for at_s in range(100):
        sampled = {"weight": 4, "is_exported": at_s % 4 == 0}
        message = spans.send(at_s, **sampled if side == "send" else {})
        fields = sampled if side == "delivery" else {}
        spans.deliver(message, at_s + 0.1, is_linked=True, **fields)

    row = only(spans)

    assert (row["sent"], row["done"], row["estimated"]) == (100, 100, True)
    assert "waiting" not in row
    assert "oldestNano" not in row
    assert gaps_of(row) == [gap]


def test_backlog_beyond_the_limit_keeps_its_age_and_is_marked(monkeypatch):
    monkeypatch.setattr(settlement, "MAX_OPEN_EVENTS", 100)

    spans = stopped().flow(range(1_100, 1_200), queue="other", error="boom")

    row = rows(spans, 2_000, first_s=1_800)["mails", "worker"]

    assert row["waiting"] == 100
    assert row["oldestNano"] == pytest.approx(1_700e9, rel=1e-4)
    assert gaps_of(row) == ["overflow"]


def test_long_range_has_the_same_figures_in_hours():
    spans = Messages().flow(range(0, 100_000, 500), wait_s=1_000)

    async def both(analyses):
        [row] = (await get(analyses))["queues"]
        return await get(analyses, f"queues/{row['id']}")

    body = ask(spans, 99_800, both)

    assert figures_of(body["queue"]) == {"sent": 200, "done": 198, "waiting": 2}
    assert body["stepSeconds"] == 3_600
    assert sum(each["done"] for each in body["points"]) == 198
    assert {each["waiting"] for each in body["points"][1:]} == {2}


@pytest.mark.parametrize(
    ("params", "count", "first_s"),
    [
        ({"figure": "sent"}, 900, 899),
        ({"figure": "done"}, 700, 699),
        ({"figure": "waiting"}, 200, 700),
        ({"figure": "waiting", "end_s": 600}, 300, 300),
        ({"figure": "waited", "minWait": "1m"}, 400, 699),
        ({"figure": "failed"}, 0, None),
    ],
)
def test_figure_lists_its_messages_in_pages(params, count, first_s):
    spans = stopped(resumed_s=1_000)

    async def pages(analyses):
        [row] = (await get(analyses))["queues"]
        found, body = [], {"hasMore": True}
        while body["hasMore"]:
            path = f"queues/{row['id']}/messages"
            body = await get(analyses, path, offset=len(found), limit=250, **params)
            found += body["messages"]
        return found

    found = ask(spans, 1_200, pages)

    sent = {(s.trace_id.hex(), s.span_id.hex()): s for s in spans.spans_of("shop")}
    listed = [sent[each["send"]["traceId"], each["send"]["spanId"]] for each in found]
    assert len({each.span_id for each in listed}) == len(listed) == count
    start_ns = min(each.start_ns for each in sent.values())
    assert [(each.start_ns - start_ns) // 10**9 for each in listed[:1]] == [first_s] * (
        count > 0
    )


@pytest.mark.parametrize(
    ("path", "params", "status"),
    [("queues/none", {}, 404), ("queues/none/messages", {"figure": "all"}, 400)],
)
def test_wrong_request_is_rejected(path, params, status):
    body = ask(Messages(), 60, lambda analyses: get(analyses, path, **params))

    assert body["error"]["httpCode"] == status
