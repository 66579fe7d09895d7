"""Faults of calls and messages whose spans do not say where they went."""

import pytest

from kit.stack.incidents import causes
from kit.stack.recording import MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_FAULT = range(300, 420)
_TIMES = range(0, 600, 2)


@pytest.mark.parametrize(
    ("name", "kind", "facts"),
    [
        ("connect", SpanKind.CLIENT, {}),
        ("fetch prices", SpanKind.CLIENT, {}),
        ("Order::find", SpanKind.INTERNAL, {"db.statement": "SELECT a FROM orders"}),
    ],
    ids=["connection", "unknown call", "query of an ORM"],
)
def test_failed_call_without_a_callee_is_blamed_on_its_service(name, kind, facts):
    spans = Recording()
    for at_s in _TIMES:
        if at_s in _FAULT:
            top = spans.add("web GET /", at_s, error="refused")
            fields = {"kind": kind, "facts": facts, "error": "refused"}
            spans.add(f"web {name}", at_s + 0.001, 0.002, parent=top, **fields)
        else:
            spans.query("web GET /", at_s, facts=MYSQL)

    [incident] = spans.incidents(600)

    assert causes(incident) == ["web"]
    assert incident["title"] == "web was failing"


def test_slow_call_without_a_callee_is_named_only_as_the_step():
    spans = Recording()
    for at_s in _TIMES:
        spans.query("web GET /", at_s, 1.5 if at_s in _FAULT else 0.01, facts={})

    [incident] = spans.incidents(600)

    assert causes(incident) == ["web"]
    assert "waited 1.5 s instead of 10 ms for call" in incident["summary"]


def test_backlog_of_a_queue_without_a_name_is_blamed_on_its_workers():
    spans = Recording()
    for at_s in _TIMES:
        top = spans.add("web POST /", at_s)
        sent = spans.add("web enqueue", at_s, 0.002, parent=top, kind=SpanKind.PRODUCER)
        begin_s = at_s + 0.01 + 10 * (at_s in _FAULT)
        spans.add("worker job", begin_s, parent=sent, kind=SpanKind.CONSUMER)

    assert [causes(each) for each in spans.incidents(600)] == [["worker"]]
