"""Latency findings compare the requests of one endpoint, on every backend."""

import pytest
from starlette.applications import Starlette

from kit.stack.recording import Recording
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind


async def _findings(reader):
    times = {"start": T0_NS, "end": T0_NS + 120 * 10**9}
    async with checked_client(Starlette(routes=query_routes(reader))) as client:
        body = (await client.get("/api/zs/findings", params=times)).json()
    return [
        (each["operation"], each["subject"], each["affected"], each["analysed"])
        for each in body["findings"]
    ]


def _execute(spans, name, at_s, time_s, *, server=(), operation=()):
    top = spans.add("web POST /graphql", at_s, time_s + 0.001, facts=server)
    facts = {"graphql.operation.type": "query", **dict(operation)}
    spans.add(
        f"web query {name}",
        at_s,
        time_s,
        parent=top,
        kind=SpanKind.INTERNAL,
        facts=facts,
    )


def test_operations_of_one_route_are_not_compared(query_store):
    spans = Recording()
    for at in range(1, 21):
        _execute(spans, "Report", at, 0.9, server={"tenant": "b"})
        _execute(spans, "Cart", at, 0.01, server={"tenant": "a"})

    assert query_store([spans.batch()], _findings) == []


@pytest.mark.parametrize("owner", ["server", "operation"])
def test_slow_subset_counts_only_its_operation(query_store, owner):
    spans = Recording()
    for at in range(1, 41):
        facts = {owner: {"tenant": "ab"[at % 2]}}
        _execute(spans, "Search", at, 0.9 if at % 2 else 0.01, **facts)
        _execute(spans, "Cart", at, 0.01, **facts)

    assert query_store([spans.batch()], _findings) == [
        ("query Search", "tenant = b", 20, 40)
    ]


def test_names_with_ids_are_one_endpoint(query_store):
    spans = Recording().serve("web GET /users/me", range(1, 11))
    for at in range(1, 41):
        facts = {"tenant": "ab"[at % 2]}
        spans.add(f"web GET /users/{at}", at, 0.9 if at % 2 else 0.01, facts=facts)

    assert query_store([spans.batch()], _findings) == [
        ("GET /users/?", "tenant = b", 20, 40)
    ]


@pytest.mark.parametrize("earlier", [20, 3_000])
def test_earlier_requests_do_not_hide_a_recent_regression(query_store, earlier):
    spans = Recording()
    times_s = [100 * each / earlier for each in range(earlier)]
    spans.serve("web GET /", times_s, resource={"service.version": "1"})
    spans.serve("web GET /", range(100, 120), 0.9, resource={"service.version": "2"})

    assert query_store([spans.batch()], _findings) == [
        ("GET /", "service.version = 2", 20, earlier + 20)
    ]
