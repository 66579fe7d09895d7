"""Tests for the messages of a trace."""

import json
from collections import Counter
from dataclasses import replace

import pytest

from conformance.jobs.recorded import load_recordings
from kit.stack.message_spans import POISON, chain, poison, processed, sent
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import query_client
from zerostate.cli.trace.messages import message_lines
from zerostate.stack.api.native.trace import messages
from zerostate.stack.otlp import SpanKind, decode_json
from zerostate.trace_analysis.reading.schedules import QUEUE_WAIT_S


def get(trace, *groups, path="messages"):
    client = query_client(batch(*groups))
    response = client.get(f"/api/zs/traces/{trace_id(trace).hex()}/{path}")
    return response.raise_for_status().json()


def times_ms(body):
    return [
        (each["queue"], each["waitNs"] // MS_NS, each["endToEndNs"] // MS_NS)
        for each in body["messages"]
    ]


def deliveries(message):
    return [
        (each["outcome"], each["error"], len(each["attempts"]))
        for each in message["deliveries"]
    ]


def linked_retries(count):
    attempts = (
        processed(2 + at, 1, "orders", POISON, links=((1, 1),), start_ms=10 + at)
        for at in range(count)
    )
    return of_service("shop", sent(1, 1, "orders")), of_service("orders", *attempts)


@pytest.mark.parametrize("opened", [1, 2, 3])
def test_chain_is_the_same_from_each_of_its_traces(opened):
    body = get(opened, *chain(1))

    assert times_ms(body) == [("orders", 2000, 5500), ("emails", 3000, 3410)]
    assert (body["endToEndNs"], body["truncated"]) == (5500 * MS_NS, False)
    order = body["messages"][0]
    assert order["sentTimeUnixNano"] == str(T0_NS + 10 * MS_NS)
    [delivery] = order["deliveries"]
    assert (delivery["service"], delivery["outcome"]) == ("orders", "completed")
    assert delivery["attempts"] == [
        {
            "traceId": trace_id(2).hex(),
            "spanId": span_id(1).hex(),
            "afterNs": 2005 * MS_NS,
            "durationNs": 300 * MS_NS,
        }
    ]


@pytest.mark.parametrize("spans", [poison(1), linked_retries(75)])
def test_identical_deliveries_are_grouped(spans):
    [message] = get(1, *spans)["messages"]

    assert deliveries(message) == [("failed", POISON, 75)]


def resent_twice():
    """Return three linked traces with an attempt each. The first two send the message anew."""
    spans = [sent(1, 1, "orders")]
    for trace, error in (2, POISON), (3, POISON), (4, ""):
        start_ms, sender = 1000 * trace, (trace - 1, 1 if trace == 2 else 2)
        spans.append(
            processed(trace, 1, "orders", error, links=(sender,), start_ms=start_ms)
        )
        if error:
            spans.append(sent(trace, 2, "orders", parent=1, start_ms=start_ms))
    return spans


@pytest.mark.parametrize("opened", [1, 2, 3, 4])
def test_resends_are_attempts_of_one_message(opened):
    [message] = get(opened, of_service("shop", *resent_twice()))["messages"]

    assert message["traceId"] == trace_id(1).hex()
    assert deliveries(message) == [("failed", POISON, 2), ("completed", "", 1)]


def test_first_resend_stands_for_a_message_whose_send_is_missing():
    marked = (("messaging.destination.name", "orders"), ("celery.state", "RETRY"))
    spans = [replace(each, attributes=marked) for each in resent_twice()[1:-1]]

    [message] = get(4, of_service("shop", *spans, resent_twice()[-1]))["messages"]

    assert message["traceId"] == trace_id(2).hex()
    assert deliveries(message) == [("failed", POISON, 1), ("completed", "", 1)]


@pytest.mark.parametrize("system", ["celery", "bullmq", "kafka-java", "kafkajs"])
def test_recorded_email_that_is_given_up_is_one_message_with_three_failures(system):
    exports = load_recordings()[system].exports()
    batches = (decode_json(json.dumps(each).encode()).batch for each in exports)
    groups = [group for each in batches for group in each.resource_spans]
    spans = [e for group in groups for scope in group.scope_spans for e in scope.spans]
    emails = (each for each in spans if "email" in each.name)
    workers = Counter(e.trace_id for e in emails if e.kind == SpanKind.CONSUMER)
    retried = next(trace for trace, count in workers.items() if count == 3)

    body = get(int.from_bytes(retried), *groups)

    [email] = [each for each in body["messages"] if each["queue"] != "emails-dlt"]
    outcomes = [e["outcome"] for e in email["deliveries"] for _ in e["attempts"]]
    assert outcomes == ["failed"] * 3


def test_client_span_that_sends_is_a_message():
    operation = (("messaging.operation.type", "send"),)
    send = replace(sent(1, 1, "orders", attributes=operation), kind=SpanKind.CLIENT)
    spans = of_service("shop", send, processed(2, 1, "orders", links=((1, 1),)))

    assert get(1, spans, path="outline")["hasQueueSpans"]
    assert deliveries(get(1, spans)["messages"][0]) == [("completed", "", 1)]


def test_poll_beside_the_worker_is_no_delivery():
    operation = (("messaging.operation.type", "receive"),)
    poll = processed(2, 1, "orders", links=((1, 1),), attributes=operation)
    worker = processed(3, 1, "orders", links=((1, 1),), start_ms=5)

    for receivers in (poll,), (poll, worker):
        spans = of_service("shop", sent(1, 1, "orders"), *receivers)
        assert deliveries(get(1, spans)["messages"][0]) == [("completed", "", 1)]


def test_batch_has_all_its_messages_and_a_sender_only_its_own():
    spans = of_service(
        "shop",
        sent(1, 1, "orders"),
        sent(2, 1, "orders", start_ms=40),
        processed(3, 1, "orders", links=((1, 1), (2, 1)), start_ms=99),
    )

    assert times_ms(get(3, spans)) == [("orders", 98, 100), ("orders", 58, 60)]
    assert times_ms(get(2, spans)) == [("orders", 58, 60)]


def test_nested_spans_are_one_message_and_one_delivery():
    spans = of_service(
        "shop",
        sent(1, 1, "orders"),
        sent(1, 2, "orders", parent=1),
        processed(1, 3, "orders", parent=2, links=((1, 2),)),
        processed(1, 4, "orders", POISON, parent=3),
    )

    [message] = get(1, spans)["messages"]

    assert deliveries(message) == [("failed", POISON, 1)]


def test_wait_starts_when_the_message_is_due():
    delayed = sent(1, 1, "orders", attributes=(("celery.countdown", 5),))
    spans = of_service("shop", delayed, processed(1, 2, "x", parent=1, start_ms=5020))

    assert times_ms(get(1, spans)) == [("orders", 20, 5021)]


def test_wait_that_the_consumer_records_counts():
    worker = processed(
        1, 2, "x", parent=1, start_ms=5020, attributes=((QUEUE_WAIT_S, 2),)
    )

    body = get(1, of_service("shop", sent(1, 1, "orders"), worker))

    assert times_ms(body) == [("orders", 2000, 5021)]


def test_failed_step_of_a_batch_does_not_fail_all_its_messages():
    spans = of_service(
        "shop",
        sent(1, 1, "orders"),
        sent(2, 1, "orders"),
        processed(3, 1, "orders", links=((1, 1), (2, 1)), start_ms=9, duration_ms=9),
        processed(3, 2, "orders", POISON, parent=1, start_ms=10),
    )

    outcomes = list(map(deliveries, get(3, spans)["messages"]))

    assert outcomes == [[("completed", "", 1)]] * 2


def test_undelivered_message_has_no_times_and_failed_send_is_none():
    spans = of_service("shop", sent(1, 1, "orders"), sent(1, 2, "lost", error=True))

    body = get(1, spans)

    [message] = body["messages"]
    assert (message["waitNs"], message["endToEndNs"], body["endToEndNs"]) == (None,) * 3


def test_link_to_missing_trace_gives_no_message():
    body = get(2, of_service("orders", processed(2, 1, "orders", links=((1, 1),))))

    assert body == {"messages": [], "endToEndNs": None, "truncated": False}


def test_cycle_of_links_ends():
    spans = of_service(
        "shop", processed(1, 1, "a", links=((1, 2),)), sent(1, 2, "a", parent=1)
    )

    assert len(get(1, spans)["messages"]) == 1


@pytest.mark.parametrize("limit", ["MAX_TRACES", "MAX_ATTEMPTS", "MAX_READ_SPANS"])
def test_limit_on_deliveries_is_marked(monkeypatch, limit):
    monkeypatch.setattr(messages, limit, 3)

    body = get(1, *linked_retries(4))

    assert body["truncated"]
    assert deliveries(body["messages"][0]) == [("failed", POISON, 3)]


def test_limit_on_messages_spares_that_of_the_trace(monkeypatch):
    monkeypatch.setattr(messages, "MAX_MESSAGES", 1)

    body = get(3, *chain(1))

    assert body["truncated"]
    assert times_ms(body) == [("emails", 3000, 3410)]
    assert "at least 3.41 s" in list(message_lines(body))[1][0]


def test_outline_tells_whether_to_ask_for_messages():
    gossip = of_service("peer", sent(5, 1, "tasks"), scope="zerostate.p2p")
    spans = *chain(1), of_service("web", span(4, 1)), gossip

    flags = [get(n, *spans, path="outline").get("hasQueueSpans") for n in (1, 3, 4, 5)]

    assert flags == [True, True, None, None]


def test_outline_templates_tell_errors_apart():
    errors = enumerate(["full", "busy", "full"], 1)
    spans = of_service("orders", *(processed(1, n, "a", error) for n, error in errors))

    assert list(get(1, spans, path="outline")["templates"].values()) == [0, 1, 0]


def test_text_has_a_line_for_each_message_and_group_of_deliveries():
    _, title, message, retries = message_lines(get(1, *poison(1)))

    assert title[0].startswith("Messages: 1 min 15 s from the first send")
    assert message[0].startswith(
        "  destination orders: sent by checkout at 2027-01-15T08:00"
    )
    assert "waited 999 ms, end to end 1 min 15 s" in message[0]
    assert retries == (
        (
            "    75 \N{MULTIPLICATION SIGN} failed in orders, the last at +1 min 15 s for 20 ms"
            f" (trace {trace_id(1).hex()}): {POISON}"
        ),
        True,
    )
