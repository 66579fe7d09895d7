"""Tests for pagination and ordering of trace and span searches."""

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import open_store, query_client
from zerostate.stack.api.routes import query_routes
from zerostate.stack.store.forwarding import ForwardingReader
from zerostate.stack.store.model.records import TracePage

_PARAMETERS = {
    "query.startTimeMin": "2027-01-15T08:00:00Z",
    "query.startTimeMax": "2027-01-15T08:00:01Z",
    "query.numTraces": "2",
}


@pytest.fixture(scope="module")
def store():
    spans = [span(n, n, start_ms=n) for n in range(1, 6)]
    return open_store(batch(of_service("a", *spans)))


@pytest.fixture
def client(store):
    return AppClient(Starlette(routes=query_routes(store.reader)))


def _read_pages(client, path, results):
    pages, token = [], None
    while True:
        more = {"query.pageToken": token} if token else {}
        body = client.get(path, params=_PARAMETERS | more).json()
        pages.append(results(body))
        token = body.get("nextPageToken")
        if token is None:
            return pages


def test_summaries_are_paginated(client):
    pages = _read_pages(
        client,
        "/api/v3/trace-summaries",
        lambda body: [item["traceId"] for item in body["summaries"]],
    )

    assert pages == [
        [trace_id(n).hex() for n in page] for page in ((5, 4), (3, 2), (1,))
    ]


def test_spans_are_paginated(client):
    def ids(body):
        resources = body["result"]["resourceSpans"]
        return [item["scopeSpans"][0]["spans"][0]["spanId"] for item in resources]

    pages = _read_pages(client, "/api/zs/spans", ids)

    assert pages == [
        [span_id(n).hex() for n in page] for page in ((5, 4), (3, 2), (1,))
    ]


@pytest.mark.parametrize("path", ["/api/v3/trace-summaries", "/api/zs/spans"])
def test_order_longest_sorts_by_duration(path):
    spans = [span(n, n, start_ms=n, duration_ms=9 - n) for n in range(1, 6)]
    client = query_client(batch(of_service("a", *spans)))

    body = client.get(path, params=_PARAMETERS | {"query.order": "longest"}).json()

    items = body.get("summaries") or [
        item["scopeSpans"][0]["spans"][0] for item in body["result"]["resourceSpans"]
    ]
    assert [item["traceId"] for item in items] == [trace_id(n).hex() for n in (1, 2)]
    assert "nextPageToken" not in body


@pytest.mark.parametrize("token", ["", "5", "5-xyz", "x-" + 32 * "0"])
def test_malformed_page_token_is_rejected(client, token):
    response = client.get(
        "/api/v3/trace-summaries",
        params=_PARAMETERS | {"query.pageToken": token or "-"},
    )

    assert response.status_code == 400
    assert "nextPageToken" in response.json()["error"]["message"]


def test_timed_out_search_is_marked_partial(store):
    class _Slow(ForwardingReader):
        async def find_page(self, query):
            return TracePage(await store.reader.find_traces(query), is_partial=True)

    client = AppClient(Starlette(routes=query_routes(_Slow(store.reader))))

    summaries = client.get("/api/v3/trace-summaries", params=_PARAMETERS).json()
    legacy = client.get("/api/traces", params={"service": "a"}).json()

    assert summaries["partial"] is True
    assert len(legacy["data"]) == 5
    assert "timed out" in legacy["errors"][0]["msg"]


def test_traceql_query_may_exceed_parameter_limit(client):
    query = {"query.traceql": f'{{ name != "{"x" * 5000}" }}'}
    response = client.get("/api/v3/trace-summaries", params=_PARAMETERS | query)
    assert len(response.json()["summaries"]) == 2


def test_summaries_include_root_duration_on_request(client):
    params = _PARAMETERS | {"query.rootDuration": "true"}
    items = client.get("/api/v3/trace-summaries", params=params).json()["summaries"]

    assert {item["rootDurationNano"] for item in items} == {"1000000"}
