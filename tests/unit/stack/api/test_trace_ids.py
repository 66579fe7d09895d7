"""Tests for abbreviated trace ids in the query API."""

import pytest

from kit.stack.spans import batch, of_service, span
from kit.stack.temp_store import query_client
from zerostate.stack.api.trace_ids import MAX_CANDIDATES

UNIQUE = "ab" * 16
AMBIGUOUS = ["cd" + "0" * 30, "cd" + "1" * 30]
MANY = [f"ef{n:030x}" for n in range(MAX_CANDIDATES + 1)]
SHORT = "00" * 8 + "1234567812345678"
"""A 64-bit trace id."""
OTHER_SHORT = "00" * 8 + "7654321076543210"
LONG = SHORT.lstrip("0") + "9" * 16
"""A 128-bit id that starts with the significant digits of `SHORT`."""

PATHS = ["/api/v3/traces/{}", "/api/traces/{}", "/api/zs/links/{}"]


@pytest.fixture(scope="module")
def client():
    spans = [
        span(int(item, 16), 1)
        for item in (UNIQUE, *AMBIGUOUS, *MANY, SHORT, OTHER_SHORT, LONG)
    ]
    linked = span(int(UNIQUE, 16), 2, links=((int(AMBIGUOUS[0], 16), 1),))
    return query_client(batch(of_service("a", linked, *spans)))


@pytest.mark.parametrize(
    ("text", "trace_id"),
    [
        ("ab", UNIQUE),
        ("%20AbAb%20", UNIQUE),
        (UNIQUE[:31], UNIQUE),
        (AMBIGUOUS[1].upper(), AMBIGUOUS[1]),
        ("cd1", AMBIGUOUS[1]),
        ("1234567812345678", SHORT),
        ("12345678123456789", LONG),
        ("0" * 16 + "1", SHORT),
        ("765", OTHER_SHORT),
    ],
)
def test_unique_prefix_resolves_to_trace(client, text, trace_id):
    v3 = client.get(f"/api/v3/traces/{text}").json()
    legacy = client.get(f"/api/traces/{text}").json()
    searched = client.get(f"/api/traces?traceID={text}").json()

    [resource] = v3["result"]["resourceSpans"]
    spans = resource["scopeSpans"][0]["spans"]
    assert {item["traceId"] for item in spans} == {trace_id}
    assert [item["traceID"] for item in legacy["data"]] == [trace_id]
    assert searched["data"] == legacy["data"]


def test_links_endpoint_accepts_prefix(client):
    [link] = client.get("/api/zs/links/ab").json()["links"]

    assert link["traceId"] == AMBIGUOUS[0]


@pytest.mark.parametrize("path", PATHS)
def test_ambiguous_prefix_is_rejected_with_candidates(client, path):
    response = client.get(path.format("CD"))

    assert response.status_code == 400
    assert f"ambiguous trace id prefix cd: {', '.join(AMBIGUOUS)}" in response.text


def test_candidate_list_is_truncated(client):
    message = client.get("/api/v3/traces/ef").json()["error"]["message"]

    assert message.endswith(f"{MANY[-2]} and more")


@pytest.mark.parametrize("path", PATHS[:2])
def test_unknown_prefix_is_404(client, path):
    assert client.get(path.format("77")).status_code == 404


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("text", ["0" * 32, "a" * 33, "xyz"])
def test_malformed_trace_id_is_400(client, path, text):
    assert client.get(path.format(text)).status_code == 400


def test_ambiguous_prefix_error_has_a_candidates_field(client):
    v3 = client.get("/api/v3/traces/cd").json()["error"]
    [v1] = client.get("/api/traces/cd").json()["errors"]

    assert v3["candidates"] == v1["candidates"] == list(AMBIGUOUS)
