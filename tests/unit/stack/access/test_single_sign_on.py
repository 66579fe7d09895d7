import json

import httpx
import pytest
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from kit.stack.tokens import tokens_of
from zerostate.cli.main import main
from zerostate.errors import ConfigError
from zerostate.stack.access.audit import AuditLog
from zerostate.stack.app.ports import ui_port_settings
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.server.reverse_proxy import BehindProxy
from zerostate.stack.ui import AccessGuard, ui_routes

PUBLIC_URL = "https://ops.example/traces"
PROXY = "10.0.0.5"
USER = {"x-user": "anna@example.com"}
BEARER = {"authorization": "Bearer correct-horse"}
QUERY = "/api/zs/logs"


@pytest.fixture(scope="module")
def app():
    async def api(_request):
        return PlainTextResponse("data")

    route = Route("/api/{rest:path}", api, methods=["GET", "POST"])
    return Starlette(routes=[route, *ui_routes()])


@pytest.fixture
def call(app, tmp_path):
    tokens, audit = tokens_of("correct-horse"), AuditLog(tmp_path)
    guard = AccessGuard(app, host="127.0.0.1", tokens=tokens, audit=audit)

    async def call(headers, path=QUERY, *, peer=PROXY, method="GET", header="X-User"):
        proxied = BehindProxy(guard, PUBLIC_URL, [PROXY, "127.0.0.2"], header)
        transport = httpx.ASGITransport(proxied, client=(peer, 1))
        async with httpx.AsyncClient(transport=transport) as http:
            url = f"http://ops.example{path}"
            return await http.request(method, url, headers=headers)

    return call


def entries(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


@pytest.mark.parametrize("peer", [PROXY, f"::ffff:{PROXY}", "127.0.0.2"])
async def test_user_header_of_trusted_proxy_grants_read_access(call, peer):
    response = await call(USER, peer=peer)
    assert (response.text, list(response.cookies)) == ("data", [])


@pytest.mark.parametrize("peer", ["192.0.2.1", "127.0.0.1", "::1"])
@pytest.mark.threat("forged-headers")
async def test_forged_user_header_from_untrusted_address_gains_nothing(
    call, tmp_path, peer
):
    forged = USER | {"x-forwarded-for": PROXY, "x-real-ip": PROXY}
    forged["forwarded"] = f"for={PROXY}"
    for path in ("/", QUERY):
        assert (await call(forged, path, peer=peer)).status_code == 401
    assert "anna@" not in (await call(forged | BEARER, "/", peer=peer)).text
    [failure] = entries(tmp_path / "failures.jsonl")
    assert failure.keys() == {"time", "event", "peer", "reason"}
    assert failure["peer"] == peer
    assert failure["reason"] == "user header from an untrusted address"
    assert entries(tmp_path / "sign-ins.jsonl") == []


async def test_user_header_is_ignored_unless_configured(call):
    headers = USER | {"x-forwarded-user": "anna"}
    assert (await call(headers, header="")).status_code == 401


@pytest.mark.parametrize(
    "headers",
    [
        [("x-user", "forged"), ("x-user", "anna")],
        [("x-user", "forged"), ("x-user", "")],
        [("x_user", "anna")],
        [("x-user", "")],
        [("x-user", " ")],
        [("x-user", "a" * 321)],
    ],
)
@pytest.mark.threat("forged-headers")
async def test_duplicate_or_malformed_user_header_is_rejected(call, headers):
    assert (await call(headers)).status_code == 401


@pytest.mark.threat("cross-site")
async def test_user_header_is_rejected_after_dns_rebinding(call):
    response = await call(USER | {"host": "evil.example"}, peer="127.0.0.2")
    assert response.status_code == 401
    assert "Host" in response.text
    # The default of nginx.
    assert (await call(USER | {"host": "127.0.0.1:16686"}, peer="127.0.0.2")).is_success


@pytest.mark.parametrize(
    ("method", "headers", "status"),
    [
        ("POST", {"origin": "https://evil.example"}, 403),
        ("POST", {"origin": "null"}, 403),
        ("GET", {"sec-fetch-site": "cross-site", "sec-fetch-dest": "image"}, 403),
        ("GET", {"sec-fetch-site": "same-site", "sec-fetch-dest": "script"}, 403),
        ("GET", {"sec-fetch-site": "cross-site", "sec-fetch-dest": "document"}, 200),
        ("POST", {"origin": "https://ops.example"}, 200),
    ],
)
@pytest.mark.threat("cross-site")
async def test_proxy_session_cannot_be_used_by_other_sites(
    call, method, headers, status
):
    assert (await call(USER | headers, method=method)).status_code == status


@pytest.mark.parametrize("path", ["/api/zs/import", "/api/zs/delete"])
@pytest.mark.threat("cross-site")
async def test_signed_in_user_needs_token_to_import_or_delete(call, path):
    assert (await call(USER, path, method="POST")).status_code == 403
    assert (await call(USER | BEARER, path, method="POST")).status_code == 200


@pytest.mark.parametrize(
    ("users", "status"), [((), 403), (("bob",), 403), (("anna",), 200), (("*",), 200)]
)
async def test_triage_users_gain_only_the_triage_permission(app, users, status):
    guard = AccessGuard(app, host="::1", tokens=tokens_of("x"), triage_users=users)
    proxied = BehindProxy(guard, PUBLIC_URL, [PROXY], "X-User")
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(proxied, client=(PROXY, 1)),
        base_url="http://ops.example/api/zs",
        headers={"x-user": "anna"},
    ) as http:
        responses = [await http.post(each) for each in ("triage/x", "import", "delete")]
    assert [each.status_code for each in responses] == [status, 403, 403]


