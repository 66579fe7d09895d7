from typing import Any

import httpx
import pytest
from starlette.requests import Request
from starlette.responses import PlainTextResponse

from kit.stack.tokens import tokens_of
from zerostate._base.loopback import is_loopback
from zerostate.stack.access.tokens import Permission
from zerostate.stack.ui import AccessGuard
from zerostate.stack.ui.guard import cookie_name
from zerostate.stack.ui.sign_in import read_token

TOKEN = "correct-horse"


def client(
    *,
    host: str = "127.0.0.1",
    token: str | None = None,
    at: str = "127.0.0.1:16686",
    permissions: tuple[Permission, ...] = (),
) -> httpx.AsyncClient:
    guard = AccessGuard(
        PlainTextResponse("let in"),
        host=host,
        tokens=tokens_of(token, *permissions) if token else None,
    )
    transport = httpx.ASGITransport(app=guard)
    return httpx.AsyncClient(transport=transport, base_url=f"http://{at}")


@pytest.mark.parametrize(
    "host",
    [
        "localhost",
        "LOCALHOST:1",
        "127.0.0.1:16686",
        "127.8.9.1",
        "[::1]:16686",
        "[::1]",
    ],
)
async def test_loopback_host_header_is_accepted(host: str) -> None:
    async with client() as http:
        assert (await http.get("/", headers={"host": host})).text == "let in"


@pytest.mark.parametrize(
    "host",
    [
        "evil.example",
        "evil.example:16686",
        "127.0.0.1.evil.example",
        "localhost.evil.example",
        "localhost@evil.example",
        "evil.example@localhost",
        "localhost:x",
        "localhost/",
        "10.0.0.1",
        "0.0.0.0",
        "[::ffff:10.0.0.1]",
        "",
    ],
)
@pytest.mark.threat("cross-site")
async def test_dns_rebinding_host_is_rejected_on_loopback(host: str) -> None:
    async with client() as http:
        response = await http.get("/", headers={"host": host})
    assert response.status_code == 403
    assert "localhost" in response.text


async def test_duplicate_host_header_is_rejected() -> None:
    headers = [(b"host", b"localhost"), (b"host", b"evil.example")]
    assert await status_of(headers) == 403


async def status_of(headers: list[tuple[bytes, bytes]]) -> int:
    """Return the response status for raw headers that httpx would not send."""
    sent: list[Any] = []
    scope = {"type": "http", "method": "GET", "path": "/", "query_string": b""}

    async def receive() -> dict[str, Any]:
        return {"type": "http.request"}

    async def send(message: Any) -> None:
        sent.append(message)

    guard = AccessGuard(PlainTextResponse("let in"), host="::1", token=None)
    await guard({**scope, "scheme": "http", "headers": headers}, receive, send)
    return int(sent[0]["status"])


@pytest.mark.parametrize(
    ("origin", "status"),
    [
        ("http://127.0.0.1:16686", 200),
        ("http://127.0.0.1:3000", 403),
        ("http://localhost:16686", 403),
        ("https://evil.example", 403),
        ("file://127.0.0.1:16686", 403),
        ("null", 403),
        ("", 403),
    ],
)
@pytest.mark.threat("cross-site")
async def test_cross_origin_request_is_rejected(origin: str, status: int) -> None:
    async with client() as http:
        response = await http.get("/", headers={"origin": origin})
    assert response.status_code == status


async def test_origin_comparison_ignores_default_port() -> None:
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        headers = {
            "authorization": f"Bearer {TOKEN}",
            "origin": "https://traces.example:443",
        }
        assert (await http.get("/", headers=headers)).status_code == 200


@pytest.mark.parametrize(
    "authorization",
    [
        "",
        "Bearer",
        "Bearer wrong",
        f"Basic {TOKEN}",
        "Bearer " + "x" * 100_000,
        "Bearer é",
    ],
)
async def test_remote_request_without_valid_token_is_rejected(
    authorization: str,
) -> None:
    headers = {"authorization": authorization.encode()}
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        response = await http.get("/api/v3/services", headers=headers)
    assert response.status_code == 401
    assert response.headers["www-authenticate"] == "Bearer"
    assert "let in" not in response.text


