"""Tests that the Tempo API has the same access control as the other APIs."""

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.ui import AccessGuard

LOOPBACK_HOST = "127.0.0.1:16686"


def status(shop, address, token, headers):
    app = Starlette(routes=tempo_routes(shop.reader))
    client = AppClient(AccessGuard(app, host=address, token=token))
    sent = {"host": LOOPBACK_HOST} | headers
    return client.get("/tempo/api/search?q={}", headers=sent).status_code


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        # The provisioned Grafana data source sends this header when it has no token.
        ({"authorization": "Bearer "}, 200),
        ({"host": "grafana.example"}, 403),
        ({"origin": "http://grafana.example"}, 403),
    ],
)
def test_loopback_checks_host_and_origin(shop, headers, expected):
    assert status(shop, "127.0.0.1", None, headers) == expected


@pytest.mark.parametrize(
    ("authorization", "expected"), [("Bearer secret", 200), ("Bearer other", 401)]
)
def test_remote_access_requires_token(shop, authorization, expected):
    headers = {"host": "stack.example", "authorization": authorization}

    assert status(shop, "0.0.0.0", "secret", headers) == expected
