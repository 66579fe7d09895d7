"""Error groups and findings of the shop's recording are the same on every backend."""

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.shop import shop_batches, shop_end_ns
from zerostate.stack.api.routes import query_routes
from zerostate.stack.error_groups import search as error_search
from zerostate.stack.otlp import decode_protobuf

pytestmark = pytest.mark.slow


def test_shop_has_exactly_the_problems_of_its_ground_truth(query_store, monkeypatch):
    # So that the counts depend on the shapes that the backend computes.
    monkeypatch.setattr(error_search, "MAX_EXACT_TRACES", 30)
    monkeypatch.setattr(error_search, "SEARCH_TIMEOUT_S", 600)
    times = {"start": shop_end_ns() - 600 * 10**9, "end": shop_end_ns()}

    async def query(reader):
        transport = httpx.ASGITransport(Starlette(routes=query_routes(reader)))
        async with httpx.AsyncClient(
            transport=transport, base_url="http://stack"
        ) as client:
            return [
                (await client.get(f"/api/zs/{path}", params=times)).json()
                for path in ("errors", "findings")
            ]

    recording = decode_protobuf(
        b"".join(batch.payload for batch in shop_batches())
    ).batch
    errors, findings = query_store([recording], query)

    assert [(g["title"], g["count"], g["impact"]) for g in errors["groups"]] == [
        ("payments may have crashed during a call from orders", 36, "request"),
        ("NullPointerException in payments", 18, "request"),
        ("NoScriptError in mailer", 3, "background"),
    ]
    assert [(f["operation"], f["subject"]) for f in findings["findings"]] == [
        ("GET /report", "SELECT pg_sleep(?)"),
        ("POST /charge", "http.request.header.x-customer = globex"),
        ("GET /products/{pid}", "service.version = 1.5.0"),
        ("GET /orders", "SELECT sku, qty FROM order_items WHERE order_id = ?"),
        ("POST /refund", "Missing spans of payments"),
    ]
    assert [f["affected"] for f in findings["findings"][:3]] == [1, 25, 79]
