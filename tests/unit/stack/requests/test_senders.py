"""What the views make of senders that record a fact in their own way."""

from kit.stack.recording import Recording
from kit.stack.views import view_of
from zerostate.stack.otlp import Link, SpanKind

_CLIENT = SpanKind.CLIENT
_POSTGRES = {"db.system.name": "postgresql", "server.address": "db"}


def _statements(spans):
    rows = view_of(spans, "queries")["queries"]
    return [(each["statement"], each["calls"]) for each in rows]


def test_call_that_links_to_a_prepared_statement_executes_it():
    spans = Recording()
    slow, fast = "SELECT sum(total) FROM invoice", "SELECT name FROM account"
    for at_s in range(0, 100, 10):
        call = {"parent": spans.add("shop GET /report", at_s, 4), "kind": _CLIENT}
        for start_s, text, time_s in ((at_s, fast, 0.01), (at_s + 1, slow, 2)):
            facts = _POSTGRES | {"db.query.text": text}
            prepared = spans.add("shop PDO::prepare", start_s, facts=facts, **call)
            link = Link(trace_id=prepared.trace_id, span_id=prepared.span_id)
            linked = {"facts": _POSTGRES, "links": [link], **call}
            spans.add("shop PDOStatement::execute", start_s + 0.1, time_s, **linked)
            spans.add("shop PDOStatement::fetchAll", start_s + 0.2 + time_s, **linked)

    assert _statements(spans) == [(slow, 10), (fast, 10)]
    findings = view_of(spans, "findings")["findings"]
    assert [(e["kind"], e["subject"]) for e in findings] == [("slow_query", slow)]
