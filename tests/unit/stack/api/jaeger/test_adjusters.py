"""What the query API changes in a trace before it hands it out."""

import asyncio
import json
from dataclasses import replace

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span, span_id, trace_id
from zerostate.stack.api.jaeger.adjusters import WARNINGS_KEY, adjusted
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind, TraceBatch, decode_json
from zerostate.stack.store import MemoryStore, traces_of

_HEX1 = trace_id(1).hex()
_ANY_TIME = {
    "query.startTimeMin": "2020-01-01T00:00:00Z",
    "query.startTimeMax": "2030-01-01T00:00:00Z",
}
_CLIENT = span(1, 2, "call", parent=1, duration_ms=9, kind=SpanKind.CLIENT)
_SERVER = replace(_CLIENT, name="serve", kind=int(SpanKind.SERVER))
_SHARED = (
    of_service("front", span(1, 1, "page", duration_ms=9), _CLIENT),
    of_service("back", _SERVER, span(1, 3, "query", parent=2)),
)


def _app(*batches):
    store = MemoryStore()
    for one in batches:
        asyncio.run(store.write(one))
    return AppClient(Starlette(routes=query_routes(store.reader)))


def _legacy_spans(client, **params):
    [trace] = client.get(f"/api/traces/{_HEX1}", params=params).json()["data"]
    return trace["spans"]


def _v3_spans(client, **params):
    result = client.get(f"/api/v3/traces/{_HEX1}", params=params).json()["result"]
    return decode_json(json.dumps(result).encode()).batch


def _parents(pairs):
    """Name each span's parent, given names, ids and parents' ids."""
    names = {span_id: name for name, span_id, _ in pairs}
    assert len(names) == len(pairs)
    return {name: names.get(parent) for name, _, parent in pairs}


def _legacy_parents(client):
    return _parents(
        [
            (
                one["operationName"],
                one["spanID"],
                next((ref["spanID"] for ref in one["references"]), None),
            )
            for one in _legacy_spans(client)
        ]
    )


def _batch_parents(one: TraceBatch):
    [trace] = traces_of(one)
    spans = [stored.span for stored in trace.spans]
    return _parents([(s.name, s.span_id, s.parent_span_id) for s in spans])


_TREE = {"page": None, "call": "page", "serve": "call", "query": "serve"}


def test_a_server_span_under_its_clients_id_has_an_id_and_children_of_its_own():
    client = _app(batch(*_SHARED))

    assert _legacy_parents(client) == _TREE
    assert _batch_parents(_v3_spans(client)) == _TREE


def test_the_servers_new_id_stays_while_more_of_the_trace_arrives():
    def server_id(*groups):
        spans = _legacy_spans(_app(batch(*groups)))
        return next(one["spanID"] for one in spans if one["operationName"] == "serve")

    more = of_service("other", span(1, 4, start_ms=-5), span(1, 5, parent=2))
    assert server_id(*_SHARED) == server_id(more, *_SHARED)


def test_a_trace_that_was_handed_out_and_sent_back_holds_each_span_once():
    stored = batch(*_SHARED)
    client = _app(stored, _v3_spans(_app(stored)))

    assert _legacy_parents(client) == _TREE


def test_a_trace_is_handed_out_as_stored_when_asked():
    client = _app(batch(*_SHARED, of_service("lost", span(1, 7, parent=6))))
    shared = span_id(2).hex()

    for spans in (
        _legacy_spans(client, raw="true"),
        client.get("/api/traces", params={"raw": "1"}).json()["data"][0]["spans"],
    ):
        assert [one["spanID"] for one in spans].count(shared) == 2
        assert {one["warnings"] for one in spans} == {None}
    for path, params in (
        (f"/api/v3/traces/{_HEX1}", {"rawTraces": "true"}),
        (f"/api/v3/traces/{_HEX1}", {"raw_traces": "true"}),
        ("/api/v3/traces", {**_ANY_TIME, "query.rawTraces": "true"}),
        ("/api/v3/traces", {**_ANY_TIME, "query.raw_traces": "true"}),
    ):
        text = client.get(path, params=params).text
        assert text.count(f'"spanId":"{shared}"') == 2
        assert WARNINGS_KEY not in text


