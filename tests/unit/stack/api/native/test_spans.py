"""Tests for the span search endpoint."""

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client


def test_service_is_qualified_even_if_its_namesake_does_not_match():
    eu, us = ((("service.namespace", name),) for name in ("eu", "us"))
    spans = batch(
        of_service("api", span(1, 1, "GET"), resource=eu),
        of_service("api", span(2, 1, "POST"), resource=us),
        of_service("web", span(3, 1, "GET", start_ms=1), resource=us),
    )
    params = {
        "start": T0_NS,
        "end": T0_NS + 1000 * MS_NS,
        "query.traceql": '{ name = "GET" }',
        "query.namespaces": "true",
    }

    body = query_client(spans).get("/api/zs/spans", params=params).json()

    assert body["services"] == ["web", "eu/api"]
