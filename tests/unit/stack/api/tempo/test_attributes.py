"""What Grafana offers while somebody writes a query."""

import pytest

from kit.stack.spans import T0_NS
from zerostate.stack.traceql.fields import INTRINSICS

T0_S = T0_NS // 10**9


def scopes(answer):
    return {one["name"]: one["tags"] for one in answer["scopes"]}


def values(answer):
    return [(one["type"], one["value"]) for one in answer["tagValues"]]


def test_names_come_with_their_scopes(ask):
    assert scopes(ask("/api/v2/search/tags", limit=5000)) == {
        "event": ["exception.message"],
        "intrinsic": sorted(INTRINSICS),
        "resource": ["region", "service.name"],
        "span": ["gift", "http.target", "items", "user"],
    }
    assert scopes(ask("/api/v2/search/tags", scope="span", limit=2)) == {
        "span": ["gift", "http.target"]
    }
    assert ask("/api/search/tags")["tagNames"] == [
        *("exception.message", "gift", "http.target", "items", "region"),
        *("service.name", "user"),
    ]
    assert "name" in ask("/api/search/tags", scope="intrinsic")["tagNames"]
    message = ask("/api/v2/search/tags", 400, scope="planet")
    assert message.startswith("parameter 'scope' must be one of event, ")


def test_names_can_be_those_of_some_spans(ask):
    answer = ask("/api/v2/search/tags", q="{ resource.service.name = `pay` }")

    assert scopes(answer) == {
        "intrinsic": sorted(INTRINSICS),
        "resource": ["service.name"],
    }


@pytest.mark.parametrize(
    ("tag", "expected"),
    [
        ("resource.service.name", [("string", "pay"), ("string", "web")]),
        (".service.name", [("string", "pay"), ("string", "web")]),
        ("span.items", [("int", "1"), ("int", "2")]),
        ("span.gift", [("bool", "false"), ("bool", "true")]),
        ("span.http.target", [("string", "/Shop/Order 1")]),
        ('span."http.target"', [("string", "/Shop/Order 1")]),
        ("span.http%252Etarget", [("string", "/Shop/Order 1")]),
        ("event.exception.message", [("string", "no money")]),
        ("name", [("string", "charge"), ("string", "order")]),
        ("span:name", [("string", "charge"), ("string", "order")]),
        ("status", [("keyword", "unset"), ("keyword", "ok"), ("keyword", "error")]),
        ("duration", []),
        ("trace:id", []),
        ("span.no such", []),
    ],
)
def test_values_have_types(ask, tag, expected):
    assert values(ask(f"/api/v2/search/tag/{tag}/values")) == expected


def test_values_can_be_those_of_a_range_or_the_commonest(ask):
    path = "/api/v2/search/tag/span.user/values"

    assert values(ask(path, start=T0_S + 1, end=T0_S + 99)) == [("string", "bob")]
    assert len(values(ask(path, limit=1))) == 1
    assert "is no field" in ask("/api/v2/search/tag/user/values", 400)


@pytest.mark.parametrize(
    ("query", "users"),
    [
        ("{ span.items = 2 }", ["bob"]),
        ("{ span.items = 2 && resource.region = }", ["bob"]),
        ("{ span.user =  && span.items = 1 && }", ["ann"]),
        ("{ span.items = 1 || span.items = }", ["ann", "bob"]),
        ("{ span.user = `a", ["ann", "bob"]),
        ("{} | rate()", ["ann", "bob"]),
        ("{ status = error } < { }", ["ann"]),
        ("", ["ann", "bob"]),
    ],
)
def test_unfinished_queries_filter_as_far_as_they_go(ask, query, users):
    found = values(ask("/api/v2/search/tag/span.user/values", q=query))

    assert [text for _, text in found] == users


def test_the_first_version_knows_plain_names(ask):
    def texts(tag):
        return ask(f"/api/search/tag/{tag}/values")["tagValues"]

    assert texts("service.name") == ["pay", "web"]
    assert texts("items") == ["1", "2"]
    assert texts("root.name") == ["order"]
    assert texts("status.code") == ["error", "ok", "unset"]
