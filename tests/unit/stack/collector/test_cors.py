"""CORS handling of the OTLP/HTTP receiver."""

from pathlib import Path

import httpx
import pytest

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from zerostate.errors import ConfigError
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app
from zerostate.stack.config import StackConfig
from zerostate.stack.server.cors import split_origins

_ORIGIN = "http://localhost:3000"
_REQUESTED_HEADERS = "content-type,traceparent,x-tenant"


def _client(*origins: str) -> AppClient:
    ingest = Ingest(MemoryStore(), Ledger())
    return AppClient(otlp_http_app(ingest, cors_origins=origins))


def _preflight(client: AppClient, origin: str, **extra_headers: str) -> httpx.Response:
    headers = {
        "origin": origin,
        "access-control-request-method": "POST",
        "access-control-request-headers": _REQUESTED_HEADERS,
    }
    return client.options("/v1/traces", headers=headers | extra_headers)


@pytest.mark.threat("cross-site")
def test_preflight_fails_without_configured_origins():
    response = _preflight(_client(), _ORIGIN)

    assert response.status_code == 405
    assert "access-control-allow-origin" not in response.headers


@pytest.mark.parametrize(
    ("allowed", "origin"),
    [
        (_ORIGIN, _ORIGIN),
        ("*", _ORIGIN),
        ("https://*.example.com", "https://shop.example.com"),
        ("http://localhost:*", _ORIGIN),
        ("null", "null"),
    ],
)
def test_preflight_succeeds_for_allowed_origin(allowed, origin):
    response = _preflight(_client("https://other.example", allowed), origin)

    assert response.status_code == 200
    # Browsers reject "*" for `sendBeacon`, which sends credentials.
    assert response.headers["access-control-allow-origin"] == origin
    assert response.headers["access-control-allow-credentials"] == "true"
    assert response.headers["access-control-allow-methods"] == "POST"
    assert response.headers["access-control-allow-headers"] == _REQUESTED_HEADERS
    assert "Origin" in response.headers["vary"]


@pytest.mark.parametrize(
    ("allowed", "origin"),
    [
        (_ORIGIN, "http://localhost:3001"),
        (_ORIGIN, f"{_ORIGIN}.example.com"),
        ("https://*.example.com", "https://example.com"),
        ("https://*.example.com", "https://shopXexample.com"),
        ("https://*.example.com", "http://shop.example.com"),
    ],
)
def test_preflight_fails_for_other_origin(allowed, origin):
    response = _preflight(_client(allowed), origin)

    assert response.status_code == 400
    assert "access-control-allow-origin" not in response.headers


def test_preflight_allows_private_network_access():
    private_network = {"access-control-request-private-network": "true"}
    response = _preflight(_client(_ORIGIN), _ORIGIN, **private_network)

    assert response.headers["access-control-allow-private-network"] == "true"


@pytest.mark.parametrize(
    ("body", "status"), [(b"{}", 200), (b"{", 400)], ids=["accepted", "rejected"]
)
def test_success_and_error_responses_have_cors_headers(body, status):
    headers = {"origin": _ORIGIN, "content-type": "application/json"}
    response = _client(_ORIGIN).post("/v1/traces", content=body, headers=headers)

    assert response.status_code == status
    assert response.headers["access-control-allow-origin"] == _ORIGIN


@pytest.mark.parametrize("allowed", [(), (_ORIGIN,)])
@pytest.mark.parametrize("origin", ["http://site.example:4318", "null"])
@pytest.mark.parametrize(
    "path", ["/v1/traces", "/v1/logs", "/v1/metrics", "/api/v2/spans"]
)
@pytest.mark.threat("cross-site")
def test_export_from_unlisted_origin_is_rejected_after_dns_rebinding(
    path, origin, allowed
):
    client, body = _client(*allowed), b"[]" if path == "/api/v2/spans" else b"{}"
    headers = {"host": "site.example:4318", "content-type": "application/json"}

    page = client.post(path, content=body, headers=headers | {"origin": origin})
    sdk = client.post(path, content=body, headers=headers)

    assert page.status_code == 403
    assert "--cors-origin" in page.text
    assert sdk.is_success


def test_origins_are_split_on_commas_and_whitespace():
    texts = ["http://A:1, http://b:2", "", "*  null"]

    assert split_origins(texts) == ("http://a:1", "http://b:2", "*", "null")


@pytest.mark.parametrize(
    "origin", ["localhost:3000", "http://localhost:3000/", "http://", "*.example.com"]
)
def test_invalid_origin_is_rejected_at_startup(origin):
    with pytest.raises(ConfigError, match=r"cors_origins: .+ is not a valid origin"):
        StackConfig(data_dir=Path("x"), cors_origins=(origin,))
