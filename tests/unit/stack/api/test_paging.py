"""Pages of traces and of spans, from the query API."""

import asyncio

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span, span_id, trace_id
from zerostate.stack.api.routes import query_routes
from zerostate.stack.store import MemoryStore, TracePage

_PARAMETERS = {
    "query.startTimeMin": "2027-01-15T08:00:00Z",
    "query.startTimeMax": "2027-01-15T08:00:01Z",
    "query.numTraces": "2",
}


@pytest.fixture(scope="module")
def store():
    store = MemoryStore()
    spans = [span(n, n, start_ms=n) for n in range(1, 6)]
    asyncio.run(store.write(batch(of_service("a", *spans))))
    return store


@pytest.fixture
def client(store):
    return AppClient(Starlette(routes=query_routes(store.reader)))


def _follow(client, path, results):
    pages, token = [], None
    while True:
        more = {"query.pageToken": token} if token else {}
        answer = client.get(path, params=_PARAMETERS | more).json()
        pages.append(results(answer))
        token = answer.get("nextPageToken")
        if token is None:
            return pages


def test_summaries_can_be_read_page_by_page(client):
    pages = _follow(
        client,
        "/api/v3/trace-summaries",
        lambda answer: [one["traceId"] for one in answer["summaries"]],
    )

    assert pages == [
        [trace_id(n).hex() for n in page] for page in ((5, 4), (3, 2), (1,))
    ]


def test_spans_can_be_read_page_by_page(client):
    def ids(answer):
        resources = answer["result"]["resourceSpans"]
        return [one["scopeSpans"][0]["spans"][0]["spanId"] for one in resources]

    pages = _follow(client, "/api/zs/spans", ids)

    assert pages == [
        [span_id(n).hex() for n in page] for page in ((5, 4), (3, 2), (1,))
    ]


@pytest.mark.parametrize("path", ["/api/v3/trace-summaries", "/api/zs/spans"])
def test_the_longest_are_found_instead_of_the_newest(path):
    store = MemoryStore()
    spans = [span(n, n, start_ms=n, duration_ms=9 - n) for n in range(1, 6)]
    asyncio.run(store.write(batch(of_service("a", *spans))))
    client = AppClient(Starlette(routes=query_routes(store.reader)))

    answer = client.get(path, params=_PARAMETERS | {"query.order": "longest"}).json()

    found = answer.get("summaries") or [
        one["scopeSpans"][0]["spans"][0] for one in answer["result"]["resourceSpans"]
    ]
    assert [one["traceId"] for one in found] == [trace_id(n).hex() for n in (1, 2)]
    assert "nextPageToken" not in answer


@pytest.mark.parametrize("token", ["", "5", "5-xyz", "x-" + 32 * "0"])
def test_a_token_of_nobody_is_refused(client, token):
    answer = client.get(
        "/api/v3/trace-summaries",
        params=_PARAMETERS | {"query.pageToken": token or "-"},
    )

    assert answer.status_code == 400
    assert "nextPageToken" in answer.json()["error"]["message"]


def test_a_search_that_took_too_long_says_so(store):
    class _Slow:
        async def find_page(self, query):
            return TracePage(await store.reader.find_traces(query), is_partial=True)

    client = AppClient(Starlette(routes=query_routes(_Slow())))

    summaries = client.get("/api/v3/trace-summaries", params=_PARAMETERS).json()
    legacy = client.get("/api/traces", params={"service": "a"}).json()

    assert summaries["partial"] is True
    assert len(legacy["data"]) == 5
    assert "took too long" in legacy["errors"][0]["msg"]


def test_a_query_may_name_a_span_of_a_long_name(client):
    query = {"query.traceql": f'{{ name != "{"x" * 5000}" }}'}
    answer = client.get("/api/v3/trace-summaries", params=_PARAMETERS | query)
    assert len(answer.json()["summaries"]) == 2


def test_summaries_tell_how_long_roots_took_if_asked(client):
    asked = _PARAMETERS | {"query.rootDuration": "true"}
    found = client.get("/api/v3/trace-summaries", params=asked).json()["summaries"]

    assert {one["rootDurationNano"] for one in found} == {"1000000"}
