"""A time range of a native view excludes its end."""

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client
from zerostate.stack.otlp import SpanKind

COUNTS = {
    "services": lambda body: body["services"][0]["calls"],
    "operations": lambda body: body["operations"][0]["calls"],
    "spans": lambda body: len(body["services"]),
    "findings": lambda body: body["analysedTraces"],
    "errors": lambda body: body["groups"][0]["count"],
}


@pytest.mark.parametrize("view", COUNTS)
def test_five_minutes_exclude_the_sixth(view):
    spans = (
        span(minute + 1, 1, kind=SpanKind.SERVER, start_ms=minute * 60_000, error=True)
        for minute in range(7)
    )
    client = query_client(batch(of_service("api", *spans)))
    params = {
        "start": T0_NS,
        "end": T0_NS + 300_000 * MS_NS,
        "query.namespaces": "true",
    }

    body = client.get(f"/api/zs/{view}", params=params).json()

    assert COUNTS[view](body) == 5
