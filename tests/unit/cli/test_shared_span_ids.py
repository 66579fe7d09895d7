"""Zipkin and Envoy give a client span and the server span that it calls one id."""

import asyncio

from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span
from zerostate.cli.tree import tree_rows
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MemoryStore
from zerostate.verification.traces import parse_trace

SHARED = 2


def test_what_the_server_does_stands_under_the_server():
    root = span(7, 1, "page", duration_ms=9)
    client = span(7, SHARED, "call", parent=1, duration_ms=8, kind=SpanKind.CLIENT)
    server = span(7, SHARED, "serve", parent=1, start_ms=1, kind=SpanKind.SERVER)
    query = span(7, 3, "query", parent=SHARED, start_ms=1)
    store = MemoryStore()
    services = of_service("front", root, client), of_service("back", server, query)
    asyncio.run(store.write(batch(*services)))

    answer = AppClient(Starlette(routes=query_routes(store.reader))).get(
        "/api/v3/traces/7"
    )

    rows = tree_rows(parse_trace(answer.json(), "7"))
    assert [row.branch + row.name for row in rows] == [
        "page",
        "└─ call",
        "   └─ serve",
        "      └─ query",
    ]
