"""``zerostate services --calls``."""

import time

import kit.stack.spans as kit
from kit.stack.cli_client import asked
from kit.stack.message_spans import processed
from kit.stack.spans import batch, of_service, span
from zerostate.cli.stack.services import service_calls, service_graph_table
from zerostate.stack.otlp import SpanKind

_AGO_MS = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 60_000


def _call(trace, start_ms=_AGO_MS, *, client, server):
    caller = span(trace, 1, "get", start_ms=start_ms, kind=SpanKind.CLIENT)
    called = span(trace, 2, "get", parent=1, start_ms=start_ms, kind=SpanKind.SERVER)
    return of_service(client, caller), of_service(server, called)


_STORED = batch(
    *_call(1, client="web", server="stock"),
    *_call(2, client="web", server="bank"),
    *_call(3, client="web", server="bank"),
    *_call(4, _AGO_MS - 7_200_000, client="old", server="bank"),
)


def _edges(service="", since_s=3_600):
    edges = asked(lambda query: service_calls(query, service, since_s=since_s), _STORED)
    return [(edge.client, edge.server, edge.calls) for edge in edges]


def test_calls_between_services_are_counted():
    assert _edges() == [("web", "bank", 2), ("web", "stock", 1)]
    assert _edges("stock") == [("web", "stock", 1)]
    assert _edges(since_s=10_000)[0] == ("old", "bank", 1)
    assert _edges("nobody") == []


def test_table_has_row_per_edge():
    edges = asked(lambda query: service_calls(query, since_s=3_600), _STORED)
    head, *rows = service_graph_table(edges)

    assert head.split()[:3] == ["CLIENT", "SERVER", "TYPE"]
    assert [row.split()[:3] for row in rows] == [
        ["web", "bank", "request"],
        ["web", "stock", "request"],
    ]


def test_table_tells_a_topic_from_the_service_with_its_name():
    stored = batch(of_service("orders", processed(1, 1, "orders", start_ms=_AGO_MS)))
    edges = asked(lambda query: service_calls(query, since_s=3_600), stored)

    _, row = service_graph_table(edges)

    assert row.split()[:4] == ["destination", "orders", "orders", "consume"]
