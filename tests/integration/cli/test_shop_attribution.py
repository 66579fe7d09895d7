"""Attribution of latency and error responses on the recording of ``examples/shop``."""

import asyncio

import pytest

from kit.stack.cli_client import store_client
from kit.stack.shop import shop_store
from zerostate.cli.trace.error_origin import fetch_error_origin
from zerostate.cli.tree import path_shares


@pytest.fixture(scope="module")
def store():
    with shop_store() as opened:
        yield opened


def _query(store, request):
    async def run():
        async with store_client(store) as client:
            return await request(client)

    return asyncio.run(run())


@pytest.mark.parametrize("trace_id", ["15c1bf95", "a5f3bdd6", "4aebbc44"])
def test_critical_path_includes_server_that_outlives_its_client(store, trace_id):
    trace = _query(store, lambda client: client.trace(trace_id))
    path = f"/api/zs/traces/{trace_id}/critical-path"
    segments = _query(store, lambda client: client.request(path))["segments"]
    shares = path_shares(trace)
    payments = [span.span_id for span in trace.spans if span.service == "payments"]

    assert sum(shares.get(span_id, 0) for span_id in payments) > 0.9
    assert {segment["spanId"] for segment in segments} == shares.keys()


def test_error_origin_names_the_service_that_returned_404(store):
    trace = _query(store, lambda client: client.trace("458bde82"))
    origin = _query(store, lambda client: fetch_error_origin(client, trace))

    assert origin["service"] == "orders"
    assert origin["headline"].startswith("orders returned HTTP 404 to storefront")
