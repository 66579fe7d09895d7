"""What the views make of senders that record a fact in their own way."""

import pytest

from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from kit.stack.views import count_matches, view_of
from zerostate.stack.otlp import Event, Link, SpanKind
from zerostate.stack.store.queries import work_candidates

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


def test_call_does_not_execute_the_statement_of_another_trace():
    spans = Recording()
    text = "SELECT name FROM account"
    first, second = (spans.add("shop GET /report", at_s, 1) for at_s in (1, 2))
    facts = _POSTGRES | {"db.query.text": text}
    query = spans.add("shop SELECT", 1, parent=first, kind=_CLIENT, facts=facts)
    link = Link(trace_id=query.trace_id, span_id=query.span_id)
    linked = {"kind": _CLIENT, "facts": _POSTGRES, "links": [link]}
    spans.add("shop PDOStatement::execute", 2, parent=second, **linked)

    assert dict(_statements(spans))[text] == 1


def test_database_span_of_datadog_has_a_statement_and_an_address():
    spans = Recording()
    text = "SELECT name FROM item WHERE id = 7"
    address = {"out.host": "db", "network.destination.port": 5432}
    query = {"span.type": "sql", "resource.name": text, "db.type": "postgres"}
    call = {"parent": spans.add("shop GET /item", 1), "kind": _CLIENT}
    spans.add("shop pg.query", 1, facts=query | address | {"db.name": "shop"}, **call)
    socket = {"resource.name": "db:5432", **address}
    spans.add("shop db:5432", 1, facts=socket, **call)

    assert _statements(spans) == [("SELECT name FROM item WHERE id = ?", 1)]
    [edge] = view_of(spans, "service-graph")["calls"]
    assert edge["server"] == "postgres://db:5432/shop"
    assert count_matches(spans, edge["traces"]["all"]) == 1


def test_stack_trace_in_an_attribute_gives_the_source_line():
    spans = Recording()
    for at_s, line in enumerate(("pay.js:8", "pay.js:8", "pay.js:8", "refund.js:3")):
        facts = http(500) | {
            "error.type": "Error",
            "error.message": "declined",
            "error.stack": f"Error: declined\n    at charge (/srv/shop/{line}:70)",
        }
        spans.add("shop POST /pay", at_s, facts=facts, error="Error: declined")

    groups = view_of(spans, "errors")["groups"]

    assert [count_matches(spans, each["traceql"]) > 0 for each in groups] == [True] * 2
    assert sorted((each["frames"], each["count"]) for each in groups) == [
        (["charge (pay.js:8)"], 3),
        (["charge (refund.js:3)"], 1),
    ]


def _fetch(spans, at_s, status, parent=None):
    error = "" if status >= 400 else None
    fields = {"kind": _CLIENT, "facts": http(status), "error": error}
    spans.add("web GET", at_s, 0.2, parent=parent, **fields)


def test_fetches_and_clicks_of_a_page_are_jobs_with_outcomes():
    spans = Recording()
    for at_s, status in enumerate((200, 404, 503)):
        _fetch(spans, at_s, status)
    for at_s, time_s in ((10, 0.02), (11, 0.5)):
        click = spans.add("web click", at_s, time_s, kind=SpanKind.INTERNAL)
        _fetch(spans, at_s + 0.005, 500, click)

    [service] = view_of(spans, "services")["services"]

    jobs = service["spans"]
    assert (jobs["calls"], jobs["errors"], jobs["rejected"]) == (5, 2, 1)
    assert count_matches(spans, jobs["traces"]["failed"]) == 2


@pytest.mark.parametrize(
    ("kind", "time_s", "failures"),
    [
        (SpanKind.INTERNAL, 0.02, 1),
        (SpanKind.INTERNAL, 0.5, 0),
        (SpanKind.SERVER, 0.02, 0),
    ],
)
def test_late_failure_of_a_call_is_handled_unless_its_work_failed(
    kind, time_s, failures
):
    spans = Recording()
    _fetch(spans, 1.005, 500, spans.add("web work", 1, time_s, kind=kind))

    [group] = view_of(spans, "errors")["groups"]

    assert (
        count_matches(spans, "{ work:kind != nil && work:outcome = failed }")
        == failures
    )
    assert group["impact"] == ("request" if failures else "handled")


@pytest.mark.parametrize("error", ["", None])
@pytest.mark.parametrize("is_served", [False, True])
def test_rejected_call_that_starts_a_trace_is_no_failure_of_its_endpoint(
    error, is_served
):
    spans = Recording()
    call = spans.add("web GET", 1, kind=_CLIENT, facts=http(404), error=error)
    if is_served:
        spans.add("api GET /item", 1, parent=call, facts=http(404), error=error)

    [jobs] = view_of(spans, "endpoints", service="web")["operations"]

    assert (jobs["calls"], jobs["errors"], jobs["rejected"]) == (1, 0, 1)
    if not is_served:
        assert len(view_of(spans, "errors")["groups"]) == (error is not None)


@pytest.mark.parametrize("error", ["", None])
def test_search_finds_a_rejected_call_that_starts_a_trace(monkeypatch, error):
    monkeypatch.setattr(work_candidates, "FEW_SPANS", 0)
    spans = Recording()
    spans.add("web GET", 1, kind=_CLIENT, facts=http(404), error=error)
    _fetch(spans, 2, 200)

    assert count_matches(spans, "{ work:outcome = rejected }") == 1


@pytest.mark.parametrize(
    ("is_proxy", "title"),
    [
        (False, "backend returned HTTP 504 to web"),
        (True, "No response from backend to web"),
    ],
)
def test_gateway_status_is_a_response_unless_a_server_recorded_it(is_proxy, title):
    spans = Recording()
    request = spans.add("web GET", 1, 0.3, error="") if is_proxy else None
    _fetch(spans, 1, 504, request)

    [group] = view_of(spans, "errors")["groups"]

    assert group["title"] == title


@pytest.mark.parametrize(
    ("thrown", "facts", "is_ok", "failures"),
    [
        ("TimeoutError", _POSTGRES, False, 1),
        ("TimeoutError", _POSTGRES, True, 0),
        ("TimeoutError", http(200), False, 0),
        ("CancelledError", _POSTGRES, False, 0),
    ],
)
def test_call_with_an_exception_has_failed_without_a_sign_of_success(
    thrown, facts, is_ok, failures
):
    spans = Recording()
    event = Event(T0_NS, "exception", (("exception.type", thrown),))
    call = {"kind": _CLIENT, "facts": facts, "events": [event], "is_ok": is_ok}
    spans.add("shop call", 1, parent=spans.add("shop GET /", 1), **call)

    assert count_matches(spans, "{ span:outcome = failed }") == failures
    assert [e["errors"] for e in view_of(spans, "service-graph")["calls"]] == [failures]


def test_arguments_of_a_command_do_not_make_it_another_statement():
    spans = Recording()
    call = {"parent": spans.add("shop GET /", 1), "kind": _CLIENT}
    for text in (
        "evalsha 5ab432e8 2 bull:wait \x92ann",
        "evalsha 5ab432e8 2 bull:wait \x93\nbob",
        "evalsha ab5432e8 2 bull:wait eve",
        "set 17 ann",
        "set a7 bob",
    ):
        facts = {"db.system.name": "redis", "db.query.text": text}
        spans.add("shop redis", 1, facts=facts, **call)

    assert sorted(_statements(spans)) == [("evalsha ?", 3), ("set ?", 2)]
