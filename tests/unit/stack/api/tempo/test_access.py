"""Who may ask Tempo's API: whoever may ask the rest."""

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.ui import AccessGuard

SAME = "127.0.0.1:16686"


def status(shop, address, token, headers):
    app = Starlette(routes=tempo_routes(shop.reader))
    client = AppClient(AccessGuard(app, host=address, token=token))
    sent = {"host": SAME} | headers
    return client.get("/tempo/api/search?q={}", headers=sent).status_code


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        # Grafana sends the header of the provided data source, without a token.
        ({"authorization": "Bearer "}, 200),
        ({"host": "grafana.example"}, 403),
        ({"origin": "http://grafana.example"}, 403),
    ],
)
def test_on_this_machine_names_and_origins_are_checked(shop, headers, expected):
    assert status(shop, "127.0.0.1", None, headers) == expected


@pytest.mark.parametrize(
    ("authorization", "expected"), [("Bearer secret", 200), ("Bearer other", 401)]
)
def test_grafana_on_another_machine_shows_the_token(shop, authorization, expected):
    headers = {"host": "stack.example", "authorization": authorization}

    assert status(shop, "0.0.0.0", "secret", headers) == expected
