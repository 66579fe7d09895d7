"""Tests for the trace view's endpoints: outline, span details, mentions and values."""

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import query_client
from zerostate.stack.api.native.trace import outlines, span_summaries
from zerostate.stack.otlp import SpanKind

_HEX1 = trace_id(1).hex()


def _get(path, *groups):
    client = query_client(batch(*groups))
    return client.get(f"/api/zs/traces/{path}")


def _ids(text):
    return [int(text[offset : offset + 16], 16) for offset in range(0, len(text), 16)]


@pytest.mark.parametrize(
    ("limit", "field"), [(2, "summaries"), (1, "summariesOmitted")]
)
def test_outline_marks_omitted_summaries(monkeypatch, limit, field):
    monkeypatch.setattr(outlines, "MAX_SUMMARISED_SPANS", limit)
    spans = (span(1, n, attributes=(("db.statement", "SELECT 1"),)) for n in (1, 2))

    body = _get("1/outline", of_service("web", *spans)).json()

    assert body.keys() & {"summaries", "summariesOmitted"} == {field}


def test_outline_columns():
    spans = (
        span(1, 1, "page", duration_ms=9, kind=SpanKind.SERVER),
        span(1, 2, "query", parent=1, start_ms=1, error=True),
        span(1, 3, "query", parent=77, start_ms=2),
    )
    body = _get("1/outline", of_service("web", *spans)).json()

    assert _ids(body.pop("spanIds")) == [1, 2, 3]
    assert body.pop("title") == {
        "name": "page",
        "service": "",
        "status": "",
        "failed": False,
        "purpose": "request",
    }
    assert body == {
        "traceId": _HEX1,
        "startTimeUnixNano": str(T0_NS),
        "services": ["web"],
        "names": ["page", "query"],
        "parent": [-1, 0, span_id(77).hex()],
        "service": [0, 0, 0],
        "name": [0, 1, 1],
        "kind": [SpanKind.SERVER, SpanKind.INTERNAL, SpanKind.INTERNAL],
        "status": [0, 2, 0],
        "start": [0, MS_NS, 2 * MS_NS],
        "duration": [9 * MS_NS, MS_NS, MS_NS],
        "storedIds": {},
        "clockOffset": {},
        "clocks": [],
        "selfNs": {"0": 8 * MS_NS},
        "templates": {span_id(2).hex(): 0},
    }


@pytest.mark.parametrize("limit", [0, 500])
def test_outline_lists_failures_without_an_error_status(monkeypatch, limit):
    monkeypatch.setattr(span_summaries, "_MAX_ALWAYS_JUDGED_SPANS", limit)

    def served(number, status, **fields):
        facts = (("http.request.method", "GET"), ("http.response.status_code", status))
        return span(1, number, kind=SpanKind.SERVER, attributes=facts, **fields)

    spans = served(1, 500), served(2, 404), served(3, 200)

    body = _get("1/outline", of_service("web", *spans)).json()

    assert body["unmarkedFailures"] == [span_id(1).hex()]


def test_outline_reports_clock_skew_by_host():
    page = span(1, 1, duration_ms=100)
    queries = [
        span(1, number, parent=1, start_ms=-40, duration_ms=50) for number in (2, 3)
    ]
    db = of_service("db", *queries, resource=(("host.name", "north"),))
    body = _get("1/outline", of_service("web", page), db).json()

    # Sorted by uncorrected start time, so the root span comes last.
    assert body["clockOffset"] == {"0": 65 * MS_NS, "1": 65 * MS_NS}
    assert body["clocks"] == [{"host": "north", "offset": 65 * MS_NS, "spanCount": 2}]
    assert body["selfNs"] == {"2": 50 * MS_NS}


def test_outline_counts_the_self_time_of_a_duplicated_call_once():
    def call(number, **times):
        facts = (("db.system.name", "postgresql"), ("db.query.text", "SELECT a FROM b"))
        return span(
            1, number, parent=1, kind=SpanKind.CLIENT, attributes=facts, **times
        )

    page = span(1, 1, duration_ms=100)
    outer, inner = call(2, duration_ms=50), call(3, start_ms=1, duration_ms=48)
    groups = of_service("web", page, outer), of_service("web", inner, scope="driver")

    body = _get("1/outline", *groups).json()

    assert body["duplicates"] == {span_id(3).hex(): span_id(2).hex()}
    assert body["selfNs"] == {"0": 50 * MS_NS, "1": 2 * MS_NS}


