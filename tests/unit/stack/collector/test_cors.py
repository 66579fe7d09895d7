"""Web pages that send spans: browsers ask first (CORS), and read the answers after."""

from pathlib import Path

import httpx
import pytest

from kit.stack.client import AppClient
from zerostate.errors import ConfigError
from zerostate.stack import StackConfig
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app
from zerostate.stack.server.cors import split_origins
from zerostate.stack.store import MemoryStore

_PAGE = "http://localhost:3000"
_ASKED = "content-type,traceparent,x-tenant"


def _client(*origins: str) -> AppClient:
    ingest = Ingest(MemoryStore(), Ledger())
    return AppClient(otlp_http_app(ingest, cors_origins=origins))


def _ask(client: AppClient, origin: str, **more: str) -> httpx.Response:
    headers = {
        "origin": origin,
        "access-control-request-method": "POST",
        "access-control-request-headers": _ASKED,
    }
    return client.options("/v1/traces", headers=headers | more)


def test_unless_an_origin_is_configured_no_page_is_allowed():
    answer = _ask(_client(), _PAGE)

    assert answer.status_code == 405
    assert "access-control-allow-origin" not in answer.headers


@pytest.mark.parametrize(
    ("allowed", "origin"),
    [
        (_PAGE, _PAGE),
        ("*", _PAGE),
        ("https://*.example.com", "https://shop.example.com"),
        ("http://localhost:*", _PAGE),
        ("null", "null"),
    ],
)
def test_a_page_of_an_allowed_origin_may_send_what_it_asks_for(allowed, origin):
    answer = _ask(_client("https://other.example", allowed), origin)

    assert answer.status_code == 200
    # Never "*": browsers refuse that for `sendBeacon`, which sends credentials.
    assert answer.headers["access-control-allow-origin"] == origin
    assert answer.headers["access-control-allow-credentials"] == "true"
    assert answer.headers["access-control-allow-methods"] == "POST"
    assert answer.headers["access-control-allow-headers"] == _ASKED
    assert "Origin" in answer.headers["vary"]


@pytest.mark.parametrize(
    ("allowed", "origin"),
    [
        (_PAGE, "http://localhost:3001"),
        (_PAGE, f"{_PAGE}.example.com"),
        ("https://*.example.com", "https://example.com"),
        ("https://*.example.com", "https://shopXexample.com"),
        ("https://*.example.com", "http://shop.example.com"),
    ],
)
def test_a_page_of_another_origin_is_told_no(allowed, origin):
    answer = _ask(_client(allowed), origin)

    assert answer.status_code == 400
    assert "access-control-allow-origin" not in answer.headers


def test_a_page_from_the_internet_may_send_to_a_stack_at_home():
    wish = {"access-control-request-private-network": "true"}
    answer = _ask(_client(_PAGE), _PAGE, **wish)

    assert answer.headers["access-control-allow-private-network"] == "true"


@pytest.mark.parametrize(
    ("body", "status"), [(b"{}", 200), (b"{", 400)], ids=["taken", "refused"]
)
def test_a_page_may_read_every_answer(body, status):
    headers = {"origin": _PAGE, "content-type": "application/json"}
    answer = _client(_PAGE).post("/v1/traces", content=body, headers=headers)

    assert answer.status_code == status
    assert answer.headers["access-control-allow-origin"] == _PAGE


def test_origins_are_separated_by_commas_or_blanks():
    texts = ["http://A:1, http://b:2", "", "*  null"]

    assert split_origins(texts) == ("http://a:1", "http://b:2", "*", "null")


@pytest.mark.parametrize(
    "origin", ["localhost:3000", "http://localhost:3000/", "http://", "*.example.com"]
)
def test_what_is_no_origin_is_refused_at_start(origin):
    with pytest.raises(ConfigError, match=r"cors_origins: .+ is no origin"):
        StackConfig(data_dir=Path("x"), cors_origins=(origin,))
