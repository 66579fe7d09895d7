"""Search results and tag suggestions for spans with several events."""

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import open_store
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.otlp import Event


@pytest.fixture(scope="module")
def get():
    events = tuple(
        Event(T0_NS, name, (("type", kind),))
        for name, kind in (
            ("retry", "Busy"),
            ("error", "Timeout"),
            ("error", "Declined"),
        )
    )
    job = span(1, 1, duration_ms=60_000, events=events)
    store = open_store(batch(of_service("a", job)))
    client = AppClient(Starlette(routes=tempo_routes(store.reader)))
    return lambda path, **params: client.get(f"/tempo/api/{path}", params=params).json()


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("{ event.type = `Declined` }", {"type": "Declined"}),
        ("{ event.type !~ `Busy|Timeout` }", {"type": "Declined"}),
        (
            "{ event:name = `error` } | select(event.type)",
            {"event:name": "error", "type": "Timeout"},
        ),
    ],
)
def test_search_reports_fields_of_matching_event(get, query, expected):
    # The span is still running at the start of the range.
    [trace] = get("search", q=query, start=T0_NS // 10**9 + 30)["traces"]
    attributes = trace["spanSets"][0]["spans"][0]["attributes"]

    assert {
        item["key"]: item["value"]["stringValue"] for item in attributes
    } == expected


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", ["Busy", "Declined", "Timeout"]),
        ("{ event:name = `error` }", ["Declined", "Timeout"]),
    ],
)
def test_tag_values_cover_all_matching_events(get, query, expected):
    body = get("v2/search/tag/event.type/values", q=query)

    assert [item["value"] for item in body["tagValues"]] == expected
    assert body["metrics"]["completedJobs"] == 1


def test_filtered_tag_names_include_event_scope(get):
    body = get("v2/search/tags", scope="event", q="{ status != error }")

    assert body["scopes"] == [{"name": "event", "tags": ["type"]}]
