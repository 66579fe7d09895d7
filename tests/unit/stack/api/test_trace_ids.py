"""A trace id may be cut short wherever the query API takes one."""

import asyncio

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.trace_ids import MAX_CANDIDATES
from zerostate.stack.store import MemoryStore

ALONE = "ab" * 16
TWINS = ["cd" + "0" * 30, "cd" + "1" * 30]
CROWD = [f"ef{n:030x}" for n in range(MAX_CANDIDATES + 1)]
SHORT = "00" * 8 + "1234567812345678"
"""As a tracer with 64-bit ids writes it."""
OTHER_SHORT = "00" * 8 + "7654321076543210"
LONG = SHORT.lstrip("0") + "9" * 16
"""Begins with all that `SHORT` has beside zeros."""

PLACES = ["/api/v3/traces/{}", "/api/traces/{}", "/api/zs/links/{}"]


@pytest.fixture(scope="module")
def client():
    store = MemoryStore()
    spans = [
        span(int(each, 16), 1)
        for each in (ALONE, *TWINS, *CROWD, SHORT, OTHER_SHORT, LONG)
    ]
    linked = span(int(ALONE, 16), 2, links=((int(TWINS[0], 16), 1),))
    asyncio.run(store.write(batch(of_service("a", linked, *spans))))
    return AppClient(Starlette(routes=query_routes(store.reader)))


@pytest.mark.parametrize(
    ("text", "trace_id"),
    [
        ("ab", ALONE),
        ("%20AbAb%20", ALONE),
        (ALONE[:31], ALONE),
        (TWINS[1].upper(), TWINS[1]),
        ("cd1", TWINS[1]),
        ("1234567812345678", SHORT),
        ("12345678123456789", LONG),
        ("0" * 16 + "1", SHORT),
        ("765", OTHER_SHORT),
    ],
)
def test_the_one_trace_that_begins_so_is_found(client, text, trace_id):
    v3 = client.get(f"/api/v3/traces/{text}").json()
    legacy = client.get(f"/api/traces/{text}").json()
    searched = client.get(f"/api/traces?traceID={text}").json()

    [resource] = v3["result"]["resourceSpans"]
    spans = resource["scopeSpans"][0]["spans"]
    assert {each["traceId"] for each in spans} == {trace_id}
    assert [each["traceID"] for each in legacy["data"]] == [trace_id]
    assert searched["data"] == legacy["data"]


def test_links_are_told_of_a_trace_that_is_named_by_its_beginning(client):
    [link] = client.get("/api/zs/links/ab").json()["links"]

    assert link["traceId"] == TWINS[0]


@pytest.mark.parametrize("place", PLACES)
def test_several_that_begin_so_are_named(client, place):
    refused = client.get(place.format("CD"))

    assert refused.status_code == 400
    assert f"several trace ids begin with cd: {', '.join(TWINS)}" in refused.text


def test_not_more_are_named_than_a_screen_holds(client):
    message = client.get("/api/v3/traces/ef").json()["error"]["message"]

    assert message.endswith(f"{CROWD[-2]} and more")


@pytest.mark.parametrize("place", PLACES[:2])
def test_a_beginning_that_no_trace_has_is_404(client, place):
    assert client.get(place.format("77")).status_code == 404


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("text", ["0" * 32, "a" * 33, "xyz"])
def test_what_can_be_no_trace_id_is_400(client, place, text):
    assert client.get(place.format(text)).status_code == 400


def test_ambiguous_prefix_error_has_a_candidates_field(client):
    v3 = client.get("/api/v3/traces/cd").json()["error"]
    [v1] = client.get("/api/traces/cd").json()["errors"]

    assert v3["candidates"] == v1["candidates"] == list(TWINS)
