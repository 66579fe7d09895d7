"""Searches as Grafana sends them, and what it reads of the answers."""

import pytest

from kit.stack.spans import T0_NS, trace_id
from zerostate.stack.api.jaeger.v1 import MAX_SEARCH_TRACES

T0_S = T0_NS // 10**9
WHOLE = {"start": T0_S - 10, "end": T0_S + 100}


def found(answer):
    """Return the traces of an answer by the number of their id."""
    return [int(one["traceID"], 16) for one in answer["traces"]]


def attributes(one):
    return {
        each["key"]: next(iter(each["value"].values())) for each in one["attributes"]
    }


def test_a_search_tells_which_spans_were_found(ask):
    answer = ask("/api/search", q="{ status = error }", limit=20, spss=3, **WHOLE)

    assert answer == {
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


def test_selected_values_have_their_types_and_short_names(ask):
    query = (
        "{ span.user = `bob` } | select(span.items, span.gift, resource.region,"
        " event.exception.message, duration, resource.service.name)"
    )
    [trace] = ask("/api/search", q=query)["traces"]
    [span] = trace["spanSets"][0]["spans"]

    assert span["attributes"] == [
        {"key": "user", "value": {"stringValue": "bob"}},
        {"key": "items", "value": {"intValue": "2"}},
        {"key": "gift", "value": {"boolValue": True}},
        {"key": "region", "value": {"stringValue": "eu"}},
        {"key": "service.name", "value": {"stringValue": "web"}},
    ]


def test_sets_tell_what_they_were_grouped_by(ask):
    query = "{ } | by(resource.service.name) | count() = 1"
    sets = ask("/api/search", q=query)["traces"][0]["spanSets"]

    assert [attributes(one) for one in sets] == [
        {"by(resource.service.name)": "web"},
        {"by(resource.service.name)": "pay"},
    ]


def test_the_drilldown_can_draw_the_structure_of_traces(ask):
    root = "nestedSetParent<0 && true  && status != error"
    names = "name, nestedSetParent, nestedSetLeft, nestedSetRight"
    query = (
        f"({{{root}}} &>> {{ kind = client }}) || ({{{root}}}) "
        f"| select(status, resource.service.name, {names})"
    )
    [_, trace] = ask("/api/search", q=query, limit=200, spss=20, **WHOLE)["traces"]
    [spans] = trace["spanSets"]

    assert [
        (
            one["name"],
            attributes(one)["nestedSetLeft"],
            attributes(one)["nestedSetRight"],
        )
        for one in spans["spans"]
    ] == [("order", "1", "4"), ("charge", "2", "3")]


def test_queries_come_encoded_as_go_does_it(ask):
    query = "q=%7B+name+%3D+%22charge%22+%26%26+status+%3D+error+%7D"
    response = ask.client.get(f"/tempo/api/search?limit=20&{query}&spss=3")

    assert found(response.json()) == [1]


def test_few_spans_are_told_unless_more_are_asked_for(ask):
    def told(**params):
        [spans] = ask("/api/search", q="{ } | select(name)", **params)["traces"][0][
            "spanSets"
        ]
        return len(spans["spans"]), spans["matched"]

    assert told(spss=1) == (1, 2)
    assert told(spss=0) == (2, 2)


def test_a_range_and_a_number_limit_a_search(ask):
    assert found(ask("/api/search", q="{}")) == [2, 1]
    assert found(ask("/api/search", q="{}", limit=1)) == [2]
    assert found(ask("/api/search", q="{}", limit=MAX_SEARCH_TRACES + 1)) == [2, 1]
    assert found(ask("/api/search", q="{}", start=T0_S - 9, end=T0_S)) == [1]
    assert found(ask("/api/search", q="{}", start=T0_S + 1, end=T0_S + 60)) == [2]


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
def test_traces_are_found_by_the_older_tags(ask, tags, traces):
    answer = ask("/api/search", tags=tags)

    assert found(answer) == traces
    assert all("spanSets" not in one for one in answer["traces"])


def test_traces_are_found_by_their_duration(ask):
    assert found(ask("/api/search", minDuration="200ms")) == [2]
    assert found(ask("/api/search", minDuration="50ms", maxDuration="0.2s")) == [1]


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"q": "{ status = }"}, "column 12: expected a value, found “}”"),
        ({"q": "{ } | rate()"}, "this query computes metrics: ask /api/metrics/"),
        ({"q": "{ }", "tags": "a=b"}, "either parameter 'q' or 'tags', not both"),
        ({"tags": "a b"}, "parameter 'tags' must be key=value"),
        ({"tags": "a=1 a=2"}, "parameter 'tags' has 'a' twice"),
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
def test_what_cannot_be_understood_is_named(ask, params, message):
    assert message in ask("/api/search", 400, **params)
