import re
from pathlib import Path

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.tokens import tokens_of
from zerostate.errors import ConfigError
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.server.public_url import (
    LOOPBACK_PROXIES,
    has_prefix,
    is_valid_prefix,
    possible_prefixes,
)
from zerostate.stack.server.reverse_proxy import BehindProxy
from zerostate.stack.ui import AccessGuard, ui_routes
from zerostate.stack.ui.routes import _VIEWS

TOKEN = "correct-horse"
BEARER = {"authorization": f"Bearer {TOKEN}"}
FORWARDED = {
    "x-forwarded-proto": "https",
    "x-forwarded-host": "ops.example",
    "x-forwarded-port": "8443",
    "x-forwarded-prefix": "/traces/",
}
ORIGIN = {"origin": "https://ops.example:8443"}

VIEWS = [re.sub(r"{\w+}", "0af7", view) for view in _VIEWS]
RESERVED_IN_0_2_0 = re.compile(
    r"/(|search|(trace|task|job)/.*|compare|import|errors|running|logs|services?"
    r"|service-metrics|tasks|network|alerts|about)"
)
LATER_VIEWS = [view for view in VIEWS if not RESERVED_IN_0_2_0.fullmatch(view)]


@pytest.fixture(scope="module")
def app():
    return Starlette(routes=ui_routes())


def client(app, url="", peer="127.0.0.1", trusted=LOOPBACK_PROXIES, token=TOKEN):
    guard = AccessGuard(app, host="127.0.0.1", tokens=token and tokens_of(token))
    transport = httpx.ASGITransport(BehindProxy(guard, url, trusted), client=(peer, 1))
    return httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:16686")


async def sign_in(http, headers, path="/search?limit=5"):
    headers = {**headers, "accept": "text/html"}
    return await http.post(path, data={"token": TOKEN}, headers=headers)


def assert_signed_in_under_prefix(response):
    assert response.headers["location"] == "/traces/search?limit=5"
    assert {"Path=/traces", "Secure"} <= set(response.headers["set-cookie"].split("; "))


@pytest.mark.parametrize("peer", ["10.1.2.3", "::ffff:10.1.2.3"])
async def test_forwarded_headers_of_trusted_proxy_are_honoured(app, peer):
    async with client(app, peer=peer, trusted=["10.0.0.0/8"]) as http:
        assert_signed_in_under_prefix(await sign_in(http, FORWARDED | ORIGIN))


@pytest.mark.threat("forged-headers")
async def test_forged_forwarded_headers_from_untrusted_address_gain_nothing(app):
    forged = FORWARDED | {"x-forwarded-for": "127.0.0.1"}
    async with client(app, peer="192.0.2.1") as http:
        assert (await http.get("/", headers=forged)).status_code == 401
        assert (await sign_in(http, forged | ORIGIN)).status_code == 403
        for path in ("/", f"/?token={TOKEN}"):
            headers = BEARER if path == "/" else {}
            plain = await http.get(path, headers=headers)
            http.cookies.clear()
            response = await http.get(path, headers=headers | forged)
            assert (response.headers, response.text) == (plain.headers, plain.text)


@pytest.mark.threat("forged-headers")
async def test_forwarded_host_does_not_bypass_dns_rebinding_check(app):
    headers = {"host": "evil.example", "x-forwarded-host": "localhost"}
    async with client(app, token=None) as http:
        assert (await http.get("/", headers=headers)).status_code == 403


@pytest.mark.parametrize("sent", ["", "/traces"])
async def test_public_url_works_whether_or_not_the_proxy_strips_the_prefix(app, sent):
    async with client(app, "https://ops.example:8443/traces/") as http:
        response = await sign_in(http, ORIGIN, f"{sent}/search?limit=5")
        page = await http.get(f"{sent}/search", headers=BEARER)
        slash = await http.get(f"{sent}/search/", headers=BEARER)
        foreign = await sign_in(http, {"origin": "https://ops.example"})
    assert_signed_in_under_prefix(response)
    urls = re.findall(r'(?:="|<)(/[^">]*/[^">]*)', page.headers["link"])
    urls += re.findall(r'(?:src|href)="(/[^"]*)', page.text)
    assert urls
    assert all(url.startswith("/traces/") for url in urls)
    assert slash.headers["location"] == "/traces/search"
    assert foreign.status_code == 403


@pytest.mark.parametrize("prefix", ['/"><b>', "//evil.example", "/..", "a", "/api"])
async def test_invalid_forwarded_prefix_is_ignored(app, prefix):
    async with client(app, token=None) as http:
        response = await http.get("/", headers={"x-forwarded-prefix": prefix})
        assert response.text == (await http.get("/")).text


@pytest.mark.parametrize("prefix", ["", "/traces", "/services/tracing"])
def test_prefix_is_recovered_from_the_url_of_any_view(prefix):
    assert {possible_prefixes(prefix + view)[-1] for view in VIEWS} == {prefix}


def test_only_the_views_of_release_0_2_0_are_reserved():
    assert [view for view in VIEWS if is_valid_prefix(view)] == LATER_VIEWS


@pytest.mark.parametrize("prefix", [*LATER_VIEWS, "/ops/queries"])
@pytest.mark.parametrize("is_stripped", [True, False])
async def test_all_views_are_served_under_the_path_of_a_view(app, prefix, is_stripped):
    config = StackConfig(data_dir=Path(), public_url=f"https://ops.example{prefix}")
    async with client(app, config.public_url) as http:
        for view in VIEWS:
            page = await http.get(
                view if is_stripped else prefix + view, headers=BEARER
            )
            assert f'data-prefix="{prefix}"' in page.text, view
            assert prefix in possible_prefixes(prefix + view)


@pytest.mark.parametrize(
    "url",
    [
        "ops.example",
        "ftp://a",
        "http://a:x",
        "http://u@a",
        "http://a/?b",
        "http://[",
        "http://a/logs",
    ],
)
def test_invalid_public_url_is_rejected(url):
    with pytest.raises(ConfigError, match="--public-url"):
        StackConfig(data_dir=Path(), public_url=url)


def test_invalid_trusted_proxy_is_rejected():
    with pytest.raises(ConfigError, match="--trusted-proxy"):
        StackConfig(data_dir=Path(), trusted_proxies=("nginx",))


def test_prefix_is_recognised_before_a_path_that_is_no_known_route() -> None:
    assert has_prefix("/traces/unknown", "/traces")
    assert not has_prefix("/traces-2/unknown", "/traces")


@pytest.mark.parametrize("prefix", ["/queries", "/incidents"])
@pytest.mark.parametrize("query", ["", "?service=shop"])
@pytest.mark.parametrize("is_stripped", [False, True])
async def test_sign_in_returns_to_a_page_named_like_the_prefix(
    app: Starlette, prefix: str, query: str, *, is_stripped: bool
) -> None:
    public_url = f"https://ops.example:8443{prefix}"
    view = prefix if is_stripped else ""
    opened = httpx.URL(public_url + view + query)

    async with client(app, public_url) as http:
        response = await sign_in(http, ORIGIN, prefix + query)

    assert opened.join(response.headers["location"]) == opened