def test_outline_takes_the_self_time_of_an_unfinished_span_from_its_elapsed_time():
    page = span(1, 1, duration_ms=0)
    query = span(1, 2, parent=1, start_ms=30, duration_ms=50)

    body = _get("1/outline", of_service("web", page, query)).json()

    assert body["unfinishedNs"] == {"0": 80 * MS_NS}
    assert body["selfNs"] == {"0": 30 * MS_NS}


def test_server_span_with_shared_id_is_found_by_stored_id():
    call = span(1, 1, duration_ms=100, kind=SpanKind.CLIENT)
    serve = span(1, 1, "serve", start_ms=10, duration_ms=50, kind=SpanKind.SERVER)
    child = span(1, 2, parent=1, start_ms=20)
    groups = of_service("web", call), of_service("db", serve, child)
    body = _get("1/outline", *groups).json()

    assert body["parent"] == [-1, 0, 1]
    assert body["storedIds"] == {"1": span_id(1).hex()}
    blocks = _get(f"1/spans/{span_id(1).hex()}", *groups).json()["result"]
    names = [
        item["name"]
        for block in blocks["resourceSpans"]
        for scope in block["scopeSpans"]
        for item in scope["spans"]
    ]
    assert sorted(names) == ["op", "serve"]


def test_mentions_matches_attribute_values_case_insensitively():
    spans = (span(1, 1, "pay"), span(1, 2, attributes=(("card", "Visa"),)))
    body = _get("1/mentions?text=VISA", of_service("web", *spans)).json()

    assert _ids(body["spanIds"]) == [2]


@pytest.mark.parametrize("name", ["card", "span.card", "resource.service.name"])
def test_values_returns_attribute_value_per_span(name):
    spans = (span(1, 1), span(1, 2, start_ms=1, attributes=(("card", 7),)))
    body = _get(f"1/values?of={name}", of_service("web", *spans)).json()

    assert _ids(body["spanIds"]) == [1, 2]
    per_span = [body["values"][index] for index in body["value"]]
    assert per_span == (["web", "web"] if "service" in name else [None, 7])


@pytest.mark.parametrize(
    ("path", "status", "message"),
    [
        ("2/outline", 404, "No traces found"),
        ("1/spans/0000000000000009", 404, "span not found"),
        ("1/spans/9", 400, "parameter 'spanId' must be 16 hex digits"),
        ("1/mentions", 400, "parameter 'text' is required"),
        ("1/values?of=", 400, "parameter 'of' is required"),
        ("1/critical-path?form=x", 400, "parameter 'form' must be segments or columns"),
    ],
)
def test_error_status_and_message(path, status, message):
    response = _get(path, of_service("web", span(1, 1)))

    assert response.status_code == status
    assert response.json()["error"]["message"] == message


def test_critical_path_in_columnar_form():
    page, query = span(1, 1, duration_ms=9), span(1, 2, parent=1, start_ms=3)
    groups = (of_service("web", page, query),)
    body = _get("1/critical-path?form=columns", *groups).json()

    summary = body.pop("summary")
    assert _ids(body.pop("spanIds")) == [1, 2]
    assert body == {
        "traceId": _HEX1,
        "startTimeUnixNano": str(T0_NS),
        "span": [0, 1, 0],
        "start": [0, 3 * MS_NS, 4 * MS_NS],
        "duration": [3 * MS_NS, MS_NS, 5 * MS_NS],
    }
    assert summary["pathDuration"] == 9 * MS_NS


def test_critical_path_summary_separates_namespaces_and_reports_idle_time():
    def api(namespace, *spans):
        return of_service("api", *spans, resource=(("service.namespace", namespace),))

    groups = (
        api("eu", span(1, 1, "GET", duration_ms=3)),
        api(
            "us",
            span(1, 2, "GET", parent=1, start_ms=93, duration_ms=2),
            span(1, 3, "GET", parent=2, start_ms=95, duration_ms=5),
        ),
    )
    summary = _get("1/critical-path?form=columns", *groups).json()["summary"]

    assert _ids(summary.pop("spanId")) == [3]
    assert summary == {
        "spanCount": 2,
        "duration": 7 * MS_NS,
        "pathDuration": 10 * MS_NS,
        "share": 0.7,
        "idleRatio": 0.9,
    }


@pytest.mark.parametrize(
    ("text", "exists"),
    [("abc1", True), ("abc", True), ("abd", False), ("f" * 32, False)],
)
def test_existence_of_a_trace_or_prefix_is_reported_without_an_error(text, exists):
    spans = (span(int(each.ljust(32, "0"), 16), 1) for each in ("abc1", "abc2"))

    response = _get(f"{text}/exists", of_service("web", *spans))

    assert (response.status_code, response.json()) == (200, {"exists": exists})
