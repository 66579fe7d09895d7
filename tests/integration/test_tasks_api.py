"""Tests for ``/api/zs/tasks``, on real task traces and on tampered copies."""

from dataclasses import replace

import pytest

from kit.node.task_world import IDENTITIES
from zerostate.evidence.channel import encode_state
from zerostate.evidence.receipt import seal_receipt
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import SpanKind
from zerostate.units import Minor

RECEIPT, STATE = attr.EVENT_RECEIPT_ISSUED, attr.EVENT_PAYMENT_STATE


def task(recording):
    return recording.answer(f"/api/zs/tasks/{recording.trace_id}")


def contradicted(body):
    """Return the names of the figures that the evidence contradicts."""
    assert body["judgement"] == "contradicts"
    rows = [item for item in body["figures"] if item["judgement"] == "contradicts"]
    assert all(item["why"] for item in rows)
    return [item["name"] for item in rows]


def test_paid_task_is_confirmed_by_evidence(recording):
    body = task(recording)
    figures = {item["name"]: item for item in body["figures"]}

    assert (body["state"], body["judgement"]) == ("paid", "confirmed")
    assert body["executor"] == {
        "peerId": IDENTITIES["executor"].peer_id,
        "service": "executor",
    }
    price = str(recording.receipt.price)
    prices = [figures["price"][by] for by in ("claimed", "signed", "paid")]
    assert prices == [[price], price, price]
    assert figures["input_bytes"]["signed"] == "5"
    assert figures["wall_time_ns"]["signed"] == str(recording.receipt.wall_time_ns)
    assert {item["role"] for item in body["guild"]["members"]} == {
        "requester",
        "executor",
        "witness",
    }
    assert {item["path"] for item in body["messages"]} == {"gossip", "direct"}
    stages = [item["name"] for item in body["stages"]]
    assert stages[:3] == ["guild.create", "guild.send_message", "task.result"]
    assert [item["isPhase"] for item in body["stages"][3:9]] == [True] * 6


def test_forged_span_attribute_is_detected(recording):
    forged = recording.claiming("execution.resources.measure", task__wall_time_ns=7)

    assert contradicted(task(forged)) == ["wall_time_ns"]


def test_forged_receipt_field_is_detected(recording):
    used = recording.receipt.fuel_used
    before, after = (_varint(number) for number in (used, used - 1))
    assert recording.sealed_receipt.count(before) == 1
    data = recording.sealed_receipt.replace(before, after)

    body = task(recording.with_evidence(RECEIPT, data))

    assert contradicted(body) == ["fuel_used"]
    assert "signature" in body["reasons"][0]


def test_forged_payment_amount_is_detected(recording):
    update = replace(
        recording.state.update, amount=Minor(recording.state.update.amount - 1)
    )
    data = encode_state(replace(recording.state, update=update))

    body = task(recording.with_evidence(STATE, data))

    assert contradicted(body) == ["price"]
    assert body["state"] == "done"


def test_receipt_price_above_payment_is_detected(recording):
    """The executor signs a receipt for more than the payer agreed to."""
    overpriced = replace(recording.receipt, price=Minor(recording.receipt.price + 500))
    data = seal_receipt(IDENTITIES["executor"], overpriced)

    assert "price" in contradicted(task(recording.with_evidence(RECEIPT, data)))


def test_task_without_evidence_is_unchecked(recording):
    body = task(recording.without_events(RECEIPT, STATE))

    assert body["judgement"] == "unchecked"
    assert body["why"] == "the trace contains no signed receipt"


def test_failed_task_reports_error_and_zero_price(failed_recording):
    (body,) = failed_recording.answer("/api/zs/tasks?since=1h")["tasks"]

    assert (body["state"], body["price"]) == ("failed", "0")
    assert body["error"]["type"] == "trap"
    assert body["judgement"] == "confirmed"


@pytest.mark.parametrize("path", ["", "/{}"])
def test_task_without_root_span_is_running(recording, path):
    running = recording.map(lambda span: None if span.name == "task.run" else span)
    body = running.answer(f"/api/zs/tasks{path.format(recording.trace_id)}")

    if not path:
        (body,) = body["tasks"]
    assert (body["state"], body["durationNano"]) == ("running", None)


def test_relayed_message_reports_relay(recording):
    relay = IDENTITIES["member"].peer_id

    def change(span):
        if (span.name, span.kind) != ("p2p.message.task_result", SpanKind.CLIENT):
            return span
        return replace(span, attributes=(*span.attributes, (attr.RELAY_VIA, relay)))

    messages = task(recording.map(change))["messages"]

    (relayed,) = (item for item in messages if item["path"] == "relayed")
    assert relayed["type"] == "task_result"
    assert relayed["relay"] == {"peerId": relay, "service": "member"}


def _varint(number):
    digits = bytearray()
    while number > 0x7F:
        digits.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*digits, number])
