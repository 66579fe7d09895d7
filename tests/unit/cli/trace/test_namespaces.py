"""Services that share a name across namespaces, in traces and in trace search."""

import asyncio

import pytest

from kit.stack.cli_client import store_client
from kit.stack.spans import batch, of_service, span, trace_id
from kit.stack.temp_store import async_temporary_store
from zerostate.cli.trace.error_origin import fetch_error_origin
from zerostate.cli.trace.search import Conditions, search
from zerostate.stack.api.native.trace.outline_columns import outline_columns


def _in(namespace, name, *spans):
    return of_service(name, *spans, resource=(("service.namespace", namespace),))


def _query(request):
    spans = batch(
        _in("shop", "api", span(1, 1, error=True), span(2, 1)),
        _in("ads", "api", span(1, 2, parent=1, error=True)),
        _in("ads", "db", span(1, 3, parent=2)),
        of_service("api", span(3, 1)),
        of_service("team/api", span(4, 1)),
    )

    async def run():
        async with async_temporary_store(spans) as store, store_client(store) as client:
            return await request(client, store.reader)

    return asyncio.run(run())


def test_only_colliding_names_are_qualified():
    async def request(client, reader):
        trace = await client.trace(trace_id(1).hex())
        outline = outline_columns(
            trace_id(1), await reader.outline_table(trace_id(1)), {}
        )
        return trace, outline, await fetch_error_origin(client, trace)

    trace, outline, origin = _query(request)

    assert trace.services() == outline["services"] == ["shop/api", "ads/api", "db"]
    assert outline["service"].to_pylist() == [0, 1, 2]
    assert outline["plainNames"] == {"shop/api": "api", "ads/api": "api"}
    assert origin["headline"] == "Error origin in ads/api"


def test_search_results_qualify_colliding_names():
    matches, _ = _query(
        lambda client, _: search(client, Conditions(), start_ns=0, limit=9)
    )

    assert [m.service for m in matches] == ["shop/api", "shop/api", "/api", "team/api"]


@pytest.mark.parametrize(
    ("service", "traces"),
    [
        ("api", [1, 2, 3]),
        ("ads/api", [1]),
        ("shop/api", [1, 2]),
        ("/api", [3]),
        ("team/api", [4]),
        ("shop/db", []),
    ],
)
def test_search_accepts_qualified_service(service, traces):
    conditions = Conditions(service=service)

    matches, _ = _query(
        lambda client, _: search(client, conditions, start_ns=0, limit=9)
    )

    assert {match.trace_id for match in matches} == {trace_id(n).hex() for n in traces}