async def test_bearer_token_of_identity_provider_does_not_prevent_sign_in(call):
    assert (await call(USER | {"authorization": "Bearer eyJ.a.b"})).is_success


async def test_document_shows_user_name_as_text(call):
    page = await call({"x-user": '<b>"Zoë"'.encode()}, "/")
    assert "<bdi>&lt;b&gt;&quot;Zoë&quot;</bdi>" in page.text
    assert "<b>" not in page.text
    other = await call(USER | {"if-none-match": page.headers["etag"]}, "/")
    assert "anna@example.com" in other.text


async def test_audit_log_has_user_and_last_untrusted_forwarded_address(call, tmp_path):
    await call(USER | {"x-forwarded-for": f"203.0.113.9, 192.0.2.7, {PROXY}"})
    expected = {"user": "anna@example.com", "peer": PROXY, "client": "192.0.2.7"}
    for name in ("sign-ins.jsonl", "queries.jsonl"):
        [entry] = entries(tmp_path / name)
        assert entry.items() >= expected.items()


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"trusted_proxies": ("127.0.0.1", "::1")}, "requires --trusted-proxy"),
        ({"trusted_proxies": ("0.0.0.0/0",)}, "anyone could sign in"),
        ({"user_header": "", "triage_users": ("a",)}, "requires --user-header"),
        ({"public_url": ""}, "requires --public-url"),
        ({"user_header": "X-User: anna"}, "must name the header"),
        ({"user_header": "Authorization"}, "must name the header"),
        ({"user_header": "X-Forwarded-Access-Token"}, "must name the header"),
    ],
)
@pytest.mark.threat("forged-headers")
def test_unsafe_single_sign_on_settings_are_rejected(tmp_path, settings, message):
    valid = {
        "user_header": "X-User",
        "public_url": PUBLIC_URL,
        "trusted_proxies": (PROXY,),
    }
    with pytest.raises(ConfigError, match=message):
        StackConfig(data_dir=tmp_path, **valid | settings)


def test_up_accepts_default_proxies_only_if_explicit(tmp_path, capsys):
    # The invalid port keeps the stack from starting.
    command = ["up", "--data", str(tmp_path), "--ui", "-1", "--user-header", "X-User"]
    for proxies, is_rejected in ((",", True), ("127.0.0.1,::1", False)):
        assert main([*command, "--trusted-proxy", proxies]) != 0
        assert ("requires --trusted-proxy" in capsys.readouterr().err) == is_rejected


def test_user_header_enables_authentication_on_loopback(tmp_path):
    config = StackConfig(
        data_dir=tmp_path,
        user_header="X-User",
        public_url="http://localhost:4180",
        trusted_proxies=("127.0.0.1",),
    )
    assert ui_port_settings(config, ()).protection == "token"