async def test_bearer_token_is_accepted() -> None:
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        response = await http.get("/", headers={"authorization": f"bearer {TOKEN}"})
    assert response.text == "let in"


async def test_url_token_sets_cookie_and_is_removed_by_redirect() -> None:
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        redirect = await http.get(f"/trace/ab?span=cd&token={TOKEN}")
        assert redirect.status_code == 303
        assert redirect.headers["location"] == "/trace/ab?span=cd"
        cookie = redirect.headers["set-cookie"]
        assert "HttpOnly" in cookie
        assert "samesite=strict" in cookie.lower()
        assert TOKEN not in cookie
        assert (await http.get("/trace/ab?span=cd")).text == "let in"


async def test_cookie_of_other_token_is_rejected() -> None:
    async with client(host="0.0.0.0", token="old", at="traces.example") as http:
        await http.get("/?token=old")
        name = cookie_name("http", "traces.example")
        value = http.cookies[name]
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        headers = {"cookie": f"{name}={value}"}
        assert (await http.get("/", headers=headers)).status_code == 401


async def test_invalid_url_token_sets_no_cookie() -> None:
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        response = await http.get("/?token=wrong")
    assert response.status_code == 401
    assert "set-cookie" not in response.headers


async def test_sign_in_has_no_open_redirect() -> None:
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        response = await http.get(f"http://traces.example//evil.example/?token={TOKEN}")
    assert response.headers["location"] == "/evil.example/"


@pytest.mark.parametrize("token", [None, ""])
@pytest.mark.threat("remote-access")
def test_non_loopback_guard_requires_token(token: str | None) -> None:
    with pytest.raises(ValueError, match="token"):
        AccessGuard(PlainTextResponse("let in"), host="0.0.0.0", token=token)


@pytest.mark.threat("token-disclosure")
async def test_sign_in_form_redirects_to_original_url() -> None:
    browser = {"accept": "text/html,*/*", "origin": "http://traces.example"}
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        http.headers.update(browser)
        form = await http.get("/trace/ab?span=cd")
        wrong = await http.post("/trace/ab?span=cd", data={"token": "wrong"})
        signed = await http.post("/trace/ab?span=cd", data={"token": TOKEN})
        assert form.status_code == wrong.status_code == 401
        assert 'type="password"' in form.text
        assert "Invalid token" in wrong.text
        assert "set-cookie" not in wrong.headers
        assert signed.status_code == 303
        assert signed.headers["location"] == "/trace/ab?span=cd"
        assert (await http.get("/trace/ab?span=cd")).text == "let in"


async def test_cross_origin_sign_in_is_rejected() -> None:
    headers = {"accept": "text/html", "origin": "https://evil.example"}
    async with client(host="0.0.0.0", token=TOKEN, at="traces.example") as http:
        response = await http.post("/", data={"token": TOKEN}, headers=headers)
    assert response.status_code == 403
    assert "set-cookie" not in response.headers


async def test_sign_in_form_size_is_limited() -> None:
    async def receive() -> dict[str, Any]:
        return {
            "type": "http.request",
            "body": b"token=" + b"x" * 999,
            "more_body": True,
        }

    assert await read_token(Request({"type": "http", "headers": []}, receive)) == ""


def test_cookie_name_is_unique_per_port() -> None:
    hosts = ["traces:16686", "traces:26686", "traces", "[::1]:16687", "x:bad"]
    names = [cookie_name("http", host) for host in hosts]
    assert len(set(names[:4])) == 4
    assert cookie_name("https", "traces") != cookie_name("http", "traces")
    assert cookie_name("https", "traces") == cookie_name("https", "traces:443")


