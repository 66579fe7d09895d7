"""What the page draws a trace from."""

import asyncio

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MemoryStore

_HEX1 = trace_id(1).hex()


def _get(path, *groups):
    store = MemoryStore()
    asyncio.run(store.write(batch(*groups)))
    client = AppClient(Starlette(routes=query_routes(store.reader)))
    return client.get(f"/api/zs/traces/{path}")


def _ids(text):
    return [int(text[at : at + 16], 16) for at in range(0, len(text), 16)]


def test_an_outline_has_a_column_for_all_that_a_tree_takes():
    spans = (
        span(1, 1, "page", duration_ms=9, kind=SpanKind.SERVER),
        span(1, 2, "query", parent=1, start_ms=1, error=True),
        span(1, 3, "query", parent=77, start_ms=2),
    )
    found = _get("1/outline", of_service("web", *spans)).json()

    assert _ids(found.pop("spanIds")) == [1, 2, 3]
    assert found == {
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
    }


def test_an_outline_tells_whose_clock_is_off_and_by_how_much():
    page = span(1, 1, duration_ms=100)
    queries = [
        span(1, number, parent=1, start_ms=-40, duration_ms=50) for number in (2, 3)
    ]
    db = of_service("db", *queries, resource=(("host.name", "north"),))
    found = _get("1/outline", of_service("web", page), db).json()

    # Sorted by start as sent, so that the page comes last.
    assert found["clockOffset"] == {"0": 65 * MS_NS, "1": 65 * MS_NS}
    assert found["clocks"] == [{"host": "north", "offset": 65 * MS_NS, "spanCount": 2}]


def test_a_server_span_with_its_clients_id_can_be_asked_for_by_it():
    call = span(1, 1, duration_ms=100, kind=SpanKind.CLIENT)
    serve = span(1, 1, "serve", start_ms=10, duration_ms=50, kind=SpanKind.SERVER)
    below = span(1, 2, parent=1, start_ms=20)
    groups = of_service("web", call), of_service("db", serve, below)
    found = _get("1/outline", *groups).json()

    assert found["parent"] == [-1, 0, 1]
    assert found["storedIds"] == {"1": span_id(1).hex()}
    blocks = _get(f"1/spans/{span_id(1).hex()}", *groups).json()["result"]
    names = [
        one["name"]
        for block in blocks["resourceSpans"]
        for scope in block["scopeSpans"]
        for one in scope["spans"]
    ]
    assert sorted(names) == ["op", "serve"]


def test_spans_are_found_by_what_they_mention():
    spans = (span(1, 1, "pay"), span(1, 2, attributes=(("card", "Visa"),)))
    found = _get("1/mentions?text=VISA", of_service("web", *spans)).json()

    assert _ids(found["spanIds"]) == [2]


@pytest.mark.parametrize("name", ["card", "span.card", "resource.service.name"])
def test_each_span_has_the_value_of_an_attribute(name):
    spans = (span(1, 1), span(1, 2, start_ms=1, attributes=(("card", 7),)))
    found = _get(f"1/values?of={name}", of_service("web", *spans)).json()

    assert _ids(found["spanIds"]) == [1, 2]
    each = [found["values"][place] for place in found["value"]]
    assert each == (["web", "web"] if "service" in name else [None, 7])


@pytest.mark.parametrize(
    ("path", "status", "message"),
    [
        ("2/outline", 404, "No traces found"),
        ("1/spans/0000000000000009", 404, "No such span is stored"),
        ("1/spans/9", 400, "parameter 'spanId' must be 16 hex digits"),
        ("1/mentions", 400, "parameter 'text' is required"),
        ("1/values?of=", 400, "parameter 'of' is required"),
        ("1/critical-path?form=x", 400, "parameter 'form' must be segments or columns"),
    ],
)
def test_what_cannot_be_answered_is_told(path, status, message):
    found = _get(path, of_service("web", span(1, 1)))

    assert found.status_code == status
    assert found.json()["error"]["message"] == message


def test_the_critical_path_can_be_had_in_columns():
    page, query = span(1, 1, duration_ms=9), span(1, 2, parent=1, start_ms=3)
    groups = (of_service("web", page, query),)
    found = _get("1/critical-path?form=columns", *groups).json()

    assert _ids(found.pop("spanIds")) == [1, 2]
    assert found == {
        "traceId": _HEX1,
        "startTimeUnixNano": str(T0_NS),
        "span": [0, 1, 0],
        "start": [0, 3 * MS_NS, 4 * MS_NS],
        "duration": [3 * MS_NS, MS_NS, 5 * MS_NS],
    }
