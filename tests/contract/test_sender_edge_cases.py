"""Failures whose name, outcome or message is not on the span that they are counted for."""

import pytest

from contract.test_senders import _examine, _thrown
from kit.stack.logs import log_request, text_record
from kit.stack.recording import Recording, http
from zerostate.stack.error_groups import error_records
from zerostate.stack.otlp import SpanKind

pytestmark = pytest.mark.parametrize("with_store", ["durable"], indirect=True)


def test_request_that_crashes_before_routing_is_named_by_its_path(with_store):
    spans = Recording()
    facts = {"http.request.method": "GET", "url.path": "/items/7"}
    spans.add("api GET", 1, facts=facts, events=_thrown("Panic"))

    body = _examine(with_store, spans, lambda views: views.get("endpoints"))

    [row] = body["operations"]
    assert (row["operation"], row["errors"]) == ("GET /items/?", 1)


def test_edge_counts_a_timeout_although_the_callee_succeeds_later(with_store):
    spans = Recording()
    request = spans.add("web GET /", 1, 3, facts=http(200))
    facts = {"http.request.method": "GET", "error.type": "timeout"}
    call = spans.add("web GET", 1, 2, parent=request, kind=SpanKind.CLIENT, facts=facts)
    spans.add("api GET /a", 1, 5, parent=call, facts=http(200))

    body = _examine(with_store, spans, lambda views: views.get("service-graph"))

    assert [(edge["calls"], edge["errors"]) for edge in body["calls"]] == [(1, 1)]


def test_error_record_is_found_beyond_the_limit_of_its_step(with_store, monkeypatch):
    monkeypatch.setattr(error_records, "_MAX_RECORDS", 2)
    spans = Recording()
    span = spans.add("api GET /a", 10, facts=http(500))
    logs = log_request(
        *(text_record("other", span.start_ns - n, severity_number=17) for n in (1, 2)),
        text_record(
            "disk full", span.end_ns, severity_number=17, trace_id=span.trace_id
        ),
        service="api",
    )

    body = _examine(with_store, spans, lambda views: views.get("errors"), logs)

    assert [group["message"] for group in body["groups"]] == ["disk full"]
