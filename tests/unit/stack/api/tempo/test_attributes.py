"""Tests for Tempo's tag name and tag value endpoints."""

import pytest

from kit.stack.spans import T0_NS
from zerostate.stack.traceql.fields import INTRINSICS

T0_S = T0_NS // 10**9


def scopes(body):
    return {item["name"]: item["tags"] for item in body["scopes"]}


def values(body):
    return [(item["type"], item["value"]) for item in body["tagValues"]]


def test_tag_names_are_grouped_by_scope(tempo_get):
    assert scopes(tempo_get("/api/v2/search/tags", limit=5000)) == {
        "event": ["exception.message"],
        "intrinsic": sorted(INTRINSICS),
        "resource": ["region", "service.name"],
        "span": ["gift", "http.target", "items", "user"],
    }
    assert scopes(tempo_get("/api/v2/search/tags", scope="span", limit=2)) == {
        "span": ["gift", "http.target"]
    }
    assert tempo_get("/api/search/tags")["tagNames"] == [
        *("exception.message", "gift", "http.target", "items", "region"),
        *("service.name", "user"),
    ]
    assert "name" in tempo_get("/api/search/tags", scope="intrinsic")["tagNames"]
    message = tempo_get("/api/v2/search/tags", 400, scope="planet")
    assert message.startswith("parameter 'scope' must be one of event, ")


def test_tag_names_are_filtered_by_query(tempo_get):
    body = tempo_get("/api/v2/search/tags", q="{ resource.service.name = `pay` }")

    assert scopes(body) == {
        "event": ["exception.message"],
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
def test_tag_values_are_typed(tempo_get, tag, expected):
    assert values(tempo_get(f"/api/v2/search/tag/{tag}/values")) == expected


def test_tag_values_honour_time_range_and_limit(tempo_get):
    path = "/api/v2/search/tag/span.user/values"

    assert values(tempo_get(path, start=T0_S + 1, end=T0_S + 99)) == [("string", "bob")]
    assert len(values(tempo_get(path, limit=1))) == 1
    assert "invalid field" in tempo_get("/api/v2/search/tag/user/values", 400)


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
def test_incomplete_query_filters_by_valid_conditions(tempo_get, query, users):
    typed_values = values(tempo_get("/api/v2/search/tag/span.user/values", q=query))

    assert [text for _, text in typed_values] == users


def test_v1_tag_values_accept_unscoped_names(tempo_get):
    def v1_values(tag):
        return tempo_get(f"/api/search/tag/{tag}/values")["tagValues"]

    assert v1_values("service.name") == ["pay", "web"]
    assert v1_values("items") == ["1", "2"]
    assert v1_values("root.name") == ["order"]
    assert v1_values("status.code") == ["error", "ok", "unset"]
