"""Fixtures for the Tempo API tests: two order traces, and a Grafana-like client.

order (web, 100 ms)             order (web, 300 ms)
└─ charge (pay, 60 ms, failed)  └─ charge (pay, 60 ms)
at second 0                     at second 60
"""

from dataclasses import replace

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import open_store
from kit.stack.tempo_messages import decode
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.otlp import Event, SpanKind

T0_S = T0_NS // 10**9

MESSAGES = {
    "/api/search": "SearchResponse",
    "/api/metrics/query_range": "QueryRangeResponse",
    "/api/metrics/query": "QueryInstantResponse",
}
"""The message type that Grafana's backend strictly decodes each response into."""

_EXCEPTION = Event(T0_NS, "exception", (("exception.message", "no money"),))


class _TwoMinutesLater:
    def wall_ns(self):
        return T0_NS + 120 * 10**9

    def monotonic_ns(self):
        return 0


@pytest.fixture(scope="module")
def shop():
    web, pay = [], []
    for number, (user, duration_ms) in enumerate((("ann", 100), ("bob", 300))):
        at_ms = number * 60_000
        web.append(
            span(
                *(number + 1, 1, "order"),
                start_ms=at_ms,
                duration_ms=duration_ms,
                kind=SpanKind.SERVER,
                attributes=(
                    ("user", user),
                    ("items", number + 1),
                    ("gift", number == 1),
                    ("http.target", "/Shop/Order 1"),
                ),
            )
        )
        pay.append(
            span(
                *(number + 1, 2, "charge"),
                parent=1,
                start_ms=at_ms + 10,
                duration_ms=60,
                kind=SpanKind.CLIENT,
                error=number == 0,
                events=(_EXCEPTION,) * (number == 0),
            )
        )
    resource = (("region", "eu"),)
    parts = of_service("web", *web, resource=resource), of_service("pay", *pay)
    return open_store(batch(*parts))


class _TimedOutReader:
    """A reader that marks every result as partial."""

    def __init__(self, reader):
        self._reader = reader
        self.start_range = reader.start_range
        self.attributes = reader.attributes
        self.truncated_listings = reader.truncated_listings

    async def find_page(self, query):
        return replace(await self._reader.find_page(query), is_partial=True)

    async def series(self, query):
        return replace(await self._reader.series(query), is_partial=True)


def _getter(reader):
    """Return a function that requests a path, checks the status and decodes the body."""
    client = AppClient(Starlette(routes=tempo_routes(reader, _TwoMinutesLater())))

    def get(path, status=200, **params):
        response = client.get(f"/tempo{path}", params=params)
        assert response.status_code == status, response.text
        if response.headers["content-type"] != "application/json":
            return response.text
        if path in MESSAGES:
            decode(MESSAGES[path], response.text)
        return response.json()

    get.client = client
    return get


@pytest.fixture(scope="module")
def tempo_get(shop):
    return _getter(shop.reader)


@pytest.fixture(scope="module")
def timed_out_get(shop):
    return _getter(_TimedOutReader(shop.reader))