@pytest.mark.parametrize(
    ("permission", "path", "status"),
    [
        ("read", "/api/v3/services", 200),
        ("read", "/api/zs/import", 403),
        ("write", "/api/zs/import", 200),
        ("write", "/api/v3/services", 403),
        ("write", "/", 403),
    ],
)
@pytest.mark.threat("remote-access")
async def test_token_permissions_are_enforced(
    permission: Permission, path: str, status: int
) -> None:
    headers = {"authorization": f"Bearer {TOKEN}"}
    async with client(token=TOKEN, permissions=(permission,)) as http:
        response = await http.post(path, headers=headers)
    assert response.status_code == status
    assert (response.text == "let in") == (status == 200)


async def test_configured_token_is_required_on_loopback() -> None:
    async with client(token=TOKEN, at="traces.example") as http:
        assert (await http.get("/")).status_code == 401


async def test_websocket_is_rejected() -> None:
    sent: list[Any] = []

    async def send(message: Any) -> None:
        sent.append(message)

    async def receive() -> dict[str, Any]:
        return {"type": "websocket.connect"}

    guard = AccessGuard(PlainTextResponse("let in"), host="localhost", token=None)
    await guard({"type": "websocket", "headers": []}, receive, send)
    assert sent == [{"type": "websocket.close", "code": 1008}]


def test_unspecified_address_is_not_loopback() -> None:
    assert not is_loopback("0.0.0.0")
    assert not is_loopback("::")
    assert is_loopback("::1")


def open_client(peer: str = "192.0.2.1") -> httpx.AsyncClient:
    guard = AccessGuard(PlainTextResponse("let in"), host="0.0.0.0", is_open=True)
    transport = httpx.ASGITransport(app=guard, client=(peer, 1))
    return httpx.AsyncClient(transport=transport, base_url="http://localhost")


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("localhost:16686", 200),
        ("zerostate:16686", 200),
        ("192.0.2.2:16686", 200),
        ("[2001:db8::2]", 200),
        ("traces.example", 403),
        ("192.0.2.2.example", 403),
        ("example.", 403),
        ("", 403),
    ],
)
@pytest.mark.threat("cross-site")
async def test_open_guard_rejects_names_that_can_be_rebound(
    host: str, status: int
) -> None:
    async with open_client() as http:
        assert (await http.get("/", headers={"host": host})).status_code == status


@pytest.mark.parametrize("host", ["0.0.0.0:16686", "[::]", "zerostate"])
async def test_loopback_peer_of_an_open_guard_changes_nothing_with_another_host(
    host: str,
) -> None:
    async with open_client("127.0.0.1") as http:
        http.headers["host"] = host
        deletion = await http.post("/api/zs/delete")
        change = await http.post("/api/zs/destinations/add", json={})

    assert (deletion.status_code, change.status_code) == (401, 403)
    assert "localhost" in change.text


async def test_open_guard_rejects_cross_origin_requests() -> None:
    async with open_client() as http:
        response = await http.get("/", headers={"origin": "https://other.example"})
    assert response.status_code == 403


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize("peer", ["127.0.0.1", "192.0.2.1"])
@pytest.mark.parametrize(
    ("secret", "permission", "status"),
    [
        ("", "delete", 401),
        ("other", "delete", 401),
        (TOKEN, "read", 403),
        (TOKEN, "delete", 200),
    ],
)
async def test_deletion_needs_a_token_although_queries_do_not(
    secret: str, permission: Permission, status: int, peer: str, *, is_open: bool
) -> None:
    guard = AccessGuard(
        PlainTextResponse("let in"),
        host="127.0.0.1",
        is_open=is_open,
        deletion_tokens=tokens_of(TOKEN, permission),
    )
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(app=guard, client=(peer, 1)),
        base_url="http://localhost",
        headers={"authorization": f"Bearer {secret}"} if secret else {},
    ) as http:
        assert (await http.get("/api/services")).status_code == 200
        assert (await http.post("/api/zs/delete")).status_code == status
