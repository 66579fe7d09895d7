"""Proxy selection from environment variables."""

import pytest

from zerostate.errors import ConfigError
from zerostate.telemetry.export.proxy import GRPC, Proxy, find_proxy, parse_proxy

FAR = ("collector.example", 4318)
ONE = Proxy("one.example", 1)
TWO = Proxy("two.example", 2)
BOTH = {"HTTP_PROXY": "http://one.example:1", "HTTPS_PROXY": "two.example:2"}


@pytest.mark.parametrize(
    ("scheme", "environ", "proxy"),
    [
        ("http", {}, None),
        ("http", BOTH, ONE),
        ("https", BOTH, TWO),
        (GRPC, BOTH, TWO),
        (GRPC, {"http_proxy": "http://one.example:1"}, ONE),
        (GRPC, BOTH | {"grpc_proxy": "one.example:1"}, ONE),
        ("http", {"HTTPS_PROXY": "two.example:2"}, None),
        ("https", {"ALL_PROXY": "one.example:1"}, ONE),
        ("http", BOTH | {"http_proxy": "two.example:2"}, TWO),
        ("http", BOTH | {"http_proxy": ""}, None),
        ("http", BOTH | {"REQUEST_METHOD": "GET"}, None),
        ("https", {"HTTPS_PROXY": "socks5://one.example:1"}, None),
        ("https", {"HTTPS_PROXY": "://"}, None),
    ],
    ids=range(13),
)
def test_proxy_variable_is_selected_by_scheme(scheme, environ, proxy) -> None:
    assert find_proxy(scheme, *FAR, environ) == proxy


@pytest.mark.parametrize(
    ("no_proxy", "host", "is_direct"),
    [
        ("example", "collector.example", True),
        (".example", "collector.example", True),
        ("*.example", "collector.example", True),
        ("other, COLLECTOR.example ", "collector.EXAMPLE", True),
        ("collector.example:4318", "collector.example", True),
        ("collector.example:1", "collector.example", False),
        ("ample", "collector.example", False),
        ("collector.example", "example", False),
        ("*", "collector.example", True),
        ("", "collector.example", False),
        (",", "collector.example", False),
        ("192.0.2.0/24", "192.0.2.7", True),
        ("192.0.2.9/24", "192.0.2.7", True),
        ("192.0.2.0/30", "192.0.2.7", False),
        ("192.0.2.7", "192.0.2.7", True),
        ("2001:db8::/32", "2001:db8::1", True),
        ("192.0.2.0/24", "collector.example", False),
    ],
)
def test_no_proxy_matches_names_suffixes_and_networks(
    no_proxy, host, is_direct
) -> None:
    environ = BOTH | {"NO_PROXY": no_proxy}

    for scheme in ("http", "https", GRPC):
        assert (find_proxy(scheme, host, 4318, environ) is None) is is_direct


def test_no_grpc_proxy_overrides_no_proxy() -> None:
    environ = BOTH | {"no_proxy": "*", "no_grpc_proxy": "other"}

    assert find_proxy(GRPC, *FAR, environ) == TWO
    assert find_proxy("https", *FAR, environ) is None


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "::1"])
def test_local_receiver_bypasses_remote_proxy(host) -> None:
    here = {"HTTP_PROXY": "http://127.0.0.1:3128"}

    assert find_proxy("http", host, 4318, BOTH) is None
    assert find_proxy("http", host, 4318, here) == Proxy("127.0.0.1", 3128)


def test_proxy_password_is_sent_but_not_logged() -> None:
    proxy = parse_proxy("http://me:s%40cret@[::1]:3128/")

    assert proxy.url == "http://me:s%40cret@[::1]:3128"
    assert proxy.headers == {"Proxy-Authorization": "Basic bWU6c0BjcmV0"}
    assert "cret" not in repr(proxy)
    with pytest.raises(ConfigError) as caught:
        parse_proxy("https://me:s3cret@proxy.example")
    assert "s3cret" not in str(caught.value)
