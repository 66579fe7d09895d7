"""Tests for the trace adjusters: unique span ids and span warnings."""

import json
from dataclasses import replace

import pytest

from kit.stack.spans import batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import query_client
from zerostate.stack.api.jaeger.adjusters import WARNINGS_KEY, adjusted
from zerostate.stack.otlp import SpanKind, TraceBatch, decode_json
from zerostate.stack.store import traces_of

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
    return query_client(*batches)


def _v1_spans(client, **params):
    [trace] = client.get(f"/api/traces/{_HEX1}", params=params).json()["data"]
    return trace["spans"]


def _v3_spans(client, **params):
    result = client.get(f"/api/v3/traces/{_HEX1}", params=params).json()["result"]
    return decode_json(json.dumps(result).encode()).batch


def _parents(pairs):
    """Map each span name to its parent's name, from (name, id, parent id) tuples."""
    names = {span_id: name for name, span_id, _ in pairs}
    assert len(names) == len(pairs)
    return {name: names.get(parent) for name, _, parent in pairs}


def _v1_parents(client):
    return _parents(
        [
            (
                item["operationName"],
                item["spanID"],
                next((ref["spanID"] for ref in item["references"]), None),
            )
            for item in _v1_spans(client)
        ]
    )


def _batch_parents(trace_batch: TraceBatch):
    [trace] = traces_of(trace_batch)
    spans = [stored.span for stored in trace.spans]
    return _parents([(s.name, s.span_id, s.parent_span_id) for s in spans])


_TREE = {"page": None, "call": "page", "serve": "call", "query": "serve"}


def test_shared_span_id_is_split_and_children_move_to_server():
    client = _app(batch(*_SHARED))

    assert _v1_parents(client) == _TREE
    assert _batch_parents(_v3_spans(client)) == _TREE


def test_new_server_span_id_is_stable_as_spans_arrive():
    def server_id(*groups):
        spans = _v1_spans(_app(batch(*groups)))
        return next(
            item["spanID"] for item in spans if item["operationName"] == "serve"
        )

    more = of_service("other", span(1, 4, start_ms=-5), span(1, 5, parent=2))
    assert server_id(*_SHARED) == server_id(more, *_SHARED)


def test_reimported_trace_has_no_duplicate_spans():
    stored = batch(*_SHARED)
    client = _app(stored, _v3_spans(_app(stored)))

    assert _v1_parents(client) == _TREE


def test_raw_parameter_disables_adjusters():
    client = _app(batch(*_SHARED, of_service("lost", span(1, 7, parent=6))))
    shared = span_id(2).hex()

    for spans in (
        _v1_spans(client, raw="true"),
        client.get("/api/traces", params={"raw": "1"}).json()["data"][0]["spans"],
    ):
        assert [item["spanID"] for item in spans].count(shared) == 2
        assert {item["warnings"] for item in spans} == {None}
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
    """Return the warnings of each span, by span number."""
    return {
        int(item["spanID"], 16): item["warnings"]
        for item in _v1_spans(_app(batch(*groups)))
        if item["warnings"]
    }


def _on(host, *spans):
    return of_service(host, *spans, resource=(("host.name", host),))


def test_missing_parent_adds_warning():
    [warning] = _warnings(of_service("a", span(1, 1), span(1, 2, parent=7)))[2]

    assert f"parent span ID={span_id(7).hex()} is not in the trace" in warning


def test_duplicate_span_id_adds_warning():
    twice = [of_service("a", span(1, 1), span(1, 1, start_ms=1))]

    assert "duplicate span ID" in _warnings(*twice)[1][0]


@pytest.mark.parametrize(
    ("start_ms", "duration_ms", "expected"),
    [
        (0, 10, None),
        (2, 3, None),
        (-100, 4, "103 ms behind"),
        (100, 4, "97 ms ahead"),
        # Longer than its parent, so a late end is no evidence of skew.
        (5, 20, None),
        (-5, 20, "5 ms behind"),
    ],
)
def test_clock_skew_adds_warning(start_ms, duration_ms, expected):
    child = span(1, 2, parent=1, start_ms=start_ms, duration_ms=duration_ms)
    call = span(1, 1, duration_ms=10, kind=SpanKind.CLIENT)
    warnings = _warnings(_on("x", call), _on("y", child))

    if expected is None:
        assert warnings == {}
    else:
        assert expected in warnings[2][0]


def test_clock_skew_is_reported_per_host():
    warnings = _warnings(
        _on("x", span(1, 1, duration_ms=10), span(1, 2, parent=1, start_ms=50)),
        _on("y", span(1, 3, parent=1, start_ms=-100, duration_ms=10)),
        _on("y", span(1, 4, parent=3, start_ms=200)),
        _on("x", span(1, 5, parent=3, start_ms=2)),
    )

    assert {number: "100 ms behind" in item for number, [item] in warnings.items()} == {
        3: True,
        4: True,
    }


def test_resource_without_host_counts_as_one_clock():
    root, early = span(1, 1, duration_ms=10), span(1, 2, parent=1, start_ms=-50)

    assert not _warnings(of_service("a", root, early))
    assert _warnings(of_service("a", root), of_service("b", early))


def test_negative_duration_is_clamped_to_zero():
    ends_before_start = replace(span(1, 1), end_ns=5)
    client = _app(batch(of_service("a", ends_before_start)))
    [summary] = client.get("/api/v3/trace-summaries", params=_ANY_TIME).json()[
        "summaries"
    ]

    assert summary["minStartTimeUnixNano"] == summary["maxEndTimeUnixNano"]
    assert _v1_spans(client)[0]["duration"] == 0


def test_deep_traces_and_parent_cycles_are_handled():
    deep = [span(1, n, parent=n - 1) for n in range(1, 5_000)]
    cycle = [span(1, 6_000, parent=6_001), span(1, 6_001, parent=6_000)]

    assert _warnings(of_service("a", *deep, *cycle)) == {}


def test_warnings_are_an_otlp_attribute_and_idempotent():
    orphan = batch(of_service("a", span(1, 2, parent=7)))
    exported = _v3_spans(_app(orphan))
    [trace] = traces_of(exported)
    attributes = dict(trace.spans[0].span.attributes)

    assert len(attributes[WARNINGS_KEY]) == 1
    assert adjusted(trace) == trace
    [again] = _v1_spans(_app(exported))
    assert again["warnings"] == list(attributes[WARNINGS_KEY])
    assert WARNINGS_KEY not in {tag["key"] for tag in again["tags"]}
