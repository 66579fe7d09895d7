"""Property test: the Tempo API never fails with a server error, whatever the parameters."""

import asyncio

import httpx
import pytest
from hypothesis import given
from hypothesis import strategies as st
from starlette.applications import Starlette

from kit.stack.spans import batch, of_service, span
from kit.stack.temp_store import temporary_store
from zerostate.stack.api.tempo import tempo_routes

PATHS = [
    *("/api/search", "/api/metrics/query", "/api/metrics/query_range"),
    *("/api/search/tags", "/api/v2/search/tags", "/api/search/tag/name/values"),
    *("/api/v2/search/tag/span.a/values", "/api/v2/traces/1", "/api/traces/zz"),
]
VALUES = st.one_of(
    st.text(max_size=8),
    st.integers(-2, 2**65).map(str),
    st.floats().map(str),
    st.sampled_from(
        [
            "{}",
            "{ }|rate()",
            "{.a=",
            "{.a&&.b=}",
            "a=b",
            'a="b',
            "1s",
            "1ns",
            "9w",
            "span",
        ]
    ),
)
NAMES = ("q", "tags", "start", "end", "since", "step", "limit", "spss", "scope")
REQUESTS = st.tuples(
    st.sampled_from(PATHS),
    st.dictionaries(st.sampled_from((*NAMES, "minDuration", "maxSeries")), VALUES),
)


@pytest.fixture(scope="module")
def get_status():
    row = span(1, 1, attributes=(("a", 1),))

    async def status(path, params):
        transport = httpx.ASGITransport(app=app)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://a"
        ) as client:
            response = await client.get(f"/tempo{path}", params=params)
        assert response.text
        return response.status_code

    with temporary_store(batch(of_service("shop", row))) as store:
        app = Starlette(routes=tempo_routes(store.reader))
        yield lambda *request: asyncio.run(status(*request))


@given(REQUESTS)
def test_arbitrary_parameters_cause_no_server_error(get_status, path_and_params):
    assert get_status(*path_and_params) in (200, 400, 404)
