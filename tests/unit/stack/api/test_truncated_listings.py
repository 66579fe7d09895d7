"""Lists of keys, values and operations are complete or marked as truncated."""

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span
from kit.stack.temp_store import open_store
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo import tempo_routes


def client_of(*spans):
    reader = open_store(batch(of_service("a", *spans))).reader
    return AppClient(Starlette(routes=[*tempo_routes(reader), *query_routes(reader)]))


def is_partial(response):
    metrics = response.json()["metrics"]
    return metrics["completedJobs"] < metrics["totalJobs"]


@pytest.mark.parametrize("version", ["", "/v2"])
@pytest.mark.parametrize("path", ["tags?scope=span&", "tag/name/values?"])
def test_list_is_partial_only_above_limit(version, path):
    client = client_of(
        *(span(n, 1, f"op{n}", attributes=((f"k{n}", 1),)) for n in (1, 2, 3))
    )

    responses = [
        client.get(f"/tempo/api{version}/search/{path}limit={n}") for n in (2, 3)
    ]

    assert list(map(is_partial, responses)) == [True, False]


def test_names_are_partial_if_segment_omits_keys():
    keys = tuple((f"{number:0200}", 1) for number in range(1_000))

    response = client_of(span(1, 1, attributes=keys)).get("/tempo/api/search/tags")

    assert len(response.json()["tagNames"]) < len(keys)
    assert is_partial(response)


@pytest.mark.parametrize("count", [1_000, 1_001])
def test_operations_are_marked_only_above_limit(count):
    client = client_of(*(span(n, 1, f"GET /{n}") for n in range(1, count + 1)))

    for path in (
        "v3/operations?service=a",
        "operations?service=a",
        "services/a/operations",
    ):
        response = client.get(f"/api/{path}")
        is_complete = response.text.count("GET /") == count
        assert (
            is_complete
            == (count == 1_000)
            == ("ZeroState-Truncated" not in response.headers)
        )
