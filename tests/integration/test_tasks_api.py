"""Tasks as the stack tells of them: real traces, and the same tampered with."""

from dataclasses import replace

import pytest

from kit.node.task_world import IDENTITIES
from zerostate.evidence.channel import encode_state
from zerostate.evidence.receipt import seal_receipt
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import SpanKind
from zerostate.units import Minor

RECEIPT, STATE = attr.EVENT_RECEIPT_ISSUED, attr.EVENT_PAYMENT_STATE


def task(story):
    return story.answer(f"/api/zs/tasks/{story.trace_id}")


def contradicted(found):
    """Return the names of the numbers that somebody contradicts."""
    assert found["judgement"] == "contradicts"
    rows = [one for one in found["figures"] if one["judgement"] == "contradicts"]
    assert all(one["why"] for one in rows)
    return [one["name"] for one in rows]


def test_a_paid_task_is_told_and_confirmed_from_its_evidence(story):
    found = task(story)
    figures = {one["name"]: one for one in found["figures"]}

    assert (found["state"], found["judgement"]) == ("paid", "confirmed")
    assert found["executor"] == {
        "peerId": IDENTITIES["executor"].peer_id,
        "service": "executor",
    }
    price = str(story.receipt.price)
    said = [figures["price"][by] for by in ("claimed", "signed", "paid")]
    assert said == [[price], price, price]
    assert figures["input_bytes"]["signed"] == "5"
    assert figures["wall_time_ns"]["signed"] == str(story.receipt.wall_time_ns)
    assert {one["role"] for one in found["guild"]["members"]} == {
        "requester",
        "executor",
        "witness",
    }
    assert {one["path"] for one in found["messages"]} == {"gossip", "direct"}
    stages = [one["name"] for one in found["stages"]]
    assert stages[:3] == ["guild.create", "guild.send_message", "task.result"]
    assert [one["isPhase"] for one in found["stages"][3:9]] == [True] * 6


def test_a_forged_number_in_a_span_is_found(story):
    forged = story.claiming("execution.resources.measure", task__wall_time_ns=7)

    assert contradicted(task(forged)) == ["wall_time_ns"]


def test_a_forged_number_in_a_receipt_is_found(story):
    used = story.receipt.fuel_used
    before, after = (_varint(number) for number in (used, used - 1))
    assert story.sealed_receipt.count(before) == 1
    data = story.sealed_receipt.replace(before, after)

    found = task(story.with_evidence(RECEIPT, data))

    assert contradicted(found) == ["fuel_used"]
    assert "signature" in found["reasons"][0]


def test_a_forged_amount_in_a_payment_is_found(story):
    update = replace(story.state.update, amount=Minor(story.state.update.amount - 1))
    data = encode_state(replace(story.state, update=update))

    found = task(story.with_evidence(STATE, data))

    assert contradicted(found) == ["price"]
    assert found["state"] == "done"


def test_a_price_above_what_was_paid_is_found(story):
    """The executor signs a receipt for more than the payer agreed to."""
    dearer = replace(story.receipt, price=Minor(story.receipt.price + 500))
    data = seal_receipt(IDENTITIES["executor"], dearer)

    assert "price" in contradicted(task(story.with_evidence(RECEIPT, data)))


def test_a_task_without_evidence_cannot_be_checked(story):
    found = task(story.without_events(RECEIPT, STATE))

    assert found["judgement"] == "unchecked"
    assert found["why"] == "the trace contains no signed receipt"


def test_a_failed_task_has_its_error_and_costs_nothing(failed_story):
    (found,) = failed_story.answer("/api/zs/tasks?since=1h")["tasks"]

    assert (found["state"], found["price"]) == ("failed", "0")
    assert found["error"]["type"] == "trap"
    assert found["judgement"] == "confirmed"


@pytest.mark.parametrize("path", ["", "/{}"])
def test_a_task_whose_requester_has_not_ended_is_running(story, path):
    going = story.map(lambda span: None if span.name == "task.run" else span)
    found = going.answer(f"/api/zs/tasks{path.format(story.trace_id)}")

    if not path:
        (found,) = found["tasks"]
    assert (found["state"], found["durationNano"]) == ("running", None)


def test_a_message_through_a_relay_names_it(story):
    relay = IDENTITIES["member"].peer_id

    def change(span):
        if (span.name, span.kind) != ("p2p.message.task_result", SpanKind.CLIENT):
            return span
        return replace(span, attributes=(*span.attributes, (attr.RELAY_VIA, relay)))

    messages = task(story.map(change))["messages"]

    (relayed,) = (one for one in messages if one["path"] == "relayed")
    assert relayed["type"] == "task_result"
    assert relayed["relay"] == {"peerId": relay, "service": "member"}


def _varint(number):
    digits = bytearray()
    while number > 0x7F:
        digits.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*digits, number])
