"""Tests for Tempo's search endpoint, with the requests that Grafana sends."""

import pytest

from kit.stack.spans import T0_NS, trace_id
from zerostate.stack.api.jaeger.v1 import MAX_SEARCH_TRACES

T0_S = T0_NS // 10**9
FULL_RANGE = {"start": T0_S - 10, "end": T0_S + 100}


def trace_fingerprints(body):
    """Return the trace ids of a search response as integers."""
    return [int(item["traceID"], 16) for item in body["traces"]]


def attributes(item):
    return {
        pair["key"]: next(iter(pair["value"].values())) for pair in item["attributes"]
    }


def test_search_returns_matching_span_sets(tempo_get):
    body = tempo_get(
        "/api/search", q="{ status = error }", limit=20, spss=3, **FULL_RANGE
    )

    assert body == {
        "traces": [
            {
                "traceID": trace_id(1).hex(),
                "rootServiceName": "web",
                "rootTraceName": "order",
                "startTimeUnixNano": str(T0_NS),
                "durationMs": 100,
                "serviceStats": {
                    "pay": {"spanCount": 1, "errorCount": 1},
                    "web": {"spanCount": 1, "errorCount": 0},
                },
                "spanSets": [
                    {
                        "spans": [
                            {
                                "spanID": "0000000000000002",
                                "name": "charge",
                                "startTimeUnixNano": str(T0_NS + 10_000_000),
                                "durationNanos": "60000000",
                                "attributes": [
                                    {"key": "status", "value": {"stringValue": "error"}}
                                ],
                            }
                        ],
                        "matched": 1,
                        "attributes": [],
                    }
                ],
            }
        ],
        "metrics": {"completedJobs": 1, "totalJobs": 1},
    }


def test_selected_attributes_are_typed_and_unscoped(tempo_get):
    query = (
        "{ span.user = `bob` } | select(span.items, span.gift, resource.region,"
        " event.exception.message, duration, resource.service.name)"
    )
    [trace] = tempo_get("/api/search", q=query)["traces"]
    [span] = trace["spanSets"][0]["spans"]

    assert span["attributes"] == [
        {"key": "user", "value": {"stringValue": "bob"}},
        {"key": "items", "value": {"intValue": "2"}},
        {"key": "gift", "value": {"boolValue": True}},
        {"key": "region", "value": {"stringValue": "eu"}},
        {"key": "service.name", "value": {"stringValue": "web"}},
    ]


def test_span_sets_include_grouping_keys_and_aggregates(tempo_get):
    query = "{ } | by(resource.service.name) | count() = 1 | max(duration * 2) > 1ms"
    sets = tempo_get("/api/search", q=query)["traces"][0]["spanSets"]

    assert [attributes(item) for item in sets] == [
        {
            "by(resource.service.name)": name,
            "count()": "1",
            "max(duration * 2)": longest,
        }
        for name, longest in (("web", "600ms"), ("pay", "120ms"))
    ]


def test_drilldown_structure_query(tempo_get):
    root = "nestedSetParent<0 && true  && status != error"
    names = "name, nestedSetParent, nestedSetLeft, nestedSetRight"
    query = (
        f"({{{root}}} &>> {{ kind = client }}) || ({{{root}}}) "
        f"| select(status, resource.service.name, {names})"
    )
    [_, trace] = tempo_get("/api/search", q=query, limit=200, spss=20, **FULL_RANGE)[
        "traces"
    ]
    [spans] = trace["spanSets"]

    assert [
        (
            item["name"],
            attributes(item)["nestedSetLeft"],
            attributes(item)["nestedSetRight"],
        )
        for item in spans["spans"]
    ] == [("order", "1", "4"), ("charge", "2", "3")]


def test_go_style_query_encoding_is_accepted(tempo_get):
    query = "q=%7B+name+%3D+%22charge%22+%26%26+status+%3D+error+%7D"
    response = tempo_get.client.get(f"/tempo/api/search?limit=20&{query}&spss=3")

    assert trace_fingerprints(response.json()) == [1]


def test_spss_limits_spans_per_span_set(tempo_get):
    def span_counts(**params):
        [spans] = tempo_get("/api/search", q="{ } | select(name)", **params)["traces"][
            0
        ]["spanSets"]
        return len(spans["spans"]), spans["matched"]

    assert span_counts(spss=1) == (1, 2)
    assert span_counts(spss=0) == (2, 2)


def test_search_honours_time_range_and_limit(tempo_get):
    assert trace_fingerprints(tempo_get("/api/search", q="{}")) == [2, 1]
    assert trace_fingerprints(tempo_get("/api/search", q="{}", limit=1)) == [2]
    assert trace_fingerprints(
        tempo_get("/api/search", q="{}", limit=MAX_SEARCH_TRACES + 1)
    ) == [2, 1]
    assert trace_fingerprints(
        tempo_get("/api/search", q="{}", start=T0_S - 9, end=T0_S)
    ) == [1]
    assert trace_fingerprints(
        tempo_get("/api/search", q="{}", start=T0_S + 1, end=T0_S + 60)
    ) == [2]


@pytest.mark.parametrize(
    ("tags", "traces"),
    [
        ("service.name=web", [2, 1]),
        ("user=AN", [1]),
        ('http.target="shop/order 1" user=bob', [2]),
        ("http.target=shop.order", []),
        (r'http.target="\\Q(é\n\u0000"', []),
        ("items=2", [2]),
        ("gift=true", [2]),
        ("status.code=error user=ann", [1]),
        ("name=order root.service.name=pay", []),
        ("", [2, 1]),
    ],
)
def test_legacy_search_by_tags(tempo_get, tags, traces):
    body = tempo_get("/api/search", tags=tags)

    assert trace_fingerprints(body) == traces
    assert all("spanSets" not in item for item in body["traces"])


def test_legacy_search_by_duration(tempo_get):
    assert trace_fingerprints(tempo_get("/api/search", minDuration="200ms")) == [2]
    assert trace_fingerprints(
        tempo_get("/api/search", minDuration="50ms", maxDuration="0.2s")
    ) == [1]


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"q": "{ status = }"}, "column 12: expected a value, found “}”"),
        ({"q": "{ } | rate()"}, "a metrics query; use /api/metrics/"),
        ({"q": "{ }", "tags": "a=b"}, "either parameter 'q' or 'tags', not both"),
        ({"tags": "a b"}, "parameter 'tags' must be space-separated key=value"),
        ({"tags": "a=1 a=2"}, "parameter 'tags' has duplicate key 'a'"),
        ({"tags": r'a="\x"'}, "unknown escape"),
        ({"tags": r'a="\ud800"'}, "unpaired surrogate U+D800"),
        ({"q": "{ name =~ `a)|(b` }"}, "invalid RE2 regular expression"),
        ({"tags": "status.code=bad"}, "status.code must be unset, ok or error"),
        ({"limit": "0"}, "parameter 'limit' must be an integer from 1"),
        ({"start": "9", "end": "8"}, "parameter 'start' must be before 'end'"),
        ({"start": "yesterday"}, "parameter 'start' must be an integer"),
        ({"minDuration": "long"}, "parameter 'minDuration' must be a duration"),
    ],
)
def test_invalid_search_parameter_is_rejected(tempo_get, params, message):
    assert message in tempo_get("/api/search", 400, **params)
