"""Client and server spans that share one id, as Zipkin and Envoy emit them."""

import asyncio

from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import batch, of_service, span
from zerostate.cli.tree import tree_rows
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind
from zerostate.verification.traces import parse_trace

SHARED = 2


def test_children_of_shared_id_nest_under_server_span():
    root = span(7, 1, "page", duration_ms=9)
    client = span(7, SHARED, "call", parent=1, duration_ms=8, kind=SpanKind.CLIENT)
    server = span(7, SHARED, "serve", parent=1, start_ms=1, kind=SpanKind.SERVER)
    query = span(7, 3, "query", parent=SHARED, start_ms=1)
    store = MemoryStore()
    services = of_service("front", root, client), of_service("back", server, query)
    asyncio.run(store.write(batch(*services)))

    response = AppClient(Starlette(routes=query_routes(store.reader))).get(
        "/api/v3/traces/7"
    )

    rows = tree_rows(parse_trace(response.json(), "7"))
    assert [row.branch + row.name for row in rows] == [
        "page",
        "└─ call",
        "   └─ serve",
        "      └─ query",
    ]