def _warnings(*groups):
    """Return the words of each span's warnings, by its number."""
    return {
        int(one["spanID"], 16): one["warnings"]
        for one in _legacy_spans(_app(batch(*groups)))
        if one["warnings"]
    }


def _on(host, *spans):
    return of_service(host, *spans, resource=(("host.name", host),))


def test_a_span_whose_parent_is_missing_is_warned_about():
    [warning] = _warnings(of_service("a", span(1, 1), span(1, 2, parent=7)))[2]

    assert f"parent span ID={span_id(7).hex()} is not in the trace" in warning


def test_spans_with_one_id_are_warned_about():
    twice = [of_service("a", span(1, 1), span(1, 1, start_ms=1))]

    assert "another span has the same ID" in _warnings(*twice)[1][0]


@pytest.mark.parametrize(
    ("start_ms", "duration_ms", "words"),
    [
        (0, 10, None),
        (2, 3, None),
        (-100, 4, "103 ms behind"),
        (100, 4, "97 ms ahead"),
        # Outlasted its parent, so that a late end proves nothing.
        (5, 20, None),
        (-5, 20, "5 ms behind"),
    ],
)
def test_a_clock_that_is_off_is_warned_about(start_ms, duration_ms, words):
    child = span(1, 2, parent=1, start_ms=start_ms, duration_ms=duration_ms)
    found = _warnings(_on("x", span(1, 1, duration_ms=10)), _on("y", child))

    if words is None:
        assert found == {}
    else:
        assert words in found[2][0]


def test_all_spans_of_a_host_are_told_the_same_skew_and_other_hosts_their_own():
    found = _warnings(
        _on("x", span(1, 1, duration_ms=10), span(1, 2, parent=1, start_ms=50)),
        _on("y", span(1, 3, parent=1, start_ms=-100, duration_ms=10)),
        _on("y", span(1, 4, parent=3, start_ms=200)),
        _on("x", span(1, 5, parent=3, start_ms=-98)),
    )

    assert {number: "100 ms behind" in one for number, [one] in found.items()} == {
        3: True,
        4: True,
    }


def test_a_process_that_names_no_host_has_one_clock():
    late = span(1, 2, parent=1, start_ms=50)

    assert not _warnings(of_service("a", span(1, 1, duration_ms=10), late))
    assert _warnings(of_service("a", span(1, 1, duration_ms=10)), of_service("b", late))


def test_a_trace_never_ends_before_it_began():
    turned_back = replace(span(1, 1), end_ns=5)
    client = _app(batch(of_service("a", turned_back)))
    [summary] = client.get("/api/v3/trace-summaries", params=_ANY_TIME).json()[
        "summaries"
    ]

    assert summary["minStartTimeUnixNano"] == summary["maxEndTimeUnixNano"]
    assert _legacy_spans(client)[0]["duration"] == 0


def test_deep_traces_and_rings_of_parents_are_looked_through():
    deep = [span(1, n, parent=n - 1) for n in range(1, 5_000)]
    ring = [span(1, 6_000, parent=6_001), span(1, 6_001, parent=6_000)]

    assert _warnings(of_service("a", *deep, *ring)) == {}


def test_warnings_are_an_attribute_in_otlp_and_are_not_repeated():
    orphan = batch(of_service("a", span(1, 2, parent=7)))
    handed_out = _v3_spans(_app(orphan))
    [trace] = traces_of(handed_out)
    attributes = dict(trace.spans[0].span.attributes)

    assert len(attributes[WARNINGS_KEY]) == 1
    assert adjusted(trace) == trace
    [again] = _legacy_spans(_app(handed_out))
    assert again["warnings"] == list(attributes[WARNINGS_KEY])
    assert WARNINGS_KEY not in {tag["key"] for tag in again["tags"]}
